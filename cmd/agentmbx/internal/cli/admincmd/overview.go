package admincmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/connect"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/relaycmd"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

func newAdminOverview(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:        "overview",
		SuggestFor: []string{"status"},
		Short:      "Show the relay's problems, health, hosts and queues",
		Long: `Show the relay's problems, then its status, its traffic, the offline hosts that are
watched or have mail waiting, and the fullest queues. The exit code is 0 even if there
are problems; for a health check, use "agentmbx relay status".`,
		Example: `  agentmbx relay admin overview --store-dir ./data
  agentmbx relay admin overview --json`,
	}
	details := relaycmd.DetailsFlag(cmd)
	return onRelay(e, cmd).Report(func(ctx context.Context, svc admin.API, _ []string) (*cmdutil.Result, error) {
		v, err := svc.Overview(ctx)
		return cmdutil.Render(v, func(e cmdutil.Streams, v admin.Overview) error {
			return printOverview(e, v, connect.Running(svc), *details)
		}), err
	})
}

func printOverview(e cmdutil.Streams, v admin.Overview, running, details bool) error {
	d := cmdutil.Describer()
	facts := slices.Concat(relaycmd.ProblemFacts(v.Problems), d.Status(v.Status, running), d.Refusals(v))
	if running && v.Backend != admin.BackendPostgreSQL { // otherwise the traffic is that of one process
		facts = append(facts, describe.Fact{Label: "traffic", Value: fmt.Sprintf("%d accepted, %d pulled in the last %s; %d and %d since the start",
			sum(v.Activity.Accepted), sum(v.Activity.Pulled), display.Duration(relay.ActivitySlot*relay.ActivitySlots), v.Activity.TotalAccepted, v.Activity.TotalPulled)})
	}
	if details {
		facts = append(facts, d.StatusDetails(v.Status, "")...)
	} else if !cmdutil.IsTerminal(e.Out) { // scripts read this row
		facts = append(facts, describe.Fact{Label: "epoch", Value: v.Epoch})
	}
	if err := cmdutil.PrintFacts(e.Out, e.SuggestInFacts(facts)); err != nil {
		return err
	}
	w := cmdutil.NewTable(e.Out)
	if len(v.Away) > 0 {
		fmt.Fprint(w, "\nOFFLINE\tFINGERPRINT\tITEMS\tWATCH\tSINCE\n")
	}
	for _, h := range v.Away {
		fmt.Fprintln(w, cmdutil.TableRow(h.Name, h.Fingerprint, fmt.Sprint(h.Items), watchCell(h.Watch), d.Time(h.OfflineSince)))
	}
	if len(v.Deepest) > 0 {
		fmt.Fprint(w, "\nFULLEST\tFINGERPRINT\tITEMS\tBYTES\tOLDEST\n")
	}
	for _, q := range v.Deepest {
		fmt.Fprintln(w, cmdutil.TableRow(cmp.Or(q.Target.Name, "-"), q.Target.Fingerprint, fmt.Sprint(q.Items), display.Size(q.Bytes), d.Time(q.Oldest)))
	}
	return w.Flush()
}

func sum(list []int64) (n int64) {
	for _, v := range list {
		n += v
	}
	return n
}
