package relaycmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/daemon"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/errkind"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/railwaysetup"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/storage"
	"github.com/agentmbx/agentmbx/railway"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func (q *questions) bindRailwayFlags() {
	q.cmd.Flags().BoolVar(&q.onRailway, "railway", false, "set up the Railway service that this folder is linked to")
	cmdutil.File.FlagVar(q.cmd, &q.options.KeyFile, "key", relay.KeyFile, "with --railway: `file` for the relay's private key")
	cmdutil.File.FlagVar(q.cmd, &q.options.IdentityFile, "identity", "backup.key", "with --railway: `file` for the age identity")
	cmdutil.Word.FlagVar(q.cmd, &q.options.Database, "database", "", "with --railway: `name` of the project's PostgreSQL service")
	cmdutil.Check(q.cmd, func([]string) error {
		unusable, why := []string{"key", "identity", "database"}, "requires --railway"
		if q.onRailway {
			q.reader.IgnoreFiles()
			unusable, why = []string{"store-dir", "config", "port", "bind", "tls-cert", "tls-key"}, "does not apply to Railway: leave it out"
		}
		if i := slices.IndexFunc(unusable, q.cmd.Flags().Changed); i >= 0 {
			return errkind.Usage(fmt.Errorf("--%s %s", unusable[i], why))
		}
		if filepath.Clean(q.options.KeyFile) == filepath.Clean(q.options.IdentityFile) {
			return errkind.Usage(errors.New("--key and --identity must name different files"))
		}
		if q.cmd.Flags().Changed("database") {
			return railwaysetup.CheckDatabaseName(q.options.Database)
		}
		return nil
	})
}

// railwayResult is the output of "relay init --railway --json".
type railwayResult struct {
	DryRun      bool                  `json:"dry_run,omitempty"`
	Service     string                `json:"service,omitempty"`
	Environment string                `json:"environment,omitempty"`
	New         bool                  `json:"new"` // the service had no relay
	PublicURL   string                `json:"public_url,omitempty"`
	Authority   string                `json:"authority,omitempty"`   // "" if it is not listed
	Fingerprint string                `json:"fingerprint,omitempty"` // "" if the key is not listed, or not saved yet
	Probes      []daemon.ServiceProbe `json:"probes,omitempty"`
	Files       []string              `json:"files"`     // of the keys that were set
	Variables   []string              `json:"variables"` // names only
	Notes       []string              `json:"notes,omitempty"`
	Next        []string              `json:"next,omitempty"` // commands
}

// initRailway sets up the linked Railway service. It changes nothing until every check has passed.
func initRailway(ctx context.Context, q *questions, dryRun bool) (_ *cmdutil.Result, err error) {
	if q.service, err = railwaysetup.List(ctx); err != nil {
		return nil, err
	}
	if err := q.service.CheckState(); err != nil {
		return nil, err
	}
	if err := q.askAll(ctx); err != nil {
		return nil, err
	}
	changes, keys, err := q.planRailway()
	if err != nil {
		return nil, err
	}
	values := changes.Values()
	out := railwayResult{DryRun: dryRun, Service: q.service.Variables[railway.EnvService], Environment: q.service.Variables[railway.EnvEnvironment],
		New: q.service.IsNew(), Authority: cmp.Or(values[railwaysetup.EnvAuthority], q.service.Variables[railwaysetup.EnvAuthority]),
		Files: []string{}, Variables: slices.AppendSeq([]string{}, maps.Keys(values)), Notes: changes.Notes}
	slices.Sort(out.Variables)
	for _, f := range keys {
		out.Files = append(out.Files, f.Path)
	}
	s, err := out.checkSettings(q.service, values)
	if err != nil {
		return nil, err
	}
	out.PublicURL = s.PublicURL
	if out.New && s.BackupURL == "" {
		out.Notes = append(out.Notes, "No backup leaves the service until you run this command with --bucket.")
	}
	if dryRun {
		return cmdutil.Lines(out, out.lines(keys)...), nil
	}
	if err := out.probe(ctx, s, q.options.Given); err != nil {
		return nil, err
	}
	if err := out.checkKey(ctx, s, q.options); err != nil {
		return nil, err
	}
	// The questions and tests may have taken minutes.
	if current, err := railwaysetup.List(ctx); err != nil {
		return nil, err
	} else if !current.HasSameSettings(q.service) {
		return nil, errkind.Refused(errors.New("nothing was changed, because the service's variables changed meanwhile: run this command again"))
	}
	for _, f := range keys {
		if err := f.Save(); err != nil {
			return nil, err
		}
	}
	if err := changes.Apply(ctx); err != nil {
		return nil, err
	}
	out.Next = []string{"railway redeploy --yes"}
	if s.Platform.Init {
		out.Next = []string{"railway up --ci", "railway variable delete " + railwaysetup.EnvInit, "railway up --ci",
			"railway ssh -- agentmbx relay backup", "railway ssh -- agentmbx relay drill", "railway ssh -- agentmbx railway check"}
	} else if out.New {
		out.Next = []string{"railway up --ci"}
	}
	return cmdutil.Lines(out, out.lines(keys)...), nil
}

