package jobs

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/fault"
)

// This file writes runs to the store and retries the writes that fail.

const (
	crashedText   = "the process exited before the job finished"
	recordTimeout = 10 * time.Second
)

// recordStart stores the row for a starting run. The unfinished row acts as the run's lease.
func (r *Runner) recordStart(ctx context.Context, l *localRun) error {
	var id int64
	var requestID string
	var replaced *Run
	row := r.storedRow(l)
	err := r.o.Store.Update(ctx, func(tx store.Tx) (err error) {
		id, requestID = 0, ""
		// reserveRun guarantees that this process has no other run of the job. An unfinished
		// row with our holder therefore means that writing its end failed, or that its start
		// committed despite an error.
		orphaned, err := tx.LastRun(l.job.Name, "")
		if err == nil && orphaned.Holder == r.holder {
			orphaned.FinishedAt, orphaned.Outcome, orphaned.Detail = row.StartedAt, store.OutcomeFailed, "the result of this run was not recorded"
			err = tx.FinishRun(orphaned, l.job.rowsToKeep())
		}
		if err != nil && !errors.Is(err, store.ErrNotFound) {
			return err
		}
		if r.shared {
			if replaced, err = r.admitRun(tx, l); err != nil {
				return err
			}
		}
		if l.lead != nil { // only the leader watches runs
			tx.MarkRoutine()
		}
		if id, err = tx.StartRun(row); err != nil {
			return err
		}
		run := Run{ID: id, Job: row.Job, AskedBy: row.AskedBy, StartedAt: row.StartedAt}
		if r.shared {
			if err := r.putClaim(tx, run); err != nil {
				return err
			}
		}
		if requestID, err = markRequestTried(tx, l.job.Name); err != nil || r.o.Asked == nil || row.AskedBy == BySchedule {
			return err
		}
		return r.o.Asked(tx, run, Request{Job: row.Job, By: row.AskedBy, Args: l.task.Args, Confirm: l.task.Confirm})
	})
	if err != nil {
		return err
	}
	r.notifyEnded(replaced)
	l.task.ID, l.requestID = id, requestID
	r.updateRun(l, func() { l.run.ID = id })
	return nil
}

// storedRow converts l to a store row.
func (r *Runner) storedRow(l *localRun) store.Run {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := store.Run{Job: l.run.Job, AskedBy: l.run.AskedBy, Holder: r.holder, StartedAt: l.run.StartedAt,
		FinishedAt: l.run.FinishedAt, Outcome: l.run.Outcome, Detail: l.storedDetail()}
	if l.run.ID > 0 {
		s.ID = l.run.ID
	}
	return s
}

// recordEnd stores the end of a run, even during shutdown.
func (r *Runner) recordEnd(l *localRun) error {
	if l.unstored {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(r.base), recordTimeout)
	defer cancel()
	row := r.storedRow(l)
	r.mu.Lock()
	run, why := l.run, l.err
	r.mu.Unlock()
	var id int64
	err := r.o.Store.Update(ctx, func(tx store.Tx) (err error) {
		if r.shared {
			id, err = r.finishShared(tx, l, run, why)
			return err
		}
		var first bool
		if id, first, err = writeEnd(tx, row, l.requestID, l.job.rowsToKeep()); err != nil || !first || r.o.Recorded == nil {
			return err
		}
		run.ID = id
		return r.o.Recorded(tx, run, why)
	})
	fault.Task(r.log, "record the end of the job "+l.job.Name, err)
	if err == nil {
		r.updateRun(l, func() { l.run.ID = id })
	}
	return err
}

// writeEnd writes the end of a run to its row, creating the row if necessary. It is safe to
// repeat after a commit with an unknown outcome. first reports whether this call was the
// one that stored the end.
func writeEnd(tx store.Tx, row store.Run, requestID string, keep int) (id int64, first bool, err error) {
	if row.ID == 0 {
		for _, outcome := range []string{row.Outcome, ""} {
			was, err := tx.LastRun(row.Job, outcome)
			if err == nil && was.Holder == row.Holder && was.StartedAt.Equal(row.StartedAt) {
				row.ID = was.ID // an earlier write committed despite its error
			} else if err != nil && !errors.Is(err, store.ErrNotFound) {
				return 0, false, err
			}
		}
	}
	if row.ID == 0 {
		begun := row
		begun.FinishedAt, begun.Outcome, begun.Detail = time.Time{}, "", ""
		if row.ID, err = tx.StartRun(begun); err != nil {
			return 0, false, err
		}
	}
	err = tx.FinishRun(row, keep)
	if err != nil && !errors.Is(err, store.ErrNotFound) {
		return 0, false, err
	}
	return row.ID, err == nil, completeRequest(tx, row.Job, requestID, row.Outcome == store.OutcomeOK)
}

// retryUnrecorded retries recordEnd for the runs whose end could not be stored.
func (r *Runner) retryUnrecorded(ctx context.Context) {
	r.mu.Lock()
	unrecorded := slices.Clone(r.unrecorded)
	r.mu.Unlock()
	for _, l := range unrecorded {
		if ctx.Err() != nil || r.recordEnd(l) != nil {
			return // recordEnd has reported the failure
		}
		r.mu.Lock()
		r.unrecorded = slices.DeleteFunc(r.unrecorded, func(o *localRun) bool { return o == l })
		r.mu.Unlock()
	}
}
