package jobs

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/agentmbx/agentmbx/admin/internal/liveness"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/fault"
)

const (
	maxDetail       = 2000 // bytes of a run's detail
	maxFinishedRuns = 32   // finished runs kept in memory with their results
)

// localRun is a run of this process.
type localRun struct {
	job       *job
	task      *Task
	localID   int64  // its ID until the store assigns one
	requestID string // the runRequest that it serves

	ctx    context.Context
	cancel context.CancelCauseFunc

	unstored bool // it has no row; see Job.EachReplica and Job.WhileReadOnly

	// Only for scheduled runs in a shared store.
	lead    *leadership // the leadership term that started it
	dueRows newestRun   // the rows that made it due

	// Only for requested runs.
	attempts *liveness.Observer // to record its start
	epoch    string             // at the last attempt

	// Guarded by Runner.mu.
	run      Run
	err      error // why it failed
	refused  bool  // see Options.Refused
	returned bool  // Job.Do has returned
	done     bool  // recordEnd has returned too, even if it failed
}

// reserveRun creates a run of j, which keeps other runs of j from starting. The caller must
// hold r.mu, and must later call executeRun or discardRun.
func (r *Runner) reserveRun(j *job, q Request, wall time.Time, lead *leadership) (*localRun, error) {
	if r.stopped {
		return nil, ErrStopped
	}
	if j.running != nil {
		return nil, runningError(j.Name, j.running.run.StartedAt)
	}
	r.lastLocalID--
	l := &localRun{job: j, localID: r.lastLocalID, run: Run{ID: r.lastLocalID, Job: j.Name, AskedBy: q.By, StartedAt: wall}}
	l.task = &Task{ID: l.localID, AskedBy: q.By, Args: q.Args, Secret: q.Secret, Confirm: q.Confirm, Started: wall,
		progress: func(p Progress) { r.setProgress(l, p) }}
	parent := r.base
	l.lead = lead
	if lead != nil {
		parent = lead.ctx
		lead.runs.Add(1)
	}
	l.ctx, l.cancel = context.WithCancelCause(parent)
	j.running = l
	r.localRuns = append(r.localRuns, l)
	r.runs.Add(1)
	return l, nil
}

func runningError(job string, since time.Time) error {
	return fmt.Errorf("%w: %s, since %s", store.ErrRunning, job, since.Format(time.RFC3339))
}

// discardRun forgets a run whose start failed with err.
func (r *Runner) discardRun(l *localRun, err error) {
	l.cancel(nil)
	r.mu.Lock()
	l.job.running, l.job.seen = nil, newestRun{}
	if r.shared && errors.Is(err, store.ErrUnknownOutcome) { // an unfinished row would later count as a crash
		l.run.FinishedAt, l.run.Outcome, l.run.Detail = l.run.StartedAt, store.OutcomeFailed, "the job did not start: "+store.ErrUnknownOutcome.Error()
		l.err = ErrStopped
		r.unrecorded = append(r.unrecorded, l)
	}
	r.localRuns = slices.DeleteFunc(r.localRuns, func(o *localRun) bool { return o == l })
	r.mu.Unlock()
	r.runs.Done()
}

// updateRun calls f with r.mu held.
func (r *Runner) updateRun(l *localRun, f func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f()
}

// setProgress records a run's progress. It ignores updates after the job has returned,
// which a leftover goroutine may still send.
func (r *Runner) setProgress(l *localRun, p Progress) {
	r.updateRun(l, func() {
		if !l.returned {
			l.run.Progress = &p
		}
	})
}

