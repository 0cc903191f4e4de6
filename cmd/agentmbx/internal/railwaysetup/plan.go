// Package railwaysetup sets a relay's variables on a Railway service, for "relay init --railway"
// and "railway vars". It also has the calls of the Railway CLI that package rekey needs.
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

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/railway"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// The variables that have rules of their own.
const (
	EnvKey       = config.EnvKey
	EnvIdentity  = config.EnvIdentity
	EnvRecipient = config.EnvRecipient
	EnvInit      = "MBX_RELAY_INIT"
	EnvAuthority = "MBX_RELAY_AUTHORITY"
	EnvIssuer    = "MBX_RELAY_ISSUER"
	EnvDenyURL   = "MBX_RELAY_DENY_URL"
	EnvHeartbeat = "MBX_HEARTBEAT_URL"
	EnvBucket    = "MBX_BACKUP_URL"
	EnvAlerts    = "MBX_ALERTS"
	envPublicURL = "MBX_RELAY_PUBLIC_URL"
	envCompress  = "MBX_BACKUP_COMPRESS"
)

// unfinished is the authority from the first step of a set-up until its last. No version of the
// relay starts with it, so a service that has it is still new, whatever else has been set.
const unfinished = "setup-unfinished"

// Patterns match the lines NAME:VALUE of a service's variables, both in Go and with grep -E.
const (
	isUnfinished = "^" + EnvAuthority + ":" + unfinished + "$"
	isSetting    = "^MBX_"
	isFromConfig = "^MBX_(BACKUP_URL|RELAY_RESTORE_IF_EMPTY|RELAY_DATABASE_URL):" // .railway/railway.ts sets these
	isKeyOrInit  = "^MBX_RELAY_(KEY|KEY_FILE|INIT):"                              // a set-up leaves both, but the key may be sealed since
	isRecovery   = "^MBX_RELAY_(RESTORE|REKEY)_FROM:"
	isEncryption = "^MBX_BACKUP_(AGE_|ALLOW_UNENCRYPTED:)"
)

// anyOf returns the pattern for these variables and their _FILE forms.
func anyOf(names ...string) string { return "^(" + strings.Join(names, "|") + ")(_FILE)?:" }

