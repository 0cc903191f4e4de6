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
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/railwaysetup"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/storage"
	"github.com/agentmbx/agentmbx/railway"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func (q *questions) bindRailwayFlags() {
	q.cmd.Flags().BoolVar(&q.onRailway, "railway", false, "set up the Railway service that this folder is linked to")
	cmdutil.File.FlagVar(q.cmd, &q.options.KeyFile, "key", relay.KeyFile, "with --railway: `file` for the relay's private key")
	cmdutil.File.FlagVar(q.cmd, &q.options.IdentityFile, "identity", "backup.key", "with --railway: `file` for the age identity")
	cmdutil.Word.FlagVar(q.cmd, &q.options.Database, "database", "", "with --railway: `name` of the project's PostgreSQL service")
	cmdutil.Word.FlagVar(q.cmd, &q.admin.Name, "admin-domain", "", "with --railway: `name` of a second domain, on which to serve the admin API")
	q.cmd.Flags().BoolVar(&q.admin.Cloudflare, "admin-cloudflare", false, "with --admin-domain: Cloudflare proxies that domain")
	q.cmd.Flags().BoolVar(&q.replace, "replace", false, "with --railway: replace the service's values without asking")
	cmdutil.Check(q.cmd, func([]string) error {
		unusable, why := []string{"key", "identity", "database", "admin-domain", "admin-cloudflare", "replace"}, "requires --railway"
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
		if err := q.parseAdminDomain(); err != nil {
			return err
		}
		if q.cmd.Flags().Changed("database") {
			return railwaysetup.CheckDatabaseName(q.options.Database)
		}
		return nil
	})
}

func (q *questions) parseAdminDomain() error {
	if !q.cmd.Flags().Changed("admin-domain") {
		if q.admin.Cloudflare {
			return errkind.Usage(errors.New("--admin-cloudflare requires --admin-domain"))
		}
		return nil
	}
	name, err := railwaysetup.ParseDomain(q.admin.Name)
	if err != nil {
		return cmdutil.BadValue("--admin-domain", q.admin.Name, err)
	}
	q.admin.Name = name
	return nil
}

// railwayResult is the output of "relay init --railway --json".
type railwayResult struct {
	DryRun      bool                       `json:"dry_run,omitempty"`
	Service     string                     `json:"service,omitempty"`
	Environment string                     `json:"environment,omitempty"`
	New         bool                       `json:"new"` // the service had no relay
	PublicURL   string                     `json:"public_url,omitempty"`
	Authority   string                     `json:"authority,omitempty"`   // "" if it is not listed
	Fingerprint string                     `json:"fingerprint,omitempty"` // "" if the key is not listed, or not saved yet
	Probes      []daemon.ServiceProbe      `json:"probes,omitempty"`
	Files       []string                   `json:"files"`     // of the keys that were set
	Variables   []string                   `json:"variables"` // names only
	Replaced    []railwaysetup.Replacement `json:"replaced,omitempty"`
	Notes       []string                   `json:"notes,omitempty"`
	Next        []string                   `json:"next,omitempty"` // commands
}

