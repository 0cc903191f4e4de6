package admincmd

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

func newAdminStats(e cmdutil.Streams) *cobra.Command {
	var since, step string
	cmd := &cobra.Command{
		Use:   "stats",
		Short: "Show traffic, queue depth and disk use over time",
		Long: `Show how many items were accepted, acked, rejected and expired in each period, the
peak number of queued items (DEPTH), the peak size of the store (DISK), and the
share of minutes in which the relay was running (UP). A period in which it was not
running has no values: "values" is null in JSON.

The store keeps 49 hours by the minute and 90 days by the hour, counting only running
time. Samples are written every 30 seconds and at shutdown, so a crash loses the latest
counts. On a full disk, up to a day of samples waits in memory.

Requests that are refused as a whole, as in maintenance mode, do not count as rejected.
They appear only in the metric agentmbx_refusals_total.`,
		Example: `  agentmbx relay admin stats
  agentmbx relay admin stats --since 30d --json
  agentmbx relay admin stats --since 12h --step 10m`,
		Args: cmdutil.NoArgs,
	}
	cmd.Flags().StringVar(&since, "since", "24h", "start `time`: an age such as 24h or 30d, a date, or an RFC 3339 timestamp")
	cmdutil.Word.FlagVar(cmd, &step, "step", "", "the `duration` of a row, such as 5m, 1h or 1d (default: depends on --since)")
	var f admin.StatsFilter
	cmdutil.Check(cmd, func([]string) (err error) {
		f, err = statsFilter(since, step, time.Now())
		return err
	})
	cmdutil.WarnOfFutureSince(cmd, &f.Since)
	return onRelay(e, cmd).Report(func(ctx context.Context, svc admin.API, _ []string) (*cmdutil.Result, error) {
		report, err := svc.Stats(ctx, f)
		return cmdutil.Render(report, printStats), err
	})
}

func statsFilter(since, step string, now time.Time) (f admin.StatsFilter, err error) {
	if f.Since, err = cmdutil.PastTime("--since", since, now); err != nil || step == "" {
		return f, err
	}
	d, err := cmdutil.Duration("--step", step, false)
	if err == nil && d%time.Minute != 0 {
		err = cmdutil.BadValue("--step", step, errors.New("use whole minutes, such as 5m, 1h or 1d"))
	}
	f.StepSeconds = int64(d / time.Second)
	return f, err
}

// printStats prints a row for each bucket, one for each run of empty buckets, and the total.
func printStats(e cmdutil.Streams, report relay.StatsReport) error {
	const layout = "2006-01-02 15:04"
	// The columns have fixed widths, so that the text of a gap can span them.
	row := func(cells ...any) error {
		_, err := fmt.Fprintf(e.Out, "%-16s %9v %9v %9v %8v %8v %9v %5v\n", cells...)
		return err
	}
	bucket := func(label string, b relay.StatsBucket) error {
		v := b.Values
		if v == nil {
			return row(label, "-", "-", "-", "-", "-", "-", "0%")
		}
		return row(label, v.Accepted, v.Acked, v.Rejected, v.Expired, v.Depth, display.Size(v.DiskUsed), fmt.Sprintf("%d%%", max(1, 100*b.UpMinutes/max(1, b.Minutes-b.MinutesBeforeStore))))
	}
	err := row("FROM (UTC)", "ACCEPTED", "ACKED", "REJECTED", "EXPIRED", "DEPTH", "DISK", "UP")
	for rest := report.Buckets; err == nil && len(rest) > 0; {
		b := rest[0]
		rest = rest[1:]
		if b.Values != nil {
			err = bucket(b.At.Format(layout), b)
			continue
		}
		for len(rest) > 0 && rest[0].Values == nil {
			rest = rest[1:]
		}
		until := "now"
		if len(rest) > 0 {
			until = rest[0].At.Format(layout)
		}
		_, err = fmt.Fprintf(e.Out, "%s  no data until %s\n", b.At.Format(layout), until)
	}
	if err != nil {
		return err
	}
	return bucket("total", report.Total)
}