// planRailway returns the changes that the flags, answers and environment ask for.
func (q *questions) planRailway() (changes railwaysetup.Changes, keys []railwaysetup.KeyFile, err error) {
	s, err := q.reader.Read()
	if err != nil {
		return changes, nil, err
	}
	if _, err := s.Alerts.Delivery(); err != nil {
		return changes, nil, err
	}
	given, environment := q.reader.GivenVariables(s)
	var ignored []string
	for _, name := range slices.Sorted(maps.Keys(environment)) {
		if q.takesFromEnvironment(name, given) {
			given[name] = environment[name]
		} else {
			ignored = append(ignored, name)
		}
	}
	delete(given, railwaysetup.EnvKey) // LoadKeys compares these with their files
	delete(given, railwaysetup.EnvIdentity)
	q.options.Given = given
	switch {
	case q.cmd.Flags().Changed("identity"):
	case s.AgeIdentityFile != "":
		q.options.IdentityFile = s.AgeIdentityFile
	case given[railwaysetup.EnvRecipient] != "" && s.AgeIdentity == "": // the identity stays off the relay
		q.options.IdentityFile = ""
	}
	if changes, err = railwaysetup.NewPlan(q.options).For(q.service); err != nil {
		return changes, nil, err
	}
	if len(ignored) > 0 {
		changes.Notes = append(changes.Notes, "Not copied from this shell's environment: "+strings.Join(ignored, ", ")+".")
	}
	keys, err = changes.LoadKeys(s)
	return changes, keys, err
}

// takesFromEnvironment reports whether a variable of this shell goes to the service. An existing
// relay gets only the secrets of the questions, because the rest may belong to a local relay.
func (q *questions) takesFromEnvironment(name string, flags map[string]string) bool {
	isOfBucket := name == railwaysetup.EnvBucket || strings.HasPrefix(name, "AWS_")
	switch {
	case isOfBucket && q.options.Bucket != "", name == config.EnvDatabaseURL && q.options.Database != "":
		return false
	case q.service.IsNew() && !q.service.Has(name):
		return true
	case isOfBucket:
		return flags[railwaysetup.EnvBucket] != ""
	}
	return name == "MBX_ALERTS" || name == railwaysetup.EnvHeartbeat
}

// checkSettings returns the settings that the service will have. An existing relay's may depend on
// sealed variables or on its volume, so their errors are only noted if the changes did not cause them.
func (o *railwayResult) checkSettings(service railwaysetup.Service, changes map[string]string) (config.Settings, error) {
	s, err := service.Settings(changes)
	if err == nil || o.New {
		return s, err
	}
	if _, before := service.Settings(nil); before == nil {
		return s, err
	}
	o.Notes = append(o.Notes, "WARNING: unless a sealed variable or the volume supplies it, fix this before you deploy: "+cmdutil.OneLine(err))
	return s, nil
}

// probe tests the outside services that this run sets. The issuer may be deployed after the
// relay, so its failure is only noted.
func (o *railwayResult) probe(ctx context.Context, s config.Settings, given map[string]string) (err error) {
	tested := config.Settings{PublicURL: s.PublicURL}
	if given[railwaysetup.EnvBucket] != "" {
		tested.BackupURL, tested.S3 = s.BackupURL, s.S3
	}
	if given["MBX_ALERTS"] != "" {
		tested.Alerts = s.Alerts
	}
	if o.Probes, err = daemon.ProbeServices(ctx, tested); err != nil {
		return errkind.Unhealthy(fmt.Errorf("nothing was changed, because a test failed: %w", err))
	}
	if given[railwaysetup.EnvIssuer] != "" {
		probes, err := daemon.ProbeServices(ctx, config.Settings{PublicURL: s.PublicURL, Accounts: s.Accounts})
		o.Probes = append(o.Probes, probes...)
		if err != nil {
			o.Notes = append(o.Notes, "WARNING: no host can enrol until the issuer works. If its URL is wrong, correct "+railwaysetup.EnvIssuer+" with railway variable set.")
		}
	}
	return nil
}

// checkKey records the relay's fingerprint, and compares its key with the bucket and the key file.
func (o *railwayResult) checkKey(ctx context.Context, s config.Settings, options railwaysetup.Options) error {
	if s.Key == "" {
		return nil
	}
	key, _, err := storage.ReadKey(s, storage.KeyReadOnly)
	if err != nil {
		return err
	}
	o.Fingerprint = key.Public().Fingerprint()
	if !slices.Contains(o.Files, options.KeyFile) && !holdsKey(options.KeyFile, key.Public()) {
		o.Notes = append(o.Notes, "This relay's key is not in "+options.KeyFile+". Make sure that you have a copy of both keys outside Railway.")
	}
	if o.New && options.Given[railwaysetup.EnvBucket] != "" {
		return refuseUsedBucket(ctx, s, key.Public())
	}
	return nil
}

func holdsKey(file string, want wire.PublicKey) bool {
	key, err := relay.ReadKey(file)
	return err == nil && key.Public() == want
}

func (o railwayResult) lines(keys []railwaysetup.KeyFile) (lines []string) {
	add := func(label, text string) {
		if text != "" {
			lines = append(lines, fmt.Sprintf("%-12s %s", label, text))
		}
	}
	add("service", o.Service)
	add("environment", o.Environment)
	add("relay key", o.Fingerprint)
	add("public URL", o.PublicURL)
	add("authority", o.Authority)
	for _, p := range o.Probes {
		add("tested", p.String())
	}
	saved, set := "saved", "set"
	if o.DryRun {
		saved, set = "would save", "would set"
	}
	for _, f := range keys {
		if f.Exists {
			add("read", f.Path)
		} else {
			add(saved, f.Path)
		}
	}
	for _, name := range o.Variables {
		add(set, name)
	}
	if len(keys) > 0 && !o.DryRun {
		lines = append(lines, "", "Copy "+strings.Join(o.Files, " and ")+" to a safe place, such as a password manager.", "You cannot restore a backup without the keys.")
	}
	for _, note := range o.Notes {
		lines = append(lines, "", note)
	}
	return append(lines, nextLines(o.Next)...)
}
