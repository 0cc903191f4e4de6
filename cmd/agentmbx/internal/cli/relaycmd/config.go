package relaycmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/workflow"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/classify"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/connect"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/daemon"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/storage"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
)

// NewConfig returns "relay config".
func NewConfig(e cmdutil.Streams) *cobra.Command {
	return cmdutil.NewGroup(&cobra.Command{
		Use:   "config",
		Short: "Show, check or reload the relay's settings",
		Long: `Show, check or reload the relay's settings. To change one, edit agentmbx.yaml in the
store's folder and run "reload", or set its variable and restart the relay.
docs/reference/settings.md lists them all.`,
		Example: `  agentmbx relay config check --store-dir ./data`,
	}, newConfigShow(e), newConfigCheck(e), newConfigReload(e))
}

func newConfigShow(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "show",
		Short: "Print each setting's value and source, with secrets masked",
		Long: `Print the settings that "relay serve" would use with these flags, this environment
and the settings file. A running relay may have been started with others.

For a remote relay, print the settings that it is running with. That requires a token
with full access.

Only --json shows a post-quantum age recipient in full.`,
		Example: `  agentmbx relay config show --only-set
  agentmbx relay config show --context prod
  agentmbx relay config show --store-dir ./data --json`,
	}
	target := connect.Bind(cmd, serveSettings...)
	onlySet := cmd.Flags().Bool("only-set", false, "omit the settings that have their default")
	asJSON := cmdutil.JSONFlag(cmd)
	show := func(list []workflow.Setting) error {
		if *onlySet {
			list = slices.DeleteFunc(list, func(v workflow.Setting) bool { return !v.IsSet() })
		}
		return cmdutil.Render(list, printSettings).Write(e, *asJSON)
	}
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if target.Remote() {
			return showRemoteSettings(cmd, target, show)
		}
		s, err := target.Settings.Read()
		if err != nil {
			return err
		}
		defer noteRunningRelay(cmd.Context(), e, s) // last, where the long table does not hide it
		applyRemembered(cmd.Context(), target.Settings, &s)
		return show(target.Settings.Describe(s))
	}
	return cmd
}

func showRemoteSettings(cmd *cobra.Command, target *connect.Target, show func([]workflow.Setting) error) error {
	if i := slices.IndexFunc(serveSettings, cmd.Flags().Changed); i >= 0 {
		return errkind.Usage(fmt.Errorf("--%s applies only to a local store", serveSettings[i]))
	}
	c, err := target.Client()
	if err != nil {
		return err
	}
	list, err := workflow.Settings(cmd.Context(), c, admin.Action{Actor: cmdutil.Actor()})
	if err != nil {
		return classify.Admin(err)
	}
	connect.PrintNote(cmd, "these are the settings of the relay at "+c.Location())
	return show(list)
}

// postQuantumRecipient matches a key of about 2,000 characters, which would widen every row of a table.
var postQuantumRecipient = lazyregexp.New(`(?i)(age1pq1\w{16})\w{1000,}(\w{8})`)

func printSettings(e cmdutil.Streams, list []workflow.Setting) error {
	return cmdutil.PrintTable(e.Out, "SETTING\tVALUE\tSOURCE", list, func(v workflow.Setting) []string {
		value := postQuantumRecipient().ReplaceAllString(v.Value, "$1…$2")
		return []string{v.Key, cmp.Or(value, "-"), v.SourceText()}
	})
}

// applyRemembered replaces an authority that is not set with the one that the store remembers.
// It returns false if that is unknown.
func applyRemembered(ctx context.Context, r *config.Reader, s *config.Settings) bool {
	if r.AuthorityIsSet() {
		return true
	}
	name, known := storage.Locate(*s).PeekAuthority(ctx)
	if name != "" || !known {
		r.UseStoredAuthority(s, name)
	}
	return known
}

// noteRunningRelay says that a running relay may have other settings. It does not look
// for replicas, so that "config show" never waits for a database.
func noteRunningRelay(ctx context.Context, e cmdutil.Streams, s config.Settings) {
	if storage.Locate(s).Shared() {
		fmt.Fprintln(e.Err, "note: these are this shell's settings; any running replica may have been started with others")
	} else if storage.IsListening(ctx, s.StoreDir) {
		fmt.Fprintln(e.Err, "note: these are this shell's settings; the running relay may have been started with others")
	}
}

// checkResult is the output of "relay config check --json".
type checkResult struct {
	OK       bool     `json:"ok"`
	Errors   []string `json:"errors"`
	Warnings []string `json:"warnings,omitempty"`

	Probes []daemon.ServiceProbe `json:"probes,omitempty"`
}

func newConfigCheck(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "check",
		Short: "Validate the settings without starting the relay",
		Long: `Validate the settings, alert channels, certificates, keys and paths, and print every
error. The exit code is 2 if there is one. It also warns of each value that another
source overrides. Run it as the relay's user, with the relay's flags and environment,
or as root for the installed service.

It changes no file, sends no alert and does not test whether the ports are free, so
it can run beside the relay.

With --probe, it then tests the outside services, and exits with 5 if one fails. It writes
and removes an object in the bucket, connects to the database, fetches the issuer's keys and
deny list, prepares the ClickHouse tables, and sends a test alert to each channel.`,
		Example: `  agentmbx relay config check --store-dir ./data
  agentmbx relay config check --probe
  agentmbx relay config check --config new.yaml --json`,
	}
	r, asJSON := bindServeFlags(cmd), cmdutil.JSONFlag(cmd)
	probe := cmd.Flags().Bool("probe", false, "also test the bucket, database, issuer, evidence sink and alert channels")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if err := r.BecomeServiceUser(); err != nil {
			return err
		}
		s, err := r.Read()
		known := applyRemembered(cmd.Context(), r, &s)
		result, text := checkResult{OK: true, Errors: []string{}}, "the settings are valid"
		err = errors.Join(err, r.AddSources(daemon.Check(s)), r.AddSources(daemon.CheckMachine(cmd.Context(), s)))
		if err != nil {
			text = err.Error()
			result = checkResult{Errors: strings.Split(text, "\n")}
			err = errkind.Usage(fmt.Errorf("the settings have %s", display.Plural(len(result.Errors), "error")))
		}
		result.Warnings = slices.Concat(s.SpellingWarnings(), r.Warnings(s))
		isPrivate := s.Accounts.Approval() || s.Accounts.Hosted()
		if warning := s.OpenEnrolmentWarning(); warning != "" && result.OK {
			if !known {
				warning = "unless the store remembers a private authority, " + warning
			}
			result.Warnings = append(result.Warnings, warning)
		} else if !r.AuthorityIsSet() && isPrivate {
			result.Warnings = append(result.Warnings, "MBX_RELAY_AUTHORITY is not set, so the relay enforces "+s.Accounts.Authority+", which its store remembers")
		}
		for _, warning := range result.Warnings {
			e.Advise("warning: " + display.Line(warning))
		}
		if *probe && result.OK {
			result.Probes, err = daemon.ProbeServices(cmd.Context(), s)
			for _, p := range result.Probes {
				text += "\n" + p.String()
				if p.Error != "" {
					result.Errors = append(result.Errors, p.String())
				}
			}
			result.OK, err = err == nil, errkind.Unhealthy(err)
		}
		return cmdutil.Textf(result, "%s\n", display.Lines(e.Suggest(text))).StoppedBy(err).Write(e, *asJSON)
	}
	return cmd
}
