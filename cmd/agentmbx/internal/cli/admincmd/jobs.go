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
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/connect"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// jobName is the type of a job's name. The relay checks it, and may have jobs of another version.
var jobName = cmdutil.Suggest(admin.JobHeartbeat, admin.JobSweep, admin.JobBackup, admin.JobDrill, admin.JobBackupFile, admin.JobDrillFile,
	admin.JobVerify, admin.JobCheckpoint, admin.JobDisk, admin.JobJWKS, admin.JobDeny, admin.JobAlerts, admin.JobEvidence, admin.JobPurge)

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
	return onRelay(e, cmd).Report(func(ctx context.Context, svc admin.API, _ []string) (*cmdutil.Result, error) {
		list, err := svc.Jobs(ctx)
		return cmdutil.Render(list, func(e cmdutil.Streams, list []jobs.State) error { return printJobs(ctx, e.Out, svc, list) }), err
	})
}

func printJobs(ctx context.Context, out io.Writer, svc admin.API, list []jobs.State) error {
	running := connect.Running(svc)
	if !running { // replicas may run elsewhere
		replicas, err := svc.Replicas(ctx)
		if err != nil {
			return err
		}
		running = slices.ContainsFunc(replicas, func(r admin.Replica) bool { return r.Live })
	}
	return cmdutil.PrintTable(out, "JOB\tSCHEDULE\tNEXT\tLAST\tENDED\tDETAIL", list, func(j jobs.State) []string {
		return cmdutil.AgeDescriber(out).Job(j, running).Values("job", "schedule", "next", "last", "ended", "detail")
	})
}

func newAdminJobsRun(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "run NAME",
		Short: "Run a job now and wait for it to finish",
		Long: `Run a job now and wait for it to finish. The exit code is 3 if it is already running.
For backups and drills, prefer "relay backup" and "relay drill", which wait their turn.

After a clock jump, the relay holds the sweep for an hour; --confirm runs it now. Check
the clock first: a sweep deletes expired items permanently. For the backup job,
--confirm accepts the loss of the backup folder and starts a new one.`,
		Example: `  agentmbx relay admin jobs run backup --store-dir ./data
  agentmbx relay admin jobs run sweep --confirm --dry-run`,
		Args: cmdutil.NArgs(1, 1, "the name of a job"),
	}
	cmdutil.Takes(cmd, jobName)
	confirm := cmd.Flags().Bool("confirm", false, "run the job even if a safety check is holding it")
	dryRun := cmdutil.DryRunFlag(cmd)
	cmdutil.Check(cmd, func(args []string) error {
		if command := fileJobCommands[args[0]]; command != "" {
			return errkind.Usage(fmt.Errorf("the job %s requires a file: run %s", args[0], command))
		}
		return nil
	})
	return onRelay(e, cmd, "backup-dir").Report(func(ctx context.Context, svc admin.API, args []string) (*cmdutil.Result, error) {
		q := jobs.Request{Job: args[0], By: cmdutil.Actor(), Confirm: *confirm}
		if *dryRun {
			return planRun(ctx, svc, q)
		}
		run, err := connect.FollowJob(ctx, e, svc, q)
		switch {
		case run.ID == 0: // the job never started
			return nil, err
		case err != nil:
			return cmdutil.Lines(run).FailWith(err), nil
		}
		return cmdutil.Advice(run, describe.Run(run)), nil
	})
}

// fileJobCommands has the command that starts each job that works on a file.
var fileJobCommands = map[string]string{
	admin.JobBackupFile: "agentmbx relay backup FILE",
	admin.JobDrillFile:  "agentmbx relay drill FILE",
	admin.JobVerify:     "agentmbx relay verify FILE",
}

// planRun is the dry run of "jobs run", which does not wait for a running job.
func planRun(ctx context.Context, svc admin.API, q jobs.Request) (*cmdutil.Result, error) {
	states, err := svc.Jobs(ctx)
	if err != nil {
		return nil, err
	}
	if j := (admin.Status{Jobs: states}).Job(q.Job); j != nil && j.Running != nil {
		return nil, fmt.Errorf("%w: %s, since %s", store.ErrRunning, q.Job, display.Time(j.Running.StartedAt))
	}
	return connect.DryRun(ctx, svc, admin.API.PlanJob, q)
}

func newAdminJobsRuns(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "runs [NAME]",
		Short: "List the runs of all jobs or of one job, newest first",
		Example: `  agentmbx relay admin jobs runs backup --limit 10
  agentmbx relay admin jobs runs --since 12h --json`,
		Args: cmdutil.NArgs(0, 1, ""),
	}
	cmdutil.Takes(cmd, jobName)
	var since time.Time
	cmdutil.BindSince(cmd, "runs", &since)
	return onRelay(e, cmd).List("before", func(ctx context.Context, svc admin.API, args []string) (cmdutil.Pager, error) {
		return cmdutil.List[jobs.Run]{
			One: "run", Many: "runs",
			Heading: "ID\tJOB\tSTARTED\tENDED\tOUTCOME\tASKED BY\tDETAIL",
			Cells: func(r jobs.Run) []string {
				return []string{fmt.Sprint(r.ID), r.Job, cmdutil.TimeOrDash(r.StartedAt), cmdutil.TimeOrDash(r.FinishedAt), cmp.Or(r.Outcome, "running"), r.AskedBy, e.Suggest(r.Detail)}
			},
			Page: func(p admin.Paging) (admin.Page[jobs.Run], error) {
				return cmdutil.PageByID(p, func(r jobs.Run) int64 { return r.ID }, func(before int64, limit int) ([]jobs.Run, bool, error) {
					runs, err := svc.Runs(ctx, admin.RunFilter{Job: cmp.Or(args...), Since: since, Before: before, Limit: limit + 1}) // an extra row reveals another page
					return runs[:min(len(runs), limit)], len(runs) > limit, err
				})
			},
		}, nil
	})
}
