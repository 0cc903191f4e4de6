package relaycmd

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/daemon"
)

func NewRotateEpoch(e cmdutil.Streams) *cobra.Command {
	var reason string
	cmd := &cobra.Command{
		Use:   "rotate-epoch",
		Short: "Start a new epoch after restoring the store without agentmbx",
		Long: `Give the store a new epoch. Run this after any restore that agentmbx did not perform,
such as from a volume snapshot or a file copy. Senders resend unconfirmed mail and
receivers pull from the start; duplicates are discarded.

Unsent alerts may have been sent after the copy was taken, so they wait for you to
resolve them: see "relay admin deliveries".

The command uses the running relay if there is one, and otherwise opens the store.
On PostgreSQL the new epoch applies to every replica.`,
		Example: `  agentmbx relay rotate-epoch --store-dir ./data --reason "restored the volume of 3 March"`,
	}
	r := config.Bind(cmd, "store-dir")
	cmd.Flags().StringVar(&reason, "reason", "", "reason to record in the relay log")
	cmd.PreRunE = func(*cobra.Command, []string) error {
		return cmdutil.CheckAction(admin.Action{Actor: cmdutil.Actor(), Reason: reason})
	}
	asJSON := cmdutil.JSONFlag(cmd)
	r.Run(func(s config.Settings, _ []string) (err error) {
		return daemon.WithService(cmd.Context(), e, s, func(svc admin.Service, _ bool) error {
			epoch, err := svc.RotateEpoch(cmd.Context(), admin.Action{Actor: cmdutil.Actor(), Reason: reason})
			if err != nil {
				return cmdutil.AdminError(err)
			}
			if *asJSON {
				return cmdutil.PrintJSON(e.Out, map[string]string{"epoch": epoch})
			}
			_, err = fmt.Fprintf(e.Out, "epoch %s\n", epoch)
			return err
		})
	})
	return cmd
}
