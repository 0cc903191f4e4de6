// Package admincmd implements "agentmbx relay admin".
package admincmd

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/connect"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/tui"
)

// addCommands adds the subcommands of "relay admin", grouped by task.
func addCommands(e cmdutil.Streams, cmd *cobra.Command) {
	cmdutil.AddGroup(cmd, "health", "Check health:", newAdminOverview(e),
		newAdminConditions(e), newAdminStats(e), newAdminReplicas(e), cmdutil.Unlisted(newAdminProfile(e)))
	cmdutil.AddGroup(cmd, "history", `Find out what happened (see also "relay log"):`, cmdutil.Unlisted(connect.NewAdminLog(e)), newAdminDeliveries(e), newAdminTrace(e), newAdminRejections(e), newAdminEvidence(e))
	cmdutil.AddGroup(cmd, "mail", "Manage mail:", newAdminQueues(e), newAdminItems(e), newAdminQuarantine(e), newAdminQuotas(e))
	cmdutil.AddGroup(cmd, "hosts", "Control which hosts have access:", newAdminEnrolments(e), newAdminInvites(e), newAdminDeny(e), newAdminAccounts(e), newAdminSenders(e))
	cmdutil.AddGroup(cmd, "operators", "Control which operators have access:", newAdminTokens(e), cmdutil.Unlisted(newAdminToken(e)))
	cmdutil.AddGroup(cmd, "maintain", "Back up and maintain:", newAdminBackups(e), newAdminDrills(e), newAdminJobs(e), newAdminMaintenance(e), newAdminMove(e))
}

// onRelay returns the builder of a command that works on the admin service. settings
// names further settings that get flags.
func onRelay(e cmdutil.Streams, cmd *cobra.Command, settings ...string) cmdutil.Builder[admin.API] {
	return connect.Bind(cmd, settings...).Builder(e)
}

// applyEach applies a change to each item, and stops at the first error.
func applyEach[T, R any](items []T, apply func(T) (R, error)) ([]R, error) {
	done := []R{}
	for _, item := range items {
		r, err := apply(item)
		if err != nil {
			return done, err
		}
		done = append(done, r)
	}
	return done, nil
}

func New(e cmdutil.Streams) *cobra.Command {
	var o tuiOptions
	cmd := cmdutil.NewGroup(&cobra.Command{
		Use:   "admin",
		Short: "Operate a relay, in a TUI or with commands",
		Long: `Without a command, open the TUI. In it, ? lists the keys and : opens any screen,
host or message ID. Every change asks for confirmation.

The TUI waits for a running relay. --once and the commands also work on the store of
a stopped one. With MBX_RELAY_DATABASE_URL set, all of them work on the database,
wherever the replicas run.`,
		Example: `  agentmbx relay admin --store-dir ./data
  agentmbx relay admin --read-only --refresh 5s
  agentmbx relay admin --once > snapshot.txt
  agentmbx relay admin queues --sort oldest --json`,
	})
	addCommands(e, cmd)
	cmd.ValidArgs = []string{"enrolments\tSame as hosts", "deliveries\tSame as alerts"} // cobra does not complete aliases
	cmd.PersistentPreRunE = rejectEmptyFlags
	target := connect.Bind(cmd)
	cmd.Flags().BoolVar(&o.readOnly, "read-only", false, "disable all admin actions in the TUI")
	cmd.Flags().BoolVar(&o.once, "once", false, "print every screen once as text and exit")
	cmd.Flags().DurationVar(&o.refresh, "refresh", tui.DefaultRefresh, "`duration` between screen refreshes")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if o.refresh < tui.MinRefresh || o.refresh > tui.MaxRefresh {
			return errkind.Usage(fmt.Errorf("--refresh is %s: must be from %s to %s", o.refresh, tui.MinRefresh, tui.MaxRefresh))
		}
		if o.once {
			return o.printSnapshot(cmd.Context(), e, target)
		}
		return o.runTUI(cmd.Context(), e, target)
	}
	return cmd
}

// rejectEmptyFlags rejects flags with an empty value, so that a script with an unset
// variable cannot list, hold or block more than it intended.
func rejectEmptyFlags(cmd *cobra.Command, _ []string) (err error) {
	cmd.Flags().Visit(func(f *pflag.Flag) { // visits only flags that were set
		if err == nil && strings.TrimSpace(f.Value.String()) == "" {
			err = errkind.Usage(fmt.Errorf("--%s is empty: give it a value or omit it; see %s -h", f.Name, cmd.CommandPath()))
		}
	})
	return err
}
