// Package railwaysetup sets a relay's variables on a Railway service, for "relay init --railway"
// and "railway vars".
//
// A [Plan] is a list of steps that depend on the variables that the service has. This process
// can follow it, and so can a shell script, at any later time. On a service that has a relay,
// no step replaces a key, changes who may enrol or allows an empty start.
package railwaysetup

import (
	"errors"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/errkind"
	"github.com/agentmbx/agentmbx/railway"
	"github.com/agentmbx/agentmbx/relay"
)

// The variables that have rules of their own.
const (
	EnvKey       = "MBX_RELAY_KEY"
	EnvIdentity  = "MBX_BACKUP_AGE_IDENTITY"
	EnvRecipient = "MBX_BACKUP_AGE_RECIPIENT"
	EnvInit      = "MBX_RELAY_INIT"
	EnvAuthority = "MBX_RELAY_AUTHORITY"
	EnvIssuer    = "MBX_RELAY_ISSUER"
	EnvDenyURL   = "MBX_RELAY_DENY_URL"
	EnvHeartbeat = "MBX_HEARTBEAT_URL"
	EnvBucket    = "MBX_BACKUP_URL"
	envMetrics   = "MBX_METRICS"
)

// unfinished is the authority from the first step of a set-up until its last. No version of the
// relay starts with it, so a service that has it is still new, whatever else has been set.
const unfinished = "setup-unfinished"

// Patterns match the lines NAME:VALUE of a service's variables, both in Go and with grep -E.
const (
	isUnfinished = "^" + EnvAuthority + ":" + unfinished + "$"
	isSetting    = "^MBX_"
	isFromConfig = "^MBX_(BACKUP_URL|RELAY_RESTORE_IF_EMPTY|RELAY_DATABASE_URL):" // .railway/railway.ts sets these
	isEncryption = "^MBX_BACKUP_(AGE_|ALLOW_UNENCRYPTED:)"
)

// anyOf returns the pattern for these variables and their _FILE forms.
func anyOf(names ...string) string { return "^(" + strings.Join(names, "|") + ")(_FILE)?:" }

var enrolmentVariables = []string{EnvAuthority, EnvIssuer, EnvDenyURL, "MBX_RELAY_JWKS_URL", "MBX_RELAY_EXTRA_AUDIENCES"}

// Options are what the operator asked for.
type Options struct {
	railway.VarOptions
	HeartbeatFile string            // the file with the heartbeat URL
	Given         map[string]string // other variables, which take precedence
}

// ValidName reports whether a reference variable can contain a service's or bucket's name.
func ValidName(name string) bool { return name != "" && !strings.ContainsAny(name, "${}/:") }

// CheckDatabaseName checks the value of --database. Its error omits the value, which may be the URL.
func CheckDatabaseName(name string) error {
	if !ValidName(name) {
		return errkind.Usage(errors.New("--database is invalid: use the service's name in the Railway project, such as Postgres"))
	}
	return nil
}

var reasons = map[string]string{
	EnvIssuer:  "the server that signs account tokens",
	EnvDenyURL: "the issuer's list of revoked hosts",
}

// Vars returns the variables of a new relay.
func (o Options) Vars() []railway.Var {
	list := railway.Vars(o.VarOptions)
	put := func(v railway.Var) {
		if i := slices.IndexFunc(list, func(old railway.Var) bool { return old.Name == v.Name }); i >= 0 {
			list[i] = v
		} else {
			list = append(list, v)
		}
	}
	put(railway.Var{Name: envMetrics, Value: "admin", Why: "keeps metrics off the public port"})
	if o.Bucket == "" && o.IdentityFile != "" {
		put(railway.Var{Name: EnvRecipient, Value: o.Recipient})
		put(railway.Var{Name: EnvIdentity, File: o.IdentityFile})
	}
	if o.Given[EnvBucket] != "" {
		put(railway.Var{Name: "MBX_RELAY_RESTORE_IF_EMPTY", Value: "true"})
	}
	if o.Given[EnvIssuer] != "" {
		put(railway.Var{Name: EnvAuthority, Value: relay.AuthorityJWKS, Why: "only hosts with an account token may enrol"})
	}
	if o.HeartbeatFile != "" {
		put(railway.Var{Name: EnvHeartbeat, File: o.HeartbeatFile, Why: "lets an outside service notice when the relay is down"})
	}
	for _, name := range slices.Sorted(maps.Keys(o.Given)) {
		put(railway.Var{Name: name, Value: o.Given[name], Why: reasons[name]})
	}
	return slices.DeleteFunc(list, func(v railway.Var) bool { return v.Name == EnvIdentity && v.File == "" })
}

// A step sets variables, prints a note or refuses to go on. It applies if the service, as it was
// before the first step, matches when and does not match unless. Either may be empty.
type step struct {
	when, unless  string
	set           []railway.Var
	note, refusal string
}

