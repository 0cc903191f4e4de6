package admincmd

import (
	"context"
	"slices"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
)

func newAdminConditions(e cmdutil.Streams) *cobra.Command {
	cmd := cmdutil.NewGroup(&cobra.Command{
		Use:   "conditions",
		Short: "List what is wrong with the relay, since when, and what to do",
		Long: `List the active conditions of the relay and of all its replicas. Notices leave the
relay healthy, and all other conditions make "relay status" exit with 5. If the store
fails, a running relay still lists what it knows.`,
		Example: `  agentmbx relay admin conditions
  agentmbx relay admin conditions --json`,
	}, newAcknowledge(e))
	return onRelay(e, cmd).Report(func(ctx context.Context, svc admin.API, _ []string) (*cmdutil.Result, error) {
		list, err := svc.Conditions(ctx)
		return cmdutil.Render(list, printConditions), err
	})
}

func printConditions(e cmdutil.Streams, list []admin.Condition) error {
	if len(list) == 0 {
		return cmdutil.PrintLines(e.Out, "no conditions are active")
	}
	var fields [][2]string
	for _, c := range list {
		what := c.ID + " (" + string(c.Severity) + "), since " + cmdutil.AgeOrTime(e.Out, c.Since)
		if c.Replica != "" {
			what += ", on the replica " + c.Replica
		}
		fields = append(fields, [2]string{"condition", what}, [2]string{"  cause", e.Suggest(c.Cause)}, [2]string{"  next", e.Suggest(c.Next)})
	}
	return cmdutil.PrintFields(e.Out, fields...)
}

// acknowledgeableIDs returns the IDs of the conditions that can be acknowledged, sorted.
func acknowledgeableIDs() (ids []string) {
	for _, k := range health.Kinds() {
		if k.Acknowledge != "" {
			ids = append(ids, k.ID)
		}
	}
	slices.Sort(ids)
	return ids
}

func newAcknowledge(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "acknowledge ID",
		Short:   "End a condition that only you can judge",
		Long:    health.AcknowledgeHelp,
		Example: `  agentmbx relay admin conditions acknowledge ` + health.RecoveryDegraded.ID + ` --reason "revocations checked" --yes`,
		Args:    cmdutil.NArgs(1, 1, "the ID of a condition"),
	}
	cmdutil.Takes(cmd, cmdutil.Suggest(acknowledgeableIDs()...))
	f := cmdutil.BindAction(cmd, false)
	return onRelay(e, cmd).Action(f, func(ctx context.Context, svc admin.API, args []string) (*cmdutil.Result, error) {
		a := admin.AcknowledgeAction{Action: f.Action(), ID: args[0], DryRun: true}
		r, err := svc.Acknowledge(ctx, a)
		if err == nil && !f.DryRun {
			if err := f.Confirm(e, "acknowledge that "+cmdutil.Printable(e.Suggest(r.Condition.Cause))); err != nil {
				return nil, err
			}
			a.DryRun = false
			r, err = svc.Acknowledge(ctx, a)
		}
		return cmdutil.Advice(r, f.Would("acknowledged", "acknowledge")+" that "+r.Condition.Cause), err
	})
}
