package jobs

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
)

// What ran before this process, and what a crash left of it.

// bury records the end of the runs that a crash left. They read as crashed all
// the same, and the next run of each job would do it, but tell nobody.
func (r *Runner) bury(ctx context.Context) error {
	r.mu.Lock()
	left := r.left
	r.left = nil
	r.mu.Unlock()
	if len(left) == 0 {
		return nil
	}
	wall, _ := r.clocks.read()
	err := r.o.Store.Update(ctx, func(tx store.Tx) error {
		for _, l := range left {
			if err := r.recordCrash(tx, l, wall); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil { // the next look does it
		r.mu.Lock()
		defer r.mu.Unlock()
		r.left = append(left, r.left...)
		return fmt.Errorf("record job runs interrupted by a crash: %w", err)
	}
	for _, l := range left {
		r.notifyEnded(new(crashed(l, wall)))
	}
	return nil
}

// recordCrash ends the row of a run whose process is gone.
func (r *Runner) recordCrash(tx store.Tx, row store.Run, at time.Time) error {
	row.FinishedAt, row.Outcome, row.Detail = at, store.OutcomeCrashed, crashedText
	if err := tx.FinishRun(row, r.job(row.Job).keep()); err != nil && !errors.Is(err, store.ErrNotFound) {
		return err
	}
	if r.o.Recorded == nil {
		return nil
	}
	return r.o.Recorded(tx, crashed(row, at), ErrCrashed)
}

// notifyEnded passes a run to Options.Ended, unless either is nil.
func (r *Runner) notifyEnded(run *Run) {
	if run != nil && r.o.Ended != nil {
		r.o.Ended(*run)
	}
}

// crashed is a run that a crash left, as it ended.
func crashed(l store.Run, at time.Time) Run {
	return Run{ID: l.ID, Job: l.Job, AskedBy: l.AskedBy, StartedAt: l.StartedAt, FinishedAt: at, Outcome: store.OutcomeCrashed, Detail: crashedText}
}

// readPast returns a job's recent runs, newest first, and then its last success, which
// the failures since may have pushed out of that list.
func readPast(rd store.Reader, job string) ([]store.Run, error) {
	rows, err := rd.Runs(job, 0, keepRuns)
	if err != nil {
		return nil, err
	}
	ok, err := rd.LastRun(job, store.OutcomeOK)
	if errors.Is(err, store.ErrNotFound) {
		return rows, nil
	}
	return append(rows, ok), err
}

// learn reads the runs of other processes: once, or at each change in a shared store.
func (r *Runner) learn(rd store.Reader, mono time.Duration) error {
	if r.shared {
		_, err := r.refresh(rd)
		return err
	}
	wall, _ := r.clocks.read()
	r.mu.Lock()
	known := r.known
	r.mu.Unlock()
	if known {
		return nil
	}
	in, err := rd.Info()
	if err != nil {
		return err
	}
	past := make([][]store.Run, len(r.jobs))
	for i, j := range r.jobs {
		if past[i], err = readPast(rd, j.Name); err != nil {
			return err
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.known { // two looked at once
		return nil
	}
	r.known, r.born = true, in.CreatedAt
	for i, j := range r.jobs {
		r.left = append(r.left, j.learn(past[i], r.holder, wall, mono)...)
	}
	return nil
}

// learn takes rows, the newest first, into what is known of a job.
func (j *job) learn(rows []store.Run, holder string, wall time.Time, mono time.Duration) (left []store.Run) {
	fails, last := 0, time.Time{}
	counting := len(j.oks) == 0 && j.fails == 0 // nothing ran here yet
	for _, row := range rows {
		if row.Outcome == "" && row.Holder == holder {
			continue
		}
		if row.Outcome == "" {
			left = append(left, row)
		}
		if row.Outcome == store.OutcomeOK {
			j.oks, counting = append(j.oks, row.StartedAt), false
		}
		if !counting {
			continue
		}
		if fails++; fails == 1 {
			// When a crash was noticed says nothing of when it was.
			last = row.FinishedAt
			if row.Outcome != store.OutcomeFailed {
				last = row.StartedAt
			}
		}
	}
	if fails > 0 && j.Due == nil { // the work that is there now is not what failed then
		// A failure dated in the future counts as one of now: the wait is bounded.
		j.fails, j.retry = fails, mono+j.patience(fails)-max(0, wall.Sub(last))
	}
	return left
}
