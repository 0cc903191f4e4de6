package admincmd

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// maintenanceOutput is the output of "maintenance --json".
type maintenanceOutput struct {
	Maintenance *relay.Maintenance `json:"maintenance"` // null if it is off
	Queued      int64              `json:"queued"`      // items that hosts have yet to ack
}

func newAdminMaintenance(e cmdutil.Streams) *cobra.Command {
	cmd := cmdutil.NewGroup(&cobra.Command{
		Use:   "maintenance",
		Short: "Show or switch maintenance mode, which refuses new mail",
		Long: `Show whether maintenance mode is on, and how many items are still queued.

In maintenance mode, pushes get a 503 and senders retry them later. Pulls and acks
continue, so the queues drain. /healthz and /readyz return 200; "relay status" exits
with 5. The mode stays on across restarts and restores until you turn it off.`,
		Example: `  agentmbx relay admin maintenance on --reason "moving to a new server" --yes
  agentmbx relay admin maintenance --json
  agentmbx relay admin maintenance off --yes`,
	}, newSetMaintenance(e, true, &cobra.Command{
		Use:     "on",
		Short:   "Refuse new mail while the queues drain",
		Example: `  agentmbx relay admin maintenance on --reason "moving to a new server" --yes`,
	}), newSetMaintenance(e, false, &cobra.Command{
		Use:     "off",
		Short:   "Accept new mail again",
		Example: `  agentmbx relay admin maintenance off --yes`,
	}))
	return onRelay(e, cmd).Report(func(ctx context.Context, svc admin.API, _ []string) (*cmdutil.Result, error) {
		s, err := svc.Status(ctx)
		return cmdutil.Render(maintenanceOutput{s.Maintenance, s.Totals.Items - s.Totals.Held}, printMaintenance), err
	})
}

func printMaintenance(e cmdutil.Streams, f maintenanceOutput) error {
	state := "off"
	if f.Maintenance != nil {
		state = f.Maintenance.String()
	}
	return cmdutil.PrintFields(e.Out, [2]string{"maintenance", state}, [2]string{"queued", display.Plural(f.Queued, "item")})
}

// newSetMaintenance completes cmd, which is named "on" or "off".
func newSetMaintenance(e cmdutil.Streams, on bool, cmd *cobra.Command) *cobra.Command {
	f := cmdutil.BindAction(cmd, on)
	return onRelay(e, cmd).Action(f, func(ctx context.Context, svc admin.API, _ []string) (*cmdutil.Result, error) {
		if err := f.Confirm(e, "turn maintenance mode "+cmd.Name()); err != nil {
			return nil, err
		}
		r, err := svc.SetMaintenance(ctx, admin.MaintenanceAction{Action: f.Action(), On: on, DryRun: f.DryRun})
		if !r.Changed {
			return cmdutil.Lines(r, "maintenance mode is already "+cmd.Name()), err
		}
		return cmdutil.Lines(r, f.Would("turned", "turn")+" maintenance mode "+cmd.Name()), err
	})
}
