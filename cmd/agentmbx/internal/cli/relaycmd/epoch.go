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
		Short: "Give the store a new epoch after a restore that agentmbx did not make",
		Long: `Give the store a new epoch: senders push again what is unconfirmed, receivers
pull from the start, and dedup keeps both harmless. It must follow any restore
that agentmbx did not make itself (a volume snapshot, a file copy). Alerts that were to
be sent wait for a person from then on, since they may have been sent after the copy.

A running relay does it itself; otherwise the command opens the store. On PostgreSQL
the new epoch applies to every replica.`,
		Example: `  agentmbx relay rotate-epoch --store-dir ./data --reason "restored the volume of 3 March"`,
	}
	r := config.Bind(cmd, "store-dir")
	cmd.Flags().StringVar(&reason, "reason", "", "why, for the relay log")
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
