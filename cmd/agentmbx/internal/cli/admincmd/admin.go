// Package admincmd implements "agentmbx relay admin".
package admincmd

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/connect"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/tui"
)

// adminCommands are the subcommands of "relay admin".
func adminCommands(e cmdutil.Streams) []*cobra.Command {
	return []*cobra.Command{
		newAdminOverview(e), newAdminQueues(e), newAdminItems(e), newAdminEnrolments(e), newAdminSenders(e), newAdminQuarantine(e),
		newAdminDeny(e), newAdminDeliveries(e), newAdminEvidence(e), newAdminJobs(e), newAdminBackups(e), newAdminDrills(e), newAdminLog(e),
		newAdminToken(e), newAdminProfile(e), newAdminMaintenance(e),
		newAdminTrace(e), newAdminRejections(e), newAdminInvites(e), newAdminQuotas(e), newAdminStats(e), newAdminAccounts(e),
		newAdminReplicas(e),
	}
}

// listCommand makes cmd print a list from the admin API. check, if not nil, validates the
// flags before the command connects.
func listCommand[T any](e cmdutil.Streams, cmd *cobra.Command, cursor string, check func() error, of func(ctx context.Context, svc admin.Service) (cmdutil.List[T], error)) {
	at := connect.Bind(cmd)
	f := cmdutil.BindListing(cmd, cursor)
	cmd.PreRunE = func(*cobra.Command, []string) error {
		if err := f.Check(); err != nil || check == nil {
			return err
		}
		return check()
	}
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return at.With(cmd.Context(), e, func(svc admin.Service, _ bool) error {
			l, err := of(cmd.Context(), svc)
			if err != nil {
				return err
			}
			return cmdutil.PrintList(e, f, l)
		})
	}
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
	}, adminCommands(e)...)
	cmd.PersistentPreRunE = noEmptyFlags
	at := connect.Bind(cmd)
	cmd.Flags().BoolVar(&o.readOnly, "read-only", false, "disable all admin actions in the TUI")
	cmd.Flags().BoolVar(&o.once, "once", false, "print every screen once as text and exit")
	cmd.Flags().DurationVar(&o.refresh, "refresh", tui.DefaultRefresh, "`duration` between screen refreshes")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if o.refresh < tui.MinRefresh || o.refresh > tui.MaxRefresh {
			return cmdutil.Usage(fmt.Errorf("--refresh is %s: must be from %s to %s", o.refresh, tui.MinRefresh, tui.MaxRefresh))
		}
		if o.once {
			return o.snapshot(cmd.Context(), e, at)
		}
		return o.screens(cmd.Context(), e, at)
	}
	return cmd
}

// noEmptyFlags refuses a flag that was given without a value: a script whose variable
// is not set must not list, hold or block more than was meant.
func noEmptyFlags(cmd *cobra.Command, _ []string) (err error) {
	cmd.Flags().Visit(func(f *pflag.Flag) { // those that were given
		if err == nil && strings.TrimSpace(f.Value.String()) == "" {
			err = cmdutil.Usage(fmt.Errorf("--%s is empty: give it a value or omit it; see %s -h", f.Name, cmd.CommandPath()))
		}
	})
	return err
}
