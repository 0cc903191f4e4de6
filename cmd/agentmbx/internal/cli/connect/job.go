package connect

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/admin/workflow"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/classify"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
)

// PollInterval is how often commands poll for progress.
const PollInterval = 100 * time.Millisecond

// QueueJob is like [FollowJob], but first waits for a run of the job that is in progress, on
// any replica. It then starts its own, because that run may have begun before a recent change.
func QueueJob(ctx context.Context, e cmdutil.Streams, svc admin.API, q jobs.Request) (jobs.Run, error) {
	for seen := time.Unix(0, 0); ; {
		run, err := FollowJob(ctx, e, svc, q)
		if run.ID != 0 || admin.Kind(err) != "REFUSED" {
			return run, err
		}
		// The admin API has one code for all refusals, so ask whether a run caused this one.
		st, statusErr := svc.Status(ctx)
		other := latestRun(st, q.Job)
		mayRun := !st.ReadOnly || st.MayBackUp
		if statusErr != nil || !mayRun || other == nil {
			return run, errors.Join(err, statusErr)
		}
		if other.Outcome != "" {
			if other.StartedAt.Equal(seen) { // it had ended before this refusal
				return run, err
			}
			seen = other.StartedAt
		}
		if other.Outcome == "" && other.ID > 0 {
			fmt.Fprintf(e.Err, "waiting for the running %s job, started by %s\n", cmdutil.Printable(other.Job), cmdutil.Printable(other.AskedBy))
		}
		// A run's ID changes when its start is recorded.
		if _, err := awaitRun(ctx, e, svc, *other, "waiting"); err != nil && admin.Kind(err) != "NOT_FOUND" {
			return run, classify.Admin(fmt.Errorf("%w: your %s job was not started", err, q.Job))
		}
	}
}

// latestRun returns the running or else the last run of a job, or nil. It also looks at the
// job named job+"-file", because the relay runs a redacted backup as "backup-file".
func latestRun(st admin.Status, job string) (last *jobs.Run) {
	for _, j := range st.Jobs {
		switch {
		case j.Name != job && j.Name != job+"-file":
		case j.Running != nil:
			return j.Running
		case j.Last == nil:
		case last == nil || j.Last.ID > last.ID:
			last = j.Last
		}
	}
	return last
}

// awaitRun shows the progress of a run until it ends.
func awaitRun(ctx context.Context, e cmdutil.Streams, svc admin.API, run jobs.Run, title string) (jobs.Run, error) {
	show, finish := cmdutil.ProgressBar(e, title)
	defer finish()
	for run.Outcome == "" {
		if p := run.Progress; p != nil {
			show(p.Stage, p.Done, p.Total)
		}
		time.Sleep(PollInterval)
		var next jobs.Run
		find := func() error {
			return AskRunner(ctx, svc, run, func() (err error) { next, err = svc.Run(ctx, run.ID); return err })
		}
		err := find()
		for failures := 1; err != nil && AwaitRetry(ctx, svc, err, failures); failures++ {
			err = find()
		}
		if ctx.Err() != nil {
			err = errors.New("interrupted")
		}
		if err != nil && next.Outcome == "" {
			return run, err
		}
		run = next
	}
	return run, nil
}

// DryRun returns the result of one of the admin API's Plan calls.
func DryRun[Q any](ctx context.Context, svc admin.API, plan func(admin.API, context.Context, Q) (admin.Plan, error), q Q) (*cmdutil.Result, error) {
	p, err := plan(svc, ctx, q)
	return cmdutil.Lines(p, "would "+p.Effect), err
}

// FollowJob starts a job and shows its progress until it finishes. A failed run is returned
// as an error with the matching exit code. If ctx ends, a job in a running relay continues,
// but one in this process is cancelled.
func FollowJob(ctx context.Context, e cmdutil.Streams, svc admin.API, q jobs.Request) (jobs.Run, error) {
	q.By = cmdutil.Actor()
	if err := attachIdentity(ctx, svc, &q); err != nil {
		return jobs.Run{}, err
	}
	run, err := svc.StartJob(ctx, q)
	if err != nil {
		return run, classify.Admin(err)
	}
	switch run, err = awaitRun(ctx, e, svc, run, strings.TrimSuffix(q.Job, "-file")); {
	case err == nil && run.WasStopped():
		return run, classify.Admin(fmt.Errorf("%w, so the %s job did not finish: repeat the command when the relay runs again", workflow.RunError(run), q.Job))
	case err == nil:
	case ctx.Err() == nil:
		return run, classify.Admin(fmt.Errorf("%w: the %s job was started and may have finished; before you retry, check agentmbx relay admin jobs", err, q.Job))
	case Running(svc):
		return run, fmt.Errorf("interrupted: the %s job is still running in the relay; see: agentmbx relay admin jobs", q.Job)
	default:
		return run, fmt.Errorf("interrupted: the %s job was cancelled and leaves nothing behind", q.Job)
	}
	return run, classify.Admin(workflow.RunError(run))
}
