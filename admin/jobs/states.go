package jobs

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/admin/internal/storeio"
	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/relay/store"
)

// Wait waits for a run of this process and calls each, which may be nil, as it
// moves on. ErrNoRun.
func (r *Runner) Wait(ctx context.Context, id int64, each func(Run)) (Run, error) {
	for {
		r.mu.Lock()
		l := r.findLocalRun(id)
		if l == nil {
			r.mu.Unlock()
			return Run{}, fmt.Errorf("%w in this process: %d", ErrNoRun, id)
		}
		run, done := l.publicView(), l.done
		if l.changed == nil && !done {
			l.changed = make(chan struct{})
		}
		changed := l.changed
		r.mu.Unlock()
		if each != nil {
			each(run)
		}
		if done {
			return run, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return run, ctx.Err()
		}
	}
}

// findLocalRun finds a run of this process by the id it has or had. The caller has r.mu.
func (r *Runner) findLocalRun(id int64) *localRun {
	for _, l := range r.localRuns {
		if l.run.ID == id || l.localID == id {
			return l
		}
	}
	return nil
}

// Find answers a run as it stands. ErrNoRun.
func (r *Runner) Find(ctx context.Context, id int64) (Run, error) {
	r.mu.Lock()
	l := r.findLocalRun(id)
	r.mu.Unlock()
	if l != nil {
		return r.snapshotRun(l), nil
	}
	run, err := storeio.Read(ctx, r.o.Store, func(rd store.Reader) (Run, error) { return r.findRun(rd, id) })
	if errors.Is(err, store.ErrNotFound) {
		return Run{}, fmt.Errorf("%w: %d", ErrNoRun, id)
	}
	return run, err
}

// Runs lists runs, newest first and before an id (0: from the newest); job ""
// means all.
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

// stateRows is what States reads of a job.
type stateRows struct {
	last, ok store.Run
	running  *Run // in another process
	request  runRequest
}

// States lists the jobs in the order of Options.Jobs. It reads a few rows of
// each, however many there are.
func (r *Runner) States(ctx context.Context) ([]State, error) {
	wall, mono := r.clocks.readBoth()
	found := make([]stateRows, len(r.jobs))
	err := r.o.Store.View(ctx, func(rd store.Reader) error {
		if err := r.loadHistory(rd, mono); err != nil {
			return err
		}
		for i, j := range r.jobs {
			var err error
			if found[i], err = r.readRows(rd, j.Name); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	states := make([]State, len(r.jobs))
	for i, j := range r.jobs {
		states[i] = r.jobState(j, found[i], wall, mono)
	}
	return states, nil
}

func (r *Runner) readRows(rd store.Reader, job string) (found stateRows, err error) {
	for _, outcome := range []string{store.OutcomeOK, store.OutcomeFailed, store.OutcomeCrashed} {
		row, err := rd.LastRun(job, outcome)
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
	// A run that a crash left, as long as nobody took it over, is a crashed one.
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

// optionalRunView is a finished run as it is shown, nil for none.
func (r *Runner) optionalRunView(row store.Run) *Run {
	if row.ID == 0 {
		return nil
	}
	run := r.runView(row)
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
	s.Last, s.LastOK = r.optionalRunView(found.last), r.optionalRunView(found.ok)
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

// nextRunTime is when a job will run by itself, as far as one can tell; zero when
// nothing would start it. The caller has r.mu.
func (r *Runner) nextRunTime(j *job, w runRequest, wall time.Time, mono time.Duration) time.Time {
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
	if w.ID != "" && (w.Tried || w.ID == j.triedRequest) {
		at = append(at, retry)
	} else if w.ID != "" || j.atStart {
		at = append(at, wall)
	}
	if len(at) == 0 {
		return time.Time{}
	}
	return slices.MinFunc(at, time.Time.Compare).Truncate(time.Millisecond)
}
