package jobs

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
)

// Postpone delays the run that [MarkDue] has requested for a job, and returns how much of the
// delay is left. Meanwhile this runner's scheduler starts neither that job nor the others.
// [Runner.Start] is not affected. It does nothing if no request is pending.
//
// The end of the delay is stored with the request, so a call after a restart, or in another
// process, waits only for the remainder.
func (r *Runner) Postpone(ctx context.Context, delay time.Duration, job string, others ...string) (left time.Duration, err error) {
	wall, mono := r.clocks.readBoth()
	end, err := store.Update(ctx, r.o.Store, func(tx store.Tx) (time.Time, error) {
		return postponeRequest(tx, job, wall.Add(delay))
	})
	if err != nil {
		return 0, fmt.Errorf("postpone job %s: %w", job, err)
	}
	if !end.After(wall) {
		return 0, nil
	}
	left = end.Sub(wall)
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, j := range r.jobs {
		if j.Name == job || slices.Contains(others, j.Name) {
			j.postponedTo = mono + left
		}
	}
	return left, nil
}

func (j *job) isPostponed(mono time.Duration) bool { return j.postponedTo != 0 && mono < j.postponedTo }

// postponeRequest stores end with the job's request, unless that has an earlier one. It returns
// the stored time, or zero if there is no request.
func postponeRequest(tx store.Tx, job string, end time.Time) (time.Time, error) {
	request, err := readRequest(tx, job)
	if err != nil || request.ID == "" {
		return time.Time{}, err
	}
	if !request.PostponedTo.IsZero() && request.PostponedTo.Before(end) {
		return request.PostponedTo, nil
	}
	request.PostponedTo = end
	return end, writeRequest(tx, job, request)
}