// Start begins a requested run and returns it once it is recorded. On a full SQLite store,
// the run has no row until there is space; see also Job.WhileReadOnly. Cancelling ctx does not
// stop the run; use Find to follow it. Errors include store.ErrRunning, ErrNoJob and ErrStopped.
func (r *Runner) Start(ctx context.Context, q Request) (Run, error) {
	j := r.findJob(q.Job)
	if j == nil {
		return Run{}, fmt.Errorf("%w: %.80q", ErrNoJob, q.Job)
	}
	wall, _ := r.checkClock(ctx)
	r.retryUnrecorded(ctx)
	r.mu.Lock()
	l, err := r.reserveRun(j, q, wall, nil)
	r.mu.Unlock()
	if err != nil {
		return Run{}, err
	}
	switch err := r.recordRequested(ctx, l); {
	case errors.Is(err, store.ErrFull) && !r.shared:
		r.log.Error("cannot record the start of a job; running it anyway", "job", j.Name, "err", err)
	case errors.Is(err, store.ErrReadOnly) && j.WhileReadOnly:
		r.log.Warn("the database is read-only, so this run of a job is not recorded", "job", j.Name, "asked_by", q.By)
		r.markReadOnly(l)
	case err != nil:
		r.discardRun(l, err)
		return Run{}, fmt.Errorf("start %s: %w", j.Name, err)
	}
	run := r.snapshotRun(l)
	go r.executeRun(l)
	return run, nil
}

// markReadOnly lets a run go ahead without a row. Its ID becomes a random one, because a caller
// behind a load balancer may ask another replica for it, which must not return a run of its own.
func (r *Runner) markReadOnly(l *localRun) {
	id := -1<<32 - rand.Int64N(1<<52) // exact in JavaScript
	l.unstored, l.task.ReadOnly, l.task.ID = true, true, id
	r.updateRun(l, func() { l.run.ID = id })
}

func (r *Runner) snapshotRun(l *localRun) Run {
	r.mu.Lock()
	defer r.mu.Unlock()
	return l.publicView()
}

// publicView returns the run as callers see it. It appears to be running until recordEnd
// has returned. The caller must hold Runner.mu.
func (l *localRun) publicView() Run {
	run := l.run
	if !l.done {
		run.FinishedAt, run.Outcome, run.Detail, run.Result, run.Code, run.Err = time.Time{}, "", "", nil, "", nil
	}
	return run
}

// executeRun runs the job and records its end.
func (r *Runner) executeRun(l *localRun) {
	defer r.runs.Done()
	defer l.cancel(nil)
	if r.shared && !l.unstored {
		l.task.renewClaim = func(ctx context.Context) error { return r.renewClaim(ctx, l) }
		defer r.holdClaim(l)()
	}
	detail, err := r.callJob(l)
	result, bad := marshalResult(l.task.Result)
	if bad != nil {
		r.log.Error("cannot encode the result of a job; the run is recorded without it", "job", l.job.Name, "err", bad)
	}
	code := ""
	if err != nil && r.o.Code != nil {
		code = r.o.Code(err)
	}
	wall, mono := r.clocks.readBoth()
	end := r.snapshotRun(l)
	end.FinishedAt, end.Outcome, end.Detail, end.Result, end.Code = wall, store.OutcomeOK, detail, result, code
	if err != nil {
		end.Outcome, end.Detail, end.Err = store.OutcomeFailed, cmp.Or(err.Error(), "unknown error"), err
	}
	end.Detail = truncateDetail(end.Detail)
	refused := err != nil && end.AskedBy != BySchedule && r.o.Refused != nil && r.o.Refused(end)
	if refused {
		r.log.Info("job refused", "job", end.Job, "asked_by", end.AskedBy, "err", err)
	} else {
		r.logEnd(l, end, err)
	}
	r.notifyEnded(&end)
	r.mu.Lock()
	l.run, l.err, l.refused, l.returned = end, err, refused, true
	r.mu.Unlock()
	// Write the row before releasing the job, so that the next run finds the store up to date.
	if err := r.recordEnd(l); err != nil {
		r.mu.Lock()
		r.unrecorded = append(r.unrecorded, l)
		r.unrecorded = r.unrecorded[max(0, len(r.unrecorded)-maxFinishedRuns):]
		r.mu.Unlock()
	}
	r.updateRun(l, func() {
		l.done = true
		l.job.noteEnd(l, mono)
		r.trimFinishedRuns()
	})
}

