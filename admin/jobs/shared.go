package jobs

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/admin/internal/liveness"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
	"github.com/agentmbx/agentmbx/relay/util/fault"
)

// This file schedules jobs on a shared store, where only the leader starts them and
// any process may have run them last.

// leadership is one call of Lead.
type leadership struct {
	ctx    context.Context // the parent context of its runs, which holds the term
	steady func() bool
	runs   sync.WaitGroup

	// Only the scheduler uses these.
	watch    store.Watch
	idlePoll map[string]pollResult // the last poll, if Options.Idle was true
}

// Lead lets [Runner.Run] start the scheduled jobs of a shared store until ctx ends. It
// then cancels their runs and waits for them. ctx must have a term; see [store.WithTerm].
//
// steady reports whether the store has accepted writes for Options.LeaseTime. Until then
// an expired claim may be due to an outage, so its run is not recorded as crashed.
func (r *Runner) Lead(ctx context.Context, steady func() bool) {
	work, cancel := context.WithCancelCause(store.WithTerm(r.base, store.Term(ctx)))
	lead := &leadership{ctx: work, steady: steady}
	r.setLead(lead)
	select {
	case r.wake <- struct{}{}:
	default:
	}
	<-ctx.Done()
	r.setLead(nil)
	if cause := context.Cause(ctx); errors.Is(cause, store.ErrNotLeader) {
		cancel(cause)
	} else {
		cancel(ErrStopped)
	}
	lead.runs.Wait()
}

func (r *Runner) setLead(lead *leadership) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lead = lead
}

// isLeaderOnly reports whether only the leader starts j on its schedule.
func (r *Runner) isLeaderOnly(j *job) bool { return r.shared && !j.EachReplica }

// newestRun identifies the state of a job's rows. It changes when a run starts or ends.
type newestRun struct {
	read    bool // false in the zero value, which matches no state
	id      int64
	running bool
}

func readNewest(rd store.Reader, job string) (newestRun, error) {
	rows, err := rd.Runs(job, 0, 1)
	if err != nil {
		return newestRun{}, err
	}
	if len(rows) == 0 {
		return newestRun{read: true}, nil
	}
	return newestRun{true, rows[0].ID, rows[0].Outcome == ""}, nil
}

// refreshHistory reads the history of each job whose rows have changed, and returns the state
// of the rows of every leader job in list in this snapshot.
func (r *Runner) refreshHistory(rd store.Reader, list []*job) (map[string]newestRun, error) {
	in, err := rd.Info()
	if err != nil {
		return nil, err
	}
	r.mu.Lock()
	r.historyLoaded, r.storeCreated = true, in.CreatedAt
	r.mu.Unlock()
	found := map[string]newestRun{}
	for _, j := range list {
		if j.EachReplica {
			continue
		}
		newest, err := readNewest(rd, j.Name)
		if err != nil {
			return nil, err
		}
		found[j.Name] = newest
		r.mu.Lock()
		current := j.seen == newest
		r.mu.Unlock()
		if current {
			continue
		}
		rows, err := readHistory(rd, j.Name, rereadRuns)
		if err != nil {
			return nil, err
		}
		wall, mono := r.clocks.readBoth()
		r.mu.Lock()
		j.seen = newest
		j.replaceHistory(rows, in.CreatedAt, wall, mono)
		r.mu.Unlock()
	}
	return found, nil
}

// replaceHistory replaces the job's history with rows, newest first. An interval counts from the
// last run of any process, so a new leader neither repeats nor skips it.
func (j *job) replaceHistory(rows []store.Run, storeCreated, wall time.Time, mono time.Duration) {
	if j.Due != nil { // its work does not depend on past runs
		return
	}
	since := storeCreated
	if len(rows) > 0 {
		since = rows[0].StartedAt
	}
	j.nextAt = mono + j.Every - min(max(0, wall.Sub(since)), j.Every)
	needsRun := len(rows) == 0 || rows[0].Outcome == store.OutcomeCrashed
	j.atStart = j.AtStart && needsRun
	j.successTimes, j.failures = nil, 0
	j.applyHistory(slices.DeleteFunc(rows, func(row store.Run) bool { return row.Outcome == "" }), "", wall, mono)
}

