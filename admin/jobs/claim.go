package jobs

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
)

// In a shared store, each run's row has a claim: an entry that its process renews. The
// claim shows other processes that the run is alive, and holds its progress and result.

const (
	entryClaim = "job-run"
	keepClaims = 24 * time.Hour // how long other processes can read a run's result
)

// errClaimLost ends a run that another process has recorded as crashed.
var errClaimLost = fmt.Errorf("%w: this process was unresponsive, and another has taken over the job", ErrStopped)

type claim struct {
	run         Run
	found, live bool
}

func claimKey(id int64) string { return strconv.FormatInt(id, 10) }

func readClaim(rd store.Reader, id int64) (c claim, err error) {
	e, err := rd.Entry(entryClaim, claimKey(id))
	if errors.Is(err, store.ErrNotFound) {
		return c, nil
	} else if err != nil {
		return c, err
	}
	now, err := rd.Now()
	if err != nil {
		return c, err
	}
	_ = json.Unmarshal(e.Value, &c.run) // the row has everything but progress and result
	c.found, c.live = true, Unexpired(e.Expires, now)
	return c, nil
}

// readUnfinished returns a job's unfinished row, or nil, and the claim on it.
func readUnfinished(rd store.Reader, job string) (_ *store.Run, c claim, err error) {
	row, err := rd.LastRun(job, "")
	if errors.Is(err, store.ErrNotFound) {
		return nil, c, nil
	}
	if err == nil {
		c, err = readClaim(rd, row.ID)
	}
	return &row, c, err
}

// Unexpired reports whether a lease is valid at now. One that expires later than
// MaxLeaseTime allows is not: the database's clock was set back.
func Unexpired(expires, now time.Time) bool {
	return now.Before(expires) && expires.Sub(now) <= 2*MaxLeaseTime
}

func (r *Runner) putClaim(tx store.Tx, run Run) error {
	now, err := tx.Now()
	if err != nil {
		return err
	}
	value, err := json.Marshal(run)
	if err != nil {
		return err
	}
	return tx.PutEntry(store.Entry{Kind: entryClaim, Key: claimKey(run.ID), Value: value, Expires: now.Add(r.o.LeaseTime)})
}

// endClaim publishes the result of a run, unless no caller can be waiting for it.
func (r *Runner) endClaim(tx store.Tx, j *job, run Run) error {
	if j.isFrequent() && run.AskedBy == BySchedule {
		tx.MarkRoutine() // the leader polls after its own runs anyway
		return tx.RemoveEntry(entryClaim, claimKey(run.ID))
	}
	now, err := tx.Now()
	if err != nil {
		return err
	}
	if _, err := tx.PruneEntries(entryClaim, now.Add(-keepClaims), 100); err != nil {
		return err
	}
	return r.putClaim(tx, run)
}

// ownRow returns the unfinished row of a run of this process, or errClaimLost. It does not
// rely on the ID, which is unknown after a lost response and may repeat after a failover.
func (r *Runner) ownRow(rd store.Reader, run Run) (store.Run, error) {
	row, err := rd.LastRun(run.Job, "")
	switch {
	case errors.Is(err, store.ErrNotFound):
		return row, errClaimLost
	case err != nil:
		return row, err
	case row.Holder != r.holder, !row.StartedAt.Equal(run.StartedAt):
		return row, errClaimLost
	}
	return row, nil
}

// renewClaim extends the claim of a run. It cancels the run if the claim is lost.
func (r *Runner) renewClaim(ctx context.Context, l *localRun) error {
	ctx, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()
	run := r.snapshotRun(l)
	err := r.o.Store.Update(ctx, func(tx store.Tx) error {
		if _, err := r.ownRow(tx, run); err != nil {
			return err
		}
		return r.putClaim(tx, run)
	})
	if errors.Is(err, errClaimLost) {
		l.cancel(err)
	}
	return err
}

// holdClaim renews a run's claim and publishes its progress until stop is called.
func (r *Runner) holdClaim(l *localRun) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background()) // a cancelled run still needs its claim
	done := make(chan struct{})
	go func() {
		defer close(done)
		tick := time.NewTicker(r.o.LeaseTime / 20)
		defer tick.Stop()
		var published *Progress
		for renewed := time.Now(); ; {
			select {
			case <-ctx.Done():
				return
			case <-tick.C:
			}
			progress := r.snapshotRun(l).Progress
			if progress == published && time.Since(renewed) < r.o.LeaseTime/4 {
				continue
			}
			began := time.Now()
			if r.renewClaim(ctx, l) == nil { // the next tick retries
				published, renewed = progress, began
			}
		}
	}()
	return func() { cancel(); <-done }
}

// finishShared records the end of a run if its row is still unfinished. The row is the
// fence, so a leader can record a run after its term.
func (r *Runner) finishShared(tx store.Tx, l *localRun, run Run, why error) (id int64, err error) {
	row, err := r.ownRow(tx, run)
	if errors.Is(err, errClaimLost) {
		return run.ID, nil
	} else if err != nil {
		return 0, err
	}
	run.ID, row.FinishedAt, row.Outcome, row.Detail = row.ID, run.FinishedAt, run.Outcome, r.storedRow(l).Detail
	if _, _, err := writeEnd(tx, row, l.requestID, l.job.rowsToKeep()); err != nil {
		return 0, err
	}
	if err := r.endClaim(tx, l.job, run); err != nil || r.o.Recorded == nil {
		return run.ID, err
	}
	return run.ID, r.o.Recorded(tx, run, why)
}

// withClaim returns a row of another process with the progress or result in its claim.
// An expired claim means a crash only if no scheduler runs here: otherwise the leader
// decides, since the database may just have been down.
func (r *Runner) withClaim(rd store.Reader, row store.Run) (Run, error) {
	run := r.runView(row)
	if !r.shared || row.Holder == r.holder || row.Outcome == store.OutcomeCrashed {
		return run, nil
	}
	c, err := readClaim(rd, row.ID)
	if err != nil || !c.found {
		return run, err
	}
	r.mu.Lock()
	scheduling := r.scheduling
	r.mu.Unlock()
	mayBeAlive := c.live || scheduling
	if row.Outcome == "" && mayBeAlive {
		run.Outcome, run.Detail = "", ""
	}
	run.Progress, run.Result, run.Code = c.run.Progress, c.run.Result, c.run.Code
	return run, nil
}

// findRun returns a run that is not in this process's memory, or store.ErrNotFound.
func (r *Runner) findRun(rd store.Reader, id int64) (Run, error) {
	row, err := rd.Run(id)
	if err == nil {
		return r.withClaim(rd, row)
	}
	if r.shared && errors.Is(err, store.ErrNotFound) { // a frequent job keeps only its last row
		if c, err := readClaim(rd, id); err != nil || c.run.Outcome != "" {
			return c.run, err
		}
	}
	return Run{}, err
}
