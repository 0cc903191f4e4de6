package jobs

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
)

// What ran before this process, and what a crash left of it.

// recordOrphanedRuns records the end of the runs that a crash left. They read as crashed all
// the same, and the next run of each job would do it, but tell nobody.
func (r *Runner) recordOrphanedRuns(ctx context.Context) error {
	r.mu.Lock()
	orphaned := r.orphanedRuns
	r.orphanedRuns = nil
	r.mu.Unlock()
	if len(orphaned) == 0 {
		return nil
	}
	wall, _ := r.clocks.readBoth()
	err := r.o.Store.Update(ctx, func(tx store.Tx) error {
		for _, l := range orphaned {
			if err := r.recordCrash(tx, l, wall); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil { // the next look does it
		r.mu.Lock()
		defer r.mu.Unlock()
		r.orphanedRuns = append(orphaned, r.orphanedRuns...)
		return fmt.Errorf("record job runs interrupted by a crash: %w", err)
	}
	for _, l := range orphaned {
		r.notifyEnded(new(crashedRun(l, wall)))
	}
	return nil
}

// recordCrash ends the row of a run whose process is gone.
func (r *Runner) recordCrash(tx store.Tx, row store.Run, at time.Time) error {
	row.FinishedAt, row.Outcome, row.Detail = at, store.OutcomeCrashed, crashedText
	if err := tx.FinishRun(row, r.findJob(row.Job).rowsToKeep()); err != nil && !errors.Is(err, store.ErrNotFound) {
		return err
	}
	if r.o.Recorded == nil {
		return nil
	}
	return r.o.Recorded(tx, crashedRun(row, at), ErrCrashed)
}

// notifyEnded passes a run to Options.Ended, unless either is nil.
func (r *Runner) notifyEnded(run *Run) {
	if run != nil && r.o.Ended != nil {
		r.o.Ended(*run)
	}
}

// crashedRun is a run that a crash left, as it ended.
func crashedRun(l store.Run, at time.Time) Run {
	return Run{ID: l.ID, Job: l.Job, AskedBy: l.AskedBy, StartedAt: l.StartedAt, FinishedAt: at, Outcome: store.OutcomeCrashed, Detail: crashedText}
}

// readHistory returns a job's recent runs, newest first, and then its last success, which
// the failures since may have pushed out of that list.
func readHistory(rd store.Reader, job string) ([]store.Run, error) {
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

// loadHistory reads the runs of other processes: once, or at each change in a shared store.
func (r *Runner) loadHistory(rd store.Reader, mono time.Duration) error {
	if r.shared {
		_, err := r.refreshHistory(rd)
		return err
	}
	wall, _ := r.clocks.readBoth()
	r.mu.Lock()
	known := r.historyLoaded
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
		if past[i], err = readHistory(rd, j.Name); err != nil {
			return err
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.historyLoaded { // two looked at once
		return nil
	}
	r.historyLoaded, r.storeCreated = true, in.CreatedAt
	for i, j := range r.jobs {
		r.orphanedRuns = append(r.orphanedRuns, j.applyHistory(past[i], r.holder, wall, mono)...)
	}
	return nil
}

// applyHistory takes rows, the newest first, into what is known of a job.
func (j *job) applyHistory(rows []store.Run, holder string, wall time.Time, mono time.Duration) (orphaned []store.Run) {
	fails, last := 0, time.Time{}
	counting := len(j.successTimes) == 0 && j.failures == 0 // nothing ran here yet
	for _, row := range rows {
		if row.Outcome == "" && row.Holder == holder {
			continue
		}
		if row.Outcome == "" {
			orphaned = append(orphaned, row)
		}
		if row.Outcome == store.OutcomeOK {
			j.successTimes, counting = append(j.successTimes, row.StartedAt), false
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
		j.failures, j.retryAt = fails, mono+j.retryDelay(fails)-max(0, wall.Sub(last))
	}
	return orphaned
}
