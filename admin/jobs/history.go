package jobs

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
)

// This file loads the runs of earlier processes and records those that a crash interrupted.

// recordOrphanedRuns marks runs that a crash interrupted as crashed in the store. They
// already display as crashed, and each job's next run would mark them, but without
// notifying anyone.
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
		for _, row := range orphaned {
			if err := r.recordCrash(tx, row, wall); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil { // retry at the next poll
		r.mu.Lock()
		defer r.mu.Unlock()
		r.orphanedRuns = append(orphaned, r.orphanedRuns...)
		return fmt.Errorf("record job runs interrupted by a crash: %w", err)
	}
	for _, row := range orphaned {
		r.notifyEnded(new(crashedRun(row, wall)))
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

// crashedRun returns row as a run that ended in a crash.
func crashedRun(row store.Run, at time.Time) Run {
	return Run{ID: row.ID, Job: row.Job, AskedBy: row.AskedBy, StartedAt: row.StartedAt, FinishedAt: at, Outcome: store.OutcomeCrashed, Detail: crashedText}
}

// WasStopped reports whether a shutdown interrupted the run, which says nothing about the job.
func (r Run) WasStopped() bool { return wasStopped(r.Outcome, r.Detail) }

// stoppedDetail starts the detail of such a run. It is stored data, and the only sign in a row.
const stoppedDetail = "the relay stopped"

func wasStopped(outcome, detail string) bool {
	return outcome == store.OutcomeFailed && strings.HasPrefix(detail, stoppedDetail)
}

// readHistory returns a job's recent runs, newest first, and then its last success, which
// the failures since may have pushed out of that list.
func readHistory(rd store.Reader, job string, limit int) ([]store.Run, error) {
	rows, err := rd.Runs(job, 0, limit)
	if err != nil {
		return nil, err
	}
	ok, err := rd.LastRun(job, store.OutcomeOK)
	if errors.Is(err, store.ErrNotFound) {
		return rows, nil
	}
	return append(rows, ok), err
}

// loadHistory reads the runs of other processes: once, or in a shared store whenever those of
// a job in list have changed.
func (r *Runner) loadHistory(rd store.Reader, list []*job, mono time.Duration) error {
	if r.shared {
		_, err := r.refreshHistory(rd, list)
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
		if past[i], err = readHistory(rd, j.Name, keepRuns); err != nil {
			return err
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.historyLoaded { // a concurrent call loaded it first
		return nil
	}
	r.historyLoaded, r.storeCreated = true, in.CreatedAt
	for i, j := range r.jobs {
		r.orphanedRuns = append(r.orphanedRuns, j.applyHistory(past[i], r.holder, wall, mono)...)
	}
	return nil
}

// applyHistory updates the job's state from its stored runs, given newest first. It returns
// the runs that another process left unfinished.
func (j *job) applyHistory(rows []store.Run, holder string, wall time.Time, mono time.Duration) (orphaned []store.Run) {
	fails, last := 0, time.Time{}
	counting := len(j.successTimes) == 0 && j.failures == 0 // the job has not yet run in this process
	for _, row := range rows {
		ownUnfinished := row.Outcome == "" && row.Holder == holder
		if ownUnfinished || wasRefused(row) {
			continue
		}
		if row.Outcome == "" {
			orphaned = append(orphaned, row)
		}
		if advancesSchedule(row) {
			j.successTimes = append(j.successTimes, row.StartedAt)
		}
		if row.Outcome == store.OutcomeOK || wasStopped(row.Outcome, row.Detail) { // any delay had passed when it began
			counting = false
		}
		if !counting {
			continue
		}
		if fails++; fails == 1 {
			// A crashed run's FinishedAt is only when the crash was noticed, so use its start.
			last = row.FinishedAt
			if row.Outcome != store.OutcomeFailed {
				last = row.StartedAt
			}
		}
	}
	if fails > 0 && j.Due == nil { // a Due job's current work is not the work that failed
		// Treat a failure dated in the future as happening now, to bound the wait.
		j.failures, j.retryAt = fails, mono+j.retryDelay(fails)-max(0, wall.Sub(last))
	}
	return orphaned
}
