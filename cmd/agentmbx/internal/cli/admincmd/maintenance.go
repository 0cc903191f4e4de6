package admincmd

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/connect"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/display"
)

// maintenanceFacts is the output of "maintenance --json".
type maintenanceFacts struct {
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
	at := connect.Bind(cmd)
	asJSON := cmdutil.JSONFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return at.With(cmd.Context(), e, func(svc admin.Service, _ bool) error {
			s, err := svc.Status(cmd.Context())
			if err != nil {
				return cmdutil.AdminError(err)
			}
			f := maintenanceFacts{s.Maintenance, s.Totals.Items - s.Totals.Held}
			if *asJSON {
				return cmdutil.PrintJSON(e.Out, f)
			}
			state := "off"
			if f.Maintenance != nil {
				state = f.Maintenance.String()
			}
			return cmdutil.Facts(e.Out, [2]string{"maintenance", state}, [2]string{"queued", display.Plural(f.Queued, "item")})
		})
	}
	return cmd
}

// newSetMaintenance completes cmd, which is named "on" or "off".
func newSetMaintenance(e cmdutil.Streams, on bool, cmd *cobra.Command) *cobra.Command {
	at := connect.Bind(cmd)
	f := cmdutil.BindAction(cmd, on)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return at.With(cmd.Context(), e, func(svc admin.Service, _ bool) error {
			setter, err := admin.Writing[admin.MaintenanceSetter](svc)
			if err != nil {
				return cmdutil.AdminError(err)
			}
			fmt.Fprintf(e.Err, "turn maintenance mode %s%s\n", cmd.Name(), f.Because())
			if err := f.Agreed(e); err != nil {
				return err
			}
			r, err := setter.SetMaintenance(cmd.Context(), admin.MaintenanceAction{Action: f.Action(), On: on, DryRun: f.DryRun})
			switch {
			case err != nil:
				return cmdutil.AdminError(err)
			case f.JSON:
				return cmdutil.PrintJSON(e.Out, r)
			case r.Changed:
				_, err = fmt.Fprintf(e.Out, "%s maintenance mode %s\n", f.Would("turned", "turn"), cmd.Name())
			default:
				_, err = fmt.Fprintf(e.Out, "maintenance mode is already %s\n", cmd.Name())
			}
			return err
		})
	}
	return cmd
}