// noteEnd updates the job's state after a run has ended.
func (j *job) noteEnd(l *localRun, mono time.Duration) {
	run := l.run
	j.running, j.triedRequest, j.seen = nil, l.requestID, newestRun{}
	if l.refused || l.task.ReadOnly {
		return
	}
	j.last = &run
	if l.run.Outcome != store.OutcomeOK {
		j.failures++
		j.retryAt = mono + j.retryDelay(j.failures)
		return
	}
	j.failures, j.lastOK = 0, &run
	if l.task.Extra {
		return
	}
	j.successTimes = slices.Insert(j.successTimes, 0, l.run.StartedAt)
	j.successTimes = j.successTimes[:min(len(j.successTimes), j.rowsToKeep())]
}

// trimFinishedRuns drops a finished run once there are more than maxFinishedRuns. It drops
// scheduled runs of frequent jobs first, so that they do not evict a run that a caller is
// waiting for.
func (r *Runner) trimFinishedRuns() {
	var finished []*localRun
	for _, l := range r.localRuns {
		if l.done {
			finished = append(finished, l)
		}
	}
	if len(finished) <= maxFinishedRuns {
		return
	}
	old := finished[0]
	if i := slices.IndexFunc(finished, func(l *localRun) bool { return l.job.isFrequent() && l.run.AskedBy == BySchedule }); i >= 0 {
		old = finished[i]
	}
	r.localRuns = slices.DeleteFunc(r.localRuns, func(l *localRun) bool { return l == old })
}

// callJob calls Job.Do with the job's timeout, and converts a panic to an error.
func (r *Runner) callJob(l *localRun) (detail string, err error) {
	if l.ctx.Err() != nil { // stopped while its start was recorded
		return "", context.Cause(l.ctx)
	}
	timeout := cmp.Or(max(l.job.Timeout, 0), defaultTimeout)
	ctx, cancel := context.WithTimeoutCause(l.ctx, timeout, fmt.Errorf("timed out after %s", timeout))
	defer cancel()
	call := fault.Isolate(ctx, r.log.With("job", l.job.Name), func(ctx context.Context) (string, error) { return l.job.Do(ctx, l.task) })
	detail, err = call.Wait(context.Background(), 0) // without a limit, because runs of a job must not overlap
	if errors.Is(err, fault.ErrExited) {
		err = fmt.Errorf("the job %w", err)
	}
	if err != nil && ctx.Err() != nil {
		err = &cancelledError{context.Cause(ctx), err}
	}
	return detail, err
}

// cancelledError is the error of a run that failed after its context was done.
type cancelledError struct{ cause, err error }

func (e *cancelledError) Error() string {
	if errors.Is(e.err, context.Canceled) || errors.Is(e.err, context.DeadlineExceeded) || errors.Is(e.err, e.cause) {
		return e.cause.Error()
	}
	return e.cause.Error() + ": " + e.err.Error()
}

func (e *cancelledError) Unwrap() []error { return []error{e.cause, e.err} }

// logEnd logs the end of a run. Routine scheduled successes are logged only at debug level.
func (r *Runner) logEnd(l *localRun, end Run, err error) {
	facts := []any{"job", end.Job, "asked_by", end.AskedBy, "took", end.FinishedAt.Sub(end.StartedAt).String()}
	routine := l.job.isFrequent() || end.Detail == ""
	switch {
	case errors.Is(err, ErrStopped):
		r.log.Info("job interrupted by shutdown", append(facts, "err", err)...)
	case errors.Is(err, store.ErrNotLeader):
		r.log.Warn("job interrupted by a change of leader", facts...)
	case err != nil:
		r.log.Error("job failed", append(facts, "err", err)...)
	case end.AskedBy == BySchedule && routine:
		r.log.Debug("job done", append(facts, "detail", end.Detail)...)
	default:
		r.log.Info("job done", append(facts, "detail", end.Detail)...)
	}
}

func marshalResult(v any) (json.RawMessage, error) {
	if v == nil {
		return nil, nil
	}
	return json.Marshal(v)
}

// truncateDetail reduces s to one line of at most maxDetail bytes.
func truncateDetail(s string) string {
	s = strings.Join(strings.FieldsFunc(strings.ToValidUTF8(s, "?"), func(c rune) bool { return c == '\n' || c == '\r' || c == 0 }), "; ")
	if len(s) <= maxDetail {
		return s
	}
	const more = " …"
	cut := maxDetail - len(more)
	for !utf8.RuneStart(s[cut]) {
		cut--
	}
	return s[:cut] + more
}