var accountVariables = []string{EnvIssuer, EnvDenyURL, "MBX_RELAY_JWKS_URL", "MBX_RELAY_EXTRA_AUDIENCES"}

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
	if o.Bucket == "" && o.IdentityFile != "" {
		put(railway.Var{Name: EnvRecipient, Value: o.Recipient})
		put(railway.Var{Name: EnvIdentity, File: o.IdentityFile})
	}
	if o.IdentityFile != "" {
		put(railway.Var{Name: envCompress, Value: "true", Why: "makes encrypted backups smaller"})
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
// before the first step, is in the state only, matches when and does not match unless. Each may be empty.
type step struct {
	only          state
	when, unless  string
	set           []railway.Var
	note, refusal string
}

// Plan has the steps for a new service, and for one that has a relay. Refusals come first.
type Plan struct{ fresh, existing []step }

// groups are the variables of a new relay, by the rule that applies to them.
type groups struct {
	key, encryption, compression, init, authority, accounts, asked []railway.Var

	defaults []step
}

// NewPlan returns the plan that sets what o asks for.
func NewPlan(o Options) Plan {
	var g groups
	for _, v := range o.Vars() {
		switch {
		case v.Name == EnvKey:
			g.key = append(g.key, v)
		case v.Name == EnvIdentity, v.Name == EnvRecipient:
			g.encryption = append(g.encryption, v)
		case v.Name == envCompress && o.Given[envCompress] == "": // an existing relay may have older cron machines
			g.compression = append(g.compression, v)
		case strings.HasPrefix(v.Name, "RAILWAY_"):
			g.defaults = append(g.defaults, step{unless: anyOf(v.Name), set: []railway.Var{v}})
		case v.Name == EnvInit:
			g.init = append(g.init, v)
		case v.Name == EnvAuthority:
			g.authority = append(g.authority, v)
		case slices.Contains(accountVariables, v.Name):
			g.accounts = append(g.accounts, v)
		default:
			g.asked = append(g.asked, v)
		}
	}
	return Plan{g.freshSteps(o), g.existingSteps(o)}
}

// chosenEnrolment returns the variables with which the operator has chosen who may enrol.
func (g groups) chosenEnrolment(o Options) []railway.Var {
	if o.Given[EnvAuthority] == "" && o.Given[EnvIssuer] == "" {
		return g.accounts
	}
	return slices.Concat(g.accounts, g.authority)
}

func exactly(v railway.Var) string { return "^" + v.Name + ":" + regexp.QuoteMeta(v.Value) + "$" }

// freshSteps keep what the owner has set beforehand. Only a blank service is marked as unfinished:
// the mark would replace an authority, and would make an owner's key look like a generated one.
func (g groups) freshSteps(o Options) (steps []step) {
	for _, v := range g.chosenEnrolment(o) {
		steps = append(steps, step{when: anyOf(v.Name), unless: exactly(v) + "|" + isUnfinished,
			refusal: "the service has a different " + v.Name + ": to replace it, run railway variable delete " + v.Name + " first"})
	}
	if o.Given[EnvIssuer] == "" {
		steps = append(steps, step{when: anyOf(EnvIssuer), unless: anyOf(EnvAuthority),
			refusal: "the service has " + EnvIssuer + " but no authority: pass the same URL with --issuer, or delete the variable"})
	}
	return slices.Concat(steps, []step{
		{only: blank, set: []railway.Var{{Name: EnvAuthority, Value: unfinished}}},
		{unless: isEncryption, set: g.encryption},
		{unless: anyOf(envCompress, EnvKey), set: g.compression}, // a service with a key may be about to recover a relay
	}, g.defaults, []step{
		{set: g.asked},
		{only: withAuthority, set: g.accounts},
		{unless: anyOf(EnvKey), set: g.key},
		{only: blank, set: slices.Concat(g.init, g.authority, g.accounts)},
		{only: withAuthority, set: g.init},
		{only: withKey, set: slices.Concat(g.authority, g.accounts)},
		{only: withKey, unless: anyOf(EnvInit), note: keyWasListed},
	})
}

func (g groups) existingSteps(o Options) []step {
	existing := []step{{only: unknown, refusal: mayHaveRelay}}
	for _, v := range g.chosenEnrolment(o) {
		existing = append(existing, step{unless: exactly(v),
			refusal: "the service already has a relay, and setting " + v.Name + ` would change who may enrol: see "Require accounts" in docs/deploy/railway.md`})
	}
	if o.Bucket != "" || o.Given[EnvBucket] != "" {
		// Older versions of the Railway CLI do not list sealed variables. A hidden relay key, or a
		// bucket without encryption, suggests that there is a hidden identity.
		existing = append(existing,
			step{unless: isEncryption + "|" + anyOf(EnvKey), refusal: mayHaveIdentity},
			step{when: anyOf(EnvBucket), unless: isEncryption, refusal: mayHaveIdentity},
			step{unless: isEncryption, set: g.encryption})
	}
	if o.Database != "" {
		existing = append(existing, step{unless: anyOf(config.EnvDatabaseURL), note: storeMustMove})
	}
	return slices.Concat(existing, g.defaults, []step{
		{set: g.asked},
		{note: "The service already has a relay. Its keys, who may enrol and " + EnvInit + " stay as they are."},
		{when: anyOf(EnvInit), note: EnvInit + " is still set: delete it once the relay has started, so that it never starts empty."},
		{unless: anyOf(EnvAuthority), note: EnvAuthority + " is not listed, so enrolment may be open to anyone: see docs/operate/access.md."},
		{unless: anyOf(EnvKey, EnvAuthority), note: "If no deployment has ever started a relay, set " + EnvAuthority + "=" + unfinished + " and run this again."},
	})
}

const (
	mayHaveRelay = "the service has MBX_ variables, but lists no key or authority: if it has a relay, set " + EnvAuthority +
		" to that relay's authority; if none has ever started, set " + EnvAuthority + "=" + unfinished + "; then run this again"
	mayHaveIdentity = "a bucket requires an age key, and the service may have a sealed one: if it does, set " + EnvRecipient +
		" to its recipient; if not, set " + EnvIdentity + " with railway variable set --stdin; then run this again"
	keyWasListed = "The service already had a key, so an empty start was not allowed. For a new relay, set " + EnvInit + " to 1 for the first deploy only. " +
		"To recover a relay instead, check that the service has that relay's bucket, age identity and authority."
	storeMustMove = "WARNING: do not redeploy yet. A relay with a SQLite store on its volume does not start with an empty database. To move the store:\n" +
		"  1. Take a backup and run a drill. The relay must have a bucket, from which the first replica restores.\n" +
		"  2. Set useDatabase in .railway/railway.ts, and run railway config apply, which detaches the volume.\n" +
		"  3. Redeploy. Mail that is newer than the backup comes from the bucket, or from its senders.\n" +
		`See "An existing relay on Railway" in docs/deploy/postgresql.md. To stay on SQLite, run railway variable delete ` + config.EnvDatabaseURL + "."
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
		case st.only != "" && st.only != s.state:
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
	if s.historyErr != nil {
		c.Notes = append(c.Notes, "Only the variables were used to tell whether the service is new: "+s.historyErr.Error())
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
