package relaycmd

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/connect"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
)

func NewRotateEpoch(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "rotate-epoch",
		Short: "Start a new epoch after restoring the store without agentmbx",
		Long: `Give the store a new epoch. Run this after any restore that agentmbx did not perform,
such as from a volume snapshot or a file copy. Senders resend unconfirmed mail and
receivers pull from the start; duplicates are discarded.

Unsent alerts may have been sent after the copy was taken, so they wait for you to
resolve them: see "relay admin alerts".

The command uses the running relay if there is one, and otherwise opens the store.
On PostgreSQL the new epoch applies to every replica.`,
		Example: `  agentmbx relay rotate-epoch --store-dir ./data --reason "restored the volume of 3 March"`,
	}
	action := cmdutil.BindReason(cmd, "reason to record in the relay log")
	dryRun := cmdutil.DryRunFlag(cmd)
	return connect.Bind(cmd).Builder(e).Report(func(ctx context.Context, svc admin.API, _ []string) (*cmdutil.Result, error) {
		if *dryRun {
			return connect.DryRun(ctx, svc, admin.API.PlanEpoch, *action)
		}
		epoch, err := svc.RotateEpoch(ctx, *action)
		return cmdutil.Lines(map[string]string{"epoch": epoch}, "epoch "+epoch), err
	})
}
