package admincmd

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/connect"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/relaycmd"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/display"
)

func newAdminOverview(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "overview",
		Short: "Show the relay's problems, health, traffic and queues",
		Long: `Show the relay's problems, then its health, its traffic, and the fullest and
longest-waiting queues. The exit code is 0 even if there are problems; for a health
check, use "agentmbx relay status".`,
		Example: `  agentmbx relay admin overview --store-dir ./data
  agentmbx relay admin overview --json`,
	}
	return onRelay(e, cmd).Report(func(ctx context.Context, svc admin.API, _ []string) (*cmdutil.Result, error) {
		v, err := svc.Overview(ctx)
		return cmdutil.Render(v, func(e cmdutil.Streams, v admin.Overview) error { return printOverview(e, v, connect.Running(svc)) }), err
	})
}

func printOverview(e cmdutil.Streams, v admin.Overview, running bool) error {
	w := cmdutil.NewTable(e.Out)
	for _, p := range v.Problems {
		fmt.Fprintf(w, "PROBLEM\t%s\n", cmdutil.Printable(p))
	}
	// Uptime, long polls and traffic are those of one process, which is misleading for replicas.
	up, polls := "not running", fmt.Sprintf(", %d long polls", v.LongPolls)
	if v.Backend == admin.BackendPostgreSQL {
		up, polls, running = v.ReplicaSummary(), "", false
	} else if running {
		up = "up " + display.Age(max(time.Since(v.StartedAt), 0))
	}
	fmt.Fprintf(w, "relay\t%s, %s\n", cmdutil.Printable(v.Version), up)
	fmt.Fprintf(w, "epoch\t%s\n", cmdutil.Printable(v.Epoch))
	fmt.Fprintf(w, "relay key\t%s\n", cmdutil.Printable(v.Fingerprint))
	fmt.Fprintf(w, "heartbeat\t%s\n", cmdutil.TimeAndAge(v.Heartbeat))
	fmt.Fprintf(w, "hosts\t%d enrolled%s\n", v.Totals.Enrolments, polls)
	relaycmd.PrintEnrolment(w, &v.Status)
	fmt.Fprintf(w, "queued\t%s, %s; %d of them held\n", display.Plural(v.Totals.Items, "item"), display.Size(v.Totals.Bytes), v.Totals.Held)
	fmt.Fprintf(w, "refused\t%s in the sample\n", display.PluralOf(v.Refused, "push", "pushes"))
	if r := v.Rejected; r.Count > 0 {
		fmt.Fprintf(w, "rejected\t%s, the last at %s; see agentmbx relay admin rejections\n", display.Plural(r.Count, "item"), cmdutil.TimeOrDash(r.LastAt))
	}
	if running {
		fmt.Fprintf(w, "traffic\t%d accepted, %d pulled in the last %s; %d and %d since the start\n", sum(v.Activity.Accepted), sum(v.Activity.Pulled),
			display.Duration(relay.ActivitySlot*relay.ActivitySlots), v.Activity.TotalAccepted, v.Activity.TotalPulled)
	}
	relaycmd.PrintDisk(w, &v.Status)
	relaycmd.PrintIssuer(w, v.Issuer)
	relaycmd.PrintBackupJobs(w, &v.Status)
	for _, part := range []struct {
		title string
		list  []admin.Queue
	}{{"FULLEST", v.Deepest}, {"WAITING LONGEST", v.Longest}} {
		if len(part.list) == 0 {
			continue
		}
		fmt.Fprintf(w, "\n%s\tFINGERPRINT\tITEMS\tBYTES\tOLDEST\n", part.title)
		for _, q := range part.list {
			fmt.Fprintln(w, cmdutil.TableRow(cmp.Or(q.Target.Name, "-"), q.Target.Fingerprint, fmt.Sprint(q.Items), display.Size(q.Bytes), cmdutil.TimeAndAge(q.Oldest)))
		}
	}
	return w.Flush()
}

func sum(list []int64) (n int64) {
	for _, v := range list {
		n += v
	}
	return n
}