// initRailway sets up the linked Railway service. It changes nothing until every check has passed.
func initRailway(ctx context.Context, q *questions, dryRun bool) (_ *cmdutil.Result, err error) {
	if q.service, err = railwaysetup.List(ctx); err != nil {
		return nil, fmt.Errorf("nothing was changed: %w", err)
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
	out.Replaced = q.service.Replacements(values, q.fromShell)
	for _, f := range keys {
		out.Files = append(out.Files, f.Path)
	}
	if slices.ContainsFunc(keys, func(f railwaysetup.KeyFile) bool { return f.Exists }) {
		out.Notes = append(out.Notes, "This service gets a key that was already in this folder. If another relay uses that key, "+
			"give this one its own with --key and --identity: see docs/reference/railway.md#a-second-service.")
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
	if err := q.confirmReplacements(out.Replaced); err != nil {
		return nil, err
	}
	if err := out.probe(ctx, s, q.options.Given); err != nil {
		return nil, err
	}
	if err := out.checkKey(ctx, s, q.options); err != nil {
		return nil, err
	}
	// The questions and tests may have taken minutes.
	if current, err := railwaysetup.List(ctx); err != nil {
		return nil, fmt.Errorf("nothing was changed: %w", err)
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
	out.Next = q.nextOnRailway(s, values)
	return cmdutil.Lines(out, out.lines(keys)...), nil
}

// confirmReplacements asks on a terminal. A script that passes --public-url expects no question,
// so it is asked only about a value that it may have inherited by accident.
func (q *questions) confirmReplacements(list []railwaysetup.Replacement) error {
	canAsk := cmdutil.Interactive(q.e.In) && !q.inputEnded
	mustAsk := q.asksQuestions() || slices.ContainsFunc(list, func(r railwaysetup.Replacement) bool { return r.FromShell })
	if len(list) == 0 || q.replace || !canAsk || !mustAsk {
		return nil
	}
	fmt.Fprintln(q.e.Err, "This replaces these values of the Railway service:")
	for _, r := range list {
		fmt.Fprintln(q.e.Err, "  "+cmdutil.Printable(r.String()))
	}
	return new(cmdutil.ActionFlags).Ask(q.e)
}

// nextOnRailway returns the commands that follow the changes.
func (q *questions) nextOnRailway(s config.Settings, changes map[string]string) (next []string) {
	const deploy, backup, drill = "railway up --ci", "railway ssh -- agentmbx relay backup", "railway ssh -- agentmbx relay drill"
	switch {
	case q.service.LeavesVolume(changes): // a note gives the rest, which begins with an edit
		return []string{backup, drill}
	case s.Platform.Init:
		next = []string{deploy, "railway variable delete " + railwaysetup.EnvInit, deploy, backup, drill, "railway ssh -- agentmbx railway check"}
	case q.service.IsNew(), q.admin.Name != "": // the deployed image may predate the admin domain
		next = []string{deploy}
	default:
		next = []string{"railway redeploy --yes"}
	}
	if q.admin.Name != "" {
		next = append(next, q.admin.Commands(q.service)...)
	}
	return next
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
	if err := s.CheckAges(); err != nil {
		return changes, nil, err
	}
	given, environment := q.reader.GivenVariables(s)
	var ignored []string
	for _, name := range slices.Sorted(maps.Keys(environment)) {
		if q.takesFromEnvironment(name, given) {
			given[name] = environment[name]
			q.fromShell = append(q.fromShell, name)
		} else {
			ignored = append(ignored, name)
		}
	}
	delete(given, railwaysetup.EnvKey) // LoadKeys compares these with their files
	delete(given, railwaysetup.EnvIdentity)
	if q.admin.Name != "" {
		if err := q.admin.AddVariables(given, q.service); err != nil {
			return changes, nil, err
		}
	}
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
	if q.admin.Name != "" {
		changes.Notes = append(changes.Notes, q.admin.Notes(q.service)...)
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
	return name == railwaysetup.EnvAlerts || name == railwaysetup.EnvHeartbeat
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
	o.Notes = append(o.Notes, "WARNING: unless a sealed variable or the volume supplies it, fix this before you deploy: "+display.OneLine(err))
	return s, nil
}

// probe tests the outside services that this run sets. The issuer may be deployed after the
// relay, so its failure is only noted.
func (o *railwayResult) probe(ctx context.Context, s config.Settings, given map[string]string) (err error) {
	tested := config.Settings{PublicURL: s.PublicURL}
	if given[railwaysetup.EnvBucket] != "" {
		tested.BackupURL, tested.S3 = s.BackupURL, s.S3
	}
	if given[railwaysetup.EnvAlerts] != "" {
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
	saved, set, replaced := "saved", "set", "replaced"
	if o.DryRun {
		saved, set, replaced = "would save", "would set", "replaces"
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
	for _, r := range o.Replaced {
		add(replaced, r.String())
	}
	if len(keys) > 0 && !o.DryRun {
		lines = append(lines, "", "Copy "+strings.Join(o.Files, " and ")+" to a safe place, such as a password manager.", "You cannot restore a backup without the keys.")
	}
	for _, note := range o.Notes {
		lines = append(append(lines, ""), strings.Split(note, "\n")...)
	}
	return append(lines, nextLines(o.Next)...)
}