// Plan has the steps for a new service, and for one that has a relay. Refusals come first.
type Plan struct{ fresh, existing []step }

// NewPlan returns the plan that sets what o asks for.
func NewPlan(o Options) Plan {
	var key, identity, recipient, first, asked []railway.Var
	var defaults, refusals []step
	for _, v := range o.Vars() {
		_, isGiven := o.Given[v.Name]
		switch {
		case v.Name == EnvKey:
			key = append(key, v)
		case v.Name == EnvIdentity:
			identity = append(identity, v)
		case v.Name == EnvRecipient:
			recipient = append(recipient, v)
		case strings.HasPrefix(v.Name, "RAILWAY_"):
			defaults = append(defaults, step{unless: anyOf(v.Name), set: []railway.Var{v}})
		case v.Name == EnvInit, v.Name == envMetrics && !isGiven:
			first = append(first, v)
		case slices.Contains(enrolmentVariables, v.Name):
			first = append(first, v)
			if isGiven {
				refusals = append(refusals, step{unless: "^" + v.Name + ":" + regexp.QuoteMeta(v.Value) + "$",
					refusal: "the service already has a relay, and setting " + v.Name + ` would change who may enrol: see "Require accounts" in docs/deploy/railway.md`})
			}
		default:
			asked = append(asked, v)
		}
	}

	fresh := slices.Concat([]step{
		{set: []railway.Var{{Name: EnvAuthority, Value: unfinished}}},
		{unless: anyOf(EnvKey), set: key},
		{unless: anyOf(EnvIdentity), set: recipient},
		{unless: anyOf(EnvIdentity), set: identity},
	}, defaults, []step{{set: slices.Concat(first, asked)}})

	existing := append([]step{{unless: anyOf(EnvKey, EnvAuthority), refusal: mayHaveRelay}}, refusals...)
	if o.Bucket != "" || o.Given[EnvBucket] != "" {
		// Older versions of the Railway CLI do not list sealed variables. A hidden relay key, or a
		// bucket without encryption, suggests that there is a hidden identity.
		existing = append(existing,
			step{unless: isEncryption + "|" + anyOf(EnvKey), refusal: mayHaveIdentity},
			step{when: anyOf(EnvBucket), unless: isEncryption, refusal: mayHaveIdentity},
			step{unless: isEncryption, set: slices.Concat(identity, recipient)})
	}
	existing = slices.Concat(existing, defaults, []step{
		{set: asked},
		{note: "The service already has a relay. Its keys, who may enrol and " + EnvInit + " stay as they are."},
		{when: anyOf(EnvInit), note: EnvInit + " is still set: delete it once the relay has started, so that it never starts empty."},
		{unless: anyOf(EnvAuthority), note: EnvAuthority + " is not listed, so enrolment may be open to anyone: see docs/operate/access.md."},
	})
	return Plan{fresh, existing}
}

const (
	mayHaveRelay = "the service has MBX_ variables, but lists no key or authority: if it has a relay, set " + EnvAuthority +
		" to that relay's authority; if none has ever started, set " + EnvAuthority + "=" + unfinished + "; then run this again"
	mayHaveIdentity = "a bucket requires an age key, and the service may have a sealed one: if it does, set " + EnvRecipient +
		" to its recipient; if not, set " + EnvIdentity + " with railway variable set --stdin; then run this again"
	nothingChanged = "nothing was changed: "
)

// Changes are the steps of a plan that apply to one service.
type Changes struct {
	Notes   []string
	batches [][]railway.Var
}

// For returns the changes to s, or the reason to make none.
func (p Plan) For(s Service) (c Changes, err error) {
	steps := p.existing
	if s.IsNew() {
		steps = p.fresh
	}
	for _, st := range steps {
		switch {
		case st.when != "" && s.count(st.when) == 0:
		case st.unless != "" && s.count(st.unless) > 0:
		case st.refusal != "":
			return Changes{}, errkind.Refused(errors.New(nothingChanged + st.refusal))
		case st.note != "":
			c.Notes = append(c.Notes, st.note)
		default:
			c.batches = append(c.batches, slices.Clone(st.set))
		}
	}
	return c, nil
}

// Values returns the final value of each variable that c sets. The keys and the recipient are
// empty until [Changes.LoadKeys] has run.
func (c Changes) Values() map[string]string {
	values := map[string]string{}
	for _, v := range slices.Concat(c.batches...) {
		values[v.Name] = v.Value
	}
	return values
}

// find returns the named variable, or nil if c does not set it.
func (c Changes) find(name string) *railway.Var {
	for _, batch := range c.batches {
		if i := slices.IndexFunc(batch, func(v railway.Var) bool { return v.Name == name }); i >= 0 {
			return &batch[i]
		}
	}
	return nil
}