// pollSharedStore is pollStore for a shared store. A follower has nothing to read.
func (r *Runner) pollSharedStore(ctx context.Context, wall time.Time) (map[string]pollResult, error) {
	r.mu.Lock()
	lead := r.lead
	r.mu.Unlock()
	if lead == nil {
		return nil, nil
	}
	if !r.isSettled(lead.idlePoll) {
		lead.watch = store.Watch{}
	}
	if !lead.watch.Due(r.o.Store, wall) {
		return lead.idlePoll, nil
	}
	lead.idlePoll = nil
	ctx, cancel := context.WithTimeout(store.WithTerm(ctx, store.Term(lead.ctx)), recordTimeout)
	defer cancel()
	var found map[string]pollResult
	var newest map[string]newestRun
	var abandoned, expired []*job
	var dueErr error
	var idle bool
	err := r.o.Store.View(store.WithRecurring(ctx, "poll"), func(rd store.Reader) (err error) {
		if found, dueErr, err = r.readWork(rd, wall); err != nil {
			return err
		}
		if newest, err = r.refreshHistory(rd, r.jobs); err != nil {
			return err
		}
		if abandoned, expired, err = r.findAbandoned(rd, newest); err != nil {
			return err
		}
		if dueErr == nil && r.o.Idle != nil {
			idle, err = r.o.Idle(rd)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	// Ask after the read, so that the result covers a failover just before it.
	if len(expired) > 0 && lead.steady() {
		abandoned = append(abandoned, expired...)
	}
	for name, poll := range found {
		poll.newest = newest[name]
		if poll.newest.read {
			found[name] = poll
		} else { // an EachReplica job, whose runs are not stored
			delete(found, name)
		}
	}
	if idle {
		lead.idlePoll = found
	}
	return found, errors.Join(r.recordAbandoned(ctx, abandoned, wall), dueErr)
}

// isSettled reports whether a poll found no work and no running job, and no run is known to have ended since.
func (r *Runner) isSettled(poll map[string]pollResult) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return poll != nil && !slices.ContainsFunc(r.jobs, func(j *job) bool {
		if j.EachReplica {
			return false
		}
		result := poll[j.Name]
		return result.hasWork || !r.mayStartAsLeader(j, result)
	})
}

// findAbandoned returns the jobs whose unfinished run has no claim, and those whose claim has expired.
func (r *Runner) findAbandoned(rd store.Reader, newest map[string]newestRun) (unclaimed, expired []*job, err error) {
	for _, j := range r.jobs {
		if !j.EachReplica && !newest[j.Name].running {
			continue
		}
		row, c, err := readUnfinished(rd, j.Name)
		if err != nil {
			return nil, nil, err
		}
		if row != nil && !c.found {
			unclaimed = append(unclaimed, j)
		} else if row != nil && !c.live {
			expired = append(expired, j)
		}
	}
	return unclaimed, expired, nil
}

func (r *Runner) recordAbandoned(ctx context.Context, list []*job, wall time.Time) error {
	for _, j := range list {
		var ended *Run
		err := r.o.Store.Update(ctx, func(tx store.Tx) (err error) { ended, err = r.takeOver(tx, j, wall, true); return err })
		if errors.Is(err, store.ErrRunning) || errors.Is(err, store.ErrNotLeader) {
			continue
		}
		if err != nil {
			return fmt.Errorf("record the crash of a run of %s: %w", j.Name, err)
		}
		r.notifyEnded(ended)
	}
	return nil
}

// takeOver records the job's unfinished run as crashed and returns it, or nil if there is
// none. It returns store.ErrRunning if the run's claim is live, and errSilent if it has expired
// but the caller is not steady.
func (r *Runner) takeOver(tx store.Tx, j *job, wall time.Time, steady bool) (*Run, error) {
	row, c, err := readUnfinished(tx, j.Name)
	if err != nil || row == nil {
		return nil, err
	}
	if c.live {
		return nil, runningError(j.Name, row.StartedAt)
	}
	if c.found && !steady {
		return nil, errSilent
	}
	run := crashedRun(*row, wall)
	return &run, r.recordCrash(tx, *row, wall)
}

// mayStartAsLeader reports whether this process is the leader and may start j, given the
// last poll. The caller holds r.mu.
func (r *Runner) mayStartAsLeader(j *job, poll pollResult) bool {
	return r.lead != nil && poll.newest.read && poll.newest == j.seen && !poll.newest.running
}

// errOutdated means that a job's rows changed after the scheduler found it due.
var errOutdated = errors.New("another process has run the job")

var errSilent = fmt.Errorf("%w: its process is not responding; try again", store.ErrRunning)

// recordRequested is recordStart for a requested run. If another run's claim has expired, it
// retries until that is renewed or its process counts as dead, which takes a lease time.
func (r *Runner) recordRequested(ctx context.Context, l *localRun) error {
	l.attempts = &liveness.Observer{LeaseTime: r.o.LeaseTime}
	for {
		began := time.Now()
		err := r.recordStart(ctx, l)
		if !errors.Is(err, errSilent) {
			return err
		}
		l.attempts.Record(began, l.epoch, nil)
		if backoff.Sleep(l.ctx, r.o.LeaseTime/20) != nil {
			return err
		}
	}
}

// admitRun is the first step of recording a run in a shared store. It returns the run that
// it recorded as crashed, if any.
func (r *Runner) admitRun(tx store.Tx, l *localRun) (*Run, error) {
	if l.lead == nil {
		in, err := tx.Info()
		if err != nil {
			return nil, err
		}
		l.epoch = in.Epoch
		return r.takeOver(tx, l.job, l.task.Started, l.attempts.Steady(l.epoch))
	}
	newest, err := readNewest(tx, l.job.Name)
	if err != nil {
		return nil, err
	}
	if newest != l.dueRows {
		return nil, errOutdated
	}
	return nil, nil
}

// runScheduled executes a leader's run, unless its start cannot be recorded: without a
// row, another process could run the job too.
func (r *Runner) runScheduled(l *localRun) {
	defer l.lead.runs.Done()
	err := r.recordStart(l.ctx, l)
	if l.ctx.Err() == nil && !errors.Is(err, errOutdated) && !errors.Is(err, store.ErrNotLeader) && !errors.Is(err, store.ErrRunning) {
		fault.Task(r.log, "record the start of a job", err)
	}
	if err != nil {
		r.discardRun(l, err)
		return
	}
	r.executeRun(l)
}
