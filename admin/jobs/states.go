package jobs

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// findLocalRun returns the run of this process with the given stored or temporary ID. The
// caller must hold r.mu.
func (r *Runner) findLocalRun(id int64) *localRun {
	for _, l := range r.localRuns {
		if l.run.ID == id || l.localID == id {
			return l
		}
	}
	return nil
}

// Find returns the current state of a run, or ErrNoRun.
func (r *Runner) Find(ctx context.Context, id int64) (Run, error) {
	r.mu.Lock()
	l := r.findLocalRun(id)
	r.mu.Unlock()
	if l != nil {
		return r.snapshotRun(l), nil
	}
	run, err := store.View(ctx, r.o.Store, func(rd store.Reader) (Run, error) { return r.findRun(rd, id) })
	if errors.Is(err, store.ErrNotFound) {
		return Run{}, fmt.Errorf("%w: %d", ErrNoRun, id)
	}
	return run, err
}

// Runs lists runs with an ID below before, newest first. A before of 0 starts at the newest
// run, and a job of "" selects all jobs.
func (r *Runner) Runs(ctx context.Context, job string, before int64, limit int) ([]Run, error) {
	var runs []Run
	err := r.o.Store.View(ctx, func(rd store.Reader) error {
		rows, err := rd.Runs(job, before, max(0, limit))
		runs = make([]Run, len(rows))
		for i, row := range rows {
			runs[i] = r.runView(row)
			if row.Outcome == "" && err == nil {
				runs[i], err = r.withClaim(rd, row)
			}
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	if job != "" && len(runs) == 0 && r.findJob(job) == nil {
		return nil, fmt.Errorf("%w: %.80q", ErrNoJob, job)
	}
	return runs, nil
}

// runView returns a row with what this process knows about the run. Another process's
// unfinished run is shown as crashed; withClaim corrects that for a shared store.
func (r *Runner) runView(row store.Run) Run {
	r.mu.Lock()
	defer r.mu.Unlock()
	if l := r.findLocalRun(row.ID); l != nil && row.Holder == r.holder && row.Outcome != store.OutcomeCrashed {
		return l.publicView()
	}
	run := Run{ID: row.ID, Job: row.Job, AskedBy: row.AskedBy, StartedAt: row.StartedAt,
		FinishedAt: row.FinishedAt, Outcome: row.Outcome, Detail: row.Detail}
	if run.Outcome == "" && row.Holder != r.holder {
		run.Outcome, run.Detail = store.OutcomeCrashed, crashedText
	}
	return run
}

// stateRows holds the stored data that States reads for one job.
type stateRows struct {
	last, ok store.Run
	running  *Run // in another process
	request  runRequest
}

// States returns the state of each job, in the order of Options.Jobs. It reads only a few
// rows per job, however long the history is.
func (r *Runner) States(ctx context.Context) ([]State, error) { return r.StatesOf(ctx) }

// StatesOf is States for those of the named jobs that exist, or for all if none is named.
func (r *Runner) StatesOf(ctx context.Context, names ...string) ([]State, error) {
	list := slices.DeleteFunc(slices.Clone(r.jobs), func(j *job) bool { return len(names) > 0 && !slices.Contains(names, j.Name) })
	wall, mono := r.clocks.readBoth()
	found := make([]stateRows, len(list))
	err := r.o.Store.View(store.WithRecurring(ctx, fmt.Sprint("states of ", len(list))), func(rd store.Reader) error {
		if err := r.loadHistory(rd, list, mono); err != nil {
			return err
		}
		for i, j := range list {
			var err error
			if found[i], err = r.readRows(rd, j.Name); err != nil {
				return err
			}
		}
		return r.omitRestoredRuns(rd, list, found, wall)
	})
	if err != nil {
		return nil, err
	}
	states := make([]State, len(list))
	for i, j := range list {
		states[i] = r.jobState(j, found[i], wall, mono)
	}
	return states, nil
}

func (r *Runner) readRows(rd store.Reader, job string) (found stateRows, err error) {
	for _, outcome := range []string{store.OutcomeOK, store.OutcomeFailed, store.OutcomeCrashed} {
		row, err := lastUnrefused(rd, job, outcome, found.ok.ID)
		if errors.Is(err, store.ErrNotFound) {
			continue
		}
		if err != nil {
			return found, err
		}
		if outcome == store.OutcomeOK {
			found.ok = row
		}
		if row.ID > found.last.ID {
			found.last = row
		}
	}
	// Another process's unfinished run counts as crashed unless it has a live claim.
	if orphaned, err := rd.LastRun(job, ""); err == nil && orphaned.Holder != r.holder {
		run, err := r.withClaim(rd, orphaned)
		if err != nil {
			return found, err
		}
		if run.Outcome == "" {
			found.running = &run
		} else {
			found.last = orphaned
		}
	} else if err != nil && !errors.Is(err, store.ErrNotFound) {
		return found, err
	}
	found.request, err = readRequest(rd, job)
	return found, err
}

// omitRestoredRuns removes from found the runs of interval jobs that precede the last restore. They
// describe another store, and often another machine, so such a job has no result until its next run.
// In a shared store, the leader repeats an overdue run at once.
func (r *Runner) omitRestoredRuns(rd store.Reader, list []*job, found []stateRows, wall time.Time) error {
	if r.shared {
		return nil
	}
	lastRestore := sync.OnceValues(func() (time.Time, error) { return readLastRestore(rd) })
	for i, j := range list {
		for _, row := range []*store.Run{&found[i].last, &found[i].ok} {
			if j.Every == 0 || row.ID == 0 || row.Holder == r.holder {
				continue
			}
			restored, err := lastRestore()
			if err != nil {
				return err
			}
			if row.StartedAt.Before(restored) && !restored.After(wall) {
				*row = store.Run{}
			}
		}
	}
	return nil
}

// readLastRestore returns when the store last went back in time, or the zero time. The operator
// rotates the epoch after restoring a snapshot.
func readLastRestore(rd store.Reader) (at time.Time, err error) {
	for _, op := range []string{"restore", "rotate-epoch"} {
		entries, err := rd.Log(op, 0, 1)
		if err != nil {
			return at, err
		}
		if len(entries) > 0 && entries[0].At.After(at) {
			at = entries[0].At
		}
	}
	return at, nil
}

// finishedRunView is like runView for the row of a run that has ended, and returns nil for a
// zero row. The result always has an outcome, although a run of this process appears to be
// running for a moment after its end is committed.
func (r *Runner) finishedRunView(row store.Run) *Run {
	if row.ID == 0 {
		return nil
	}
	run := r.runView(row)
	if run.Outcome == "" {
		run.FinishedAt, run.Outcome, run.Detail = row.FinishedAt, row.Outcome, row.Detail
	}
	return &run
}

func (r *Runner) jobState(j *job, found stateRows, wall time.Time, mono time.Duration) State {
	s := State{Name: j.Name, Wanted: found.request.Why}
	if j.Every > 0 {
		s.Schedule = "every " + display.Duration(j.Every)
	}
	if j.Due != nil {
		s.Schedule = AsNeeded
	}
	s.Last, s.LastOK = r.finishedRunView(found.last), r.finishedRunView(found.ok)
	r.mu.Lock()
	defer r.mu.Unlock()
	if j.cron != nil {
		s.Schedule = j.Cron
	}
	if r.shared && j.EachReplica && r.scheduling {
		s.Last, s.LastOK = j.last, j.lastOK
	}
	s.Running = found.running
	if j.running != nil {
		run := j.running.publicView()
		s.Running = &run
	}
	s.Next = r.nextRunTime(j, found.request, wall, mono)
	return s
}

// nextRunTime estimates when the scheduler will next start j. It returns the zero time if
// nothing would start it. The caller must hold r.mu.
func (r *Runner) nextRunTime(j *job, request runRequest, wall time.Time, mono time.Duration) time.Time {
	retry := wall
	if j.failures > 0 && j.retryAt > mono {
		retry = wall.Add(j.retryAt - mono)
	}
	var at []time.Time
	if j.cron != nil {
		if due := dueAt(j.cron, wall, j.successTimes, r.storeCreated); !due.IsZero() && due.Before(retry) && j.failures > 0 {
			at = append(at, retry)
		} else if !due.IsZero() {
			at = append(at, due)
		}
	}
	if j.Every > 0 && r.scheduling {
		at = append(at, wall.Add(j.nextAt-mono))
	}
	if request.ID != "" && j.hasTried(request) {
		at = append(at, retry)
	} else if request.ID != "" || j.atStart {
		at = append(at, wall)
	}
	if len(at) == 0 {
		return time.Time{}
	}
	next := slices.MinFunc(at, time.Time.Compare)
	if end := wall.Add(j.postponedTo - mono); j.isPostponed(mono) && next.Before(end) {
		next = end
	}
	return next.Truncate(time.Millisecond)
}
