package connect

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
)

// PollInterval is how often commands poll for progress.
const PollInterval = 100 * time.Millisecond

// FollowJob starts a job and shows its progress until it finishes. A failed run is returned
// as an error with the matching exit code. If ctx ends, a job in a running relay continues,
// but one in this process is cancelled.
func FollowJob(ctx context.Context, e cmdutil.Streams, svc admin.Service, q jobs.Request) (jobs.Run, error) {
	q.By = cmdutil.Actor()
	if err := attachIdentity(ctx, svc, &q); err != nil {
		return jobs.Run{}, err
	}
	run, err := svc.StartJob(ctx, q)
	if err != nil {
		return run, cmdutil.AdminError(err)
	}
	show, finish := cmdutil.ProgressBar(e, strings.TrimSuffix(q.Job, "-file"))
	defer finish()
	tick := time.NewTicker(PollInterval)
	defer tick.Stop()
	for run.Outcome == "" {
		if p := run.Progress; p != nil {
			show(p.Stage, p.Done, p.Total)
		}
		select {
		case <-ctx.Done():
			if Running(svc) {
				return run, fmt.Errorf("interrupted: the %s job is still running in the relay; see: agentmbx relay admin jobs", q.Job)
			}
			return run, fmt.Errorf("interrupted: the %s job was cancelled and leaves nothing behind", q.Job)
		case <-tick.C:
		}
		if run, err = svc.Run(ctx, run.ID); err != nil {
			return run, cmdutil.AdminError(err)
		}
	}
	finish()
	if run.Outcome != "ok" {
		return run, cmdutil.AdminError(runError{admin.OfKind(run.Code, run.Detail), run.Err})
	}
	return run, nil
}

// runError is the error of a failed run. It has the text and kind that the run records,
// and also matches the job's own error if the job ran in this process.
type runError struct{ recorded, cause error }

func (e runError) Error() string { return e.recorded.Error() }
func (e runError) Unwrap() error { return errors.Join(e.recorded, e.cause) }
