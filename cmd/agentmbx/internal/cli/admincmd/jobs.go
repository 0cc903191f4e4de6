package admincmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/connect"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func newAdminJobs(e cmdutil.Streams) *cobra.Command {
	cmd := cmdutil.NewGroup(&cobra.Command{
		Use:   "jobs",
		Short: "List and run scheduled jobs",
		Long: `List each job with its schedule, its next run and the result of its last run. Jobs
run on their schedule only while the relay is running.`,
		Example: `  agentmbx relay admin jobs --store-dir ./data
  agentmbx relay admin jobs runs backup
  agentmbx relay admin jobs run backup`,
	}, newAdminJobsRun(e), newAdminJobsRuns(e))
	at := connect.Bind(cmd)
	asJSON := cmdutil.JSONFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return at.With(cmd.Context(), e, func(svc admin.Service, running bool) error {
			list, err := svc.Jobs(cmd.Context())
			if err != nil {
				return cmdutil.AdminError(err)
			}
			if *asJSON {
				return cmdutil.PrintJSON(e.Out, list)
			}
			if !running { // replicas may run elsewhere
				replicas, err := admin.ListReplicas(cmd.Context(), svc)
				if err != nil {
					return cmdutil.AdminError(err)
				}
				running = slices.ContainsFunc(replicas, func(r admin.Replica) bool { return r.Live })
			}
			return printJobs(e.Out, list, running)
		})
	}
	return cmd
}

func printJobs(out io.Writer, list []jobs.State, running bool) error {
	w := cmdutil.NewTable(out)
	fmt.Fprintln(w, "JOB\tSCHEDULE\tNEXT\tLAST\tENDED\tDETAIL")
	for _, j := range list {
		last, ended, detail := "-", "-", ""
		if r := j.Last; r != nil {
			last, detail = r.Outcome, r.Detail
			if !r.FinishedAt.IsZero() {
				ended = wire.FormatTime(r.FinishedAt)
			}
		}
		if j.Wanted != "" {
			detail = fmt.Sprintf("requested after %s; %s", j.Wanted, detail)
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\n", j.Name, cmp.Or(j.Schedule, "on request"), nextRun(j, running), last, ended, cmdutil.Printable(detail))
	}
	return w.Flush()
}

// nextRun says when a job runs next, as far as it will by itself.
func nextRun(j jobs.State, running bool) string {
	switch {
	case j.Running != nil:
		return "running since " + wire.FormatTime(j.Running.StartedAt)
	case !running:
		return "relay not running"
	case j.Next.IsZero():
		return "-"
	case j.Next.Before(time.Now()):
		return "now"
	}
	return wire.FormatTime(j.Next)
}

func newAdminJobsRun(e cmdutil.Streams) *cobra.Command {
	var confirm bool
	cmd := &cobra.Command{
		Use:   "run NAME",
		Short: "Run a job now and wait for it to finish",
		Long: `Run a job now and wait for it to finish. The exit code is 3 if it is already running.

After a clock jump, the relay holds the sweep for an hour; --confirm runs it now. Check
the clock first: a sweep deletes expired items permanently. For the backup job,
--confirm accepts the loss of the backup folder and starts a new one.`,
		Example: `  agentmbx relay admin jobs run backup --store-dir ./data
  agentmbx relay admin jobs run sweep --confirm`,
		Args: cmdutil.NArgs(1, 1, "the name of a job"),
	}
	at := connect.Bind(cmd, "backup-dir")
	cmd.Flags().BoolVar(&confirm, "confirm", false, "run the job even if a safety check is holding it")
	asJSON := cmdutil.JSONFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return at.With(cmd.Context(), e, func(svc admin.Service, _ bool) error {
			return runJob(cmd.Context(), e, svc, jobs.Request{Job: args[0], Confirm: confirm}, *asJSON)
		})
	}
	return cmd
}

func newAdminJobsRuns(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "runs [NAME]",
		Short: "List the runs of all jobs or of one job, newest first",
		Example: `  agentmbx relay admin jobs runs backup --limit 10
  agentmbx relay admin jobs runs --json`,
		Args: cmdutil.NArgs(0, 1, ""),
	}
	var job string
	listCommand(e, cmd, "before", nil, func(ctx context.Context, svc admin.Service) (cmdutil.List[jobs.Run], error) {
		return cmdutil.List[jobs.Run]{
			One: "run", Many: "runs",
			Heading: "ID\tJOB\tSTARTED\tENDED\tOUTCOME\tASKED BY\tDETAIL",
			Cells: func(r jobs.Run) []string {
				return []string{fmt.Sprint(r.ID), r.Job, cmdutil.TimeOr(r.StartedAt), cmdutil.TimeOr(r.FinishedAt), cmp.Or(r.Outcome, "running"), r.AskedBy, r.Detail}
			},
			Page: func(p admin.Paging) (admin.Page[jobs.Run], error) {
				return cmdutil.Backwards(p, func(r jobs.Run) int64 { return r.ID }, func(before int64, limit int) ([]jobs.Run, bool, error) {
					runs, err := svc.Runs(ctx, admin.RunFilter{Job: job, Before: before, Limit: limit + 1}) // one more tells whether there are more
					return runs[:min(len(runs), limit)], len(runs) > limit, err
				})
			},
		}, nil
	})
	run := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if len(args) > 0 {
			job = args[0]
		}
		return run(cmd, args)
	}
	return cmd
}

func runJob(ctx context.Context, e cmdutil.Streams, svc admin.Service, q jobs.Request, asJSON bool) error {
	run, failed := connect.FollowJob(ctx, e, svc, q)
	if run.ID == 0 { // it never began
		return failed
	}
	if asJSON {
		if err := cmdutil.PrintJSON(e.Out, run); err != nil {
			return err
		}
		return failed
	}
	if failed != nil {
		return failed
	}
	took := run.FinishedAt.Sub(run.StartedAt).Round(time.Millisecond)
	_, err := fmt.Fprintf(e.Out, "%s: run %d %s in %s: %s\n", run.Job, run.ID, run.Outcome, took, cmdutil.Printable(cmp.Or(run.Detail, "done")))
	return err
}
