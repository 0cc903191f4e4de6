package jobs

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/google/uuid"
	"github.com/robfig/cron/v3"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/fault"
)

const (
	pollEvery      = 5 * time.Second
	pollSlack      = pollEvery / 10 // a slightly early tick must not delay a job by a whole poll
	defaultTimeout = time.Hour

	// maxAsNeededRetry caps the retry delay of a job with a Due function, because no later
	// scheduled run would pick up its work.
	maxAsNeededRetry = time.Minute

	// A job that runs more often than frequentEvery, or as needed, keeps only its last run
	// and writes it once, at the end. The in-memory job.running prevents overlaps instead of
	// a stored row.
	frequentEvery = 5 * time.Minute
	keepRuns      = 200
	// rereadRuns is how many are read after each run in a shared store: enough for retryDelay.
	rereadRuns = 5
)

// Runner runs jobs. It is safe for concurrent use.
type Runner struct {
	o      Options
	log    *slog.Logger
	clocks *clocks
	holder string // identifies this process in stored runs
	jobs   []*job
	shared bool          // several replicas use the store
	wake   chan struct{} // makes the scheduler check now

	base context.Context // the parent context of every run
	stop context.CancelCauseFunc
	runs sync.WaitGroup

	mu            sync.Mutex
	stopped       bool
	lead          *leadership // nil unless this process is the leader of a shared store
	scheduling    bool        // the scheduler has polled at least once
	historyLoaded bool        // the runs of earlier processes have been read
	storeCreated  time.Time   // zero until the history is loaded
	localRuns     []*localRun // the latest runs of this process
	unrecorded    []*localRun // finished runs whose end could not be stored
	orphanedRuns  []store.Run // runs of another process, to be recorded as crashed
	lastLocalID   int64       // the last temporary ID; these are negative
	lastPollError string      // the error of the last poll
}

// job is a Job with its scheduling state, which Runner.mu guards.
type job struct {
	Job
	cron cron.Schedule

	running      *localRun
	successTimes []time.Time   // start times of successful runs, newest run first
	failures     int           // failures since the last success
	retryAt      time.Duration // earliest retry after a failure, by the monotonic clock
	nextAt       time.Duration // next due time for Every, by the monotonic clock
	postponedTo  time.Duration // earliest scheduled start, by the monotonic clock; 0 for any
	atStart      bool          // its AtStart run is still pending
	triedRequest string        // ID of the runRequest that its last run served

	seen         newestRun // the rows of a shared store that the fields above reflect
	last, lastOK *Run      // of this process, for an EachReplica job
}

func (j *job) isFrequent() bool {
	if j.Due != nil {
		return true
	}
	return j.Every > 0 && j.Every < frequentEvery
}

// countSchedules returns how many of Cron, Every and Due are set.
func (j *job) countSchedules() (n int) {
	for _, set := range []bool{j.Cron != "", j.Every != 0, j.Due != nil} {
		if set {
			n++
		}
	}
	return n
}

func (j *job) rowsToKeep() int {
	if j.isFrequent() {
		return 1
	}
	return keepRuns
}

// New returns a Runner. It rejects duplicate job names, invalid schedules, and jobs that
// set more than one of Cron, Every and Due.
func New(o Options) (*Runner, error) {
	o.LeaseTime = cmp.Or(o.LeaseTime, DefaultLeaseTime)
	if o.LeaseTime < time.Millisecond || o.LeaseTime > MaxLeaseTime {
		return nil, fmt.Errorf("the lease time is %s; it must be between 1ms and %s", o.LeaseTime, MaxLeaseTime)
	}
	r := &Runner{o: o, log: cmp.Or(o.Log, slog.New(slog.DiscardHandler)), clocks: newClocks(o.Now, o.Since), holder: uuid.NewString(), wake: make(chan struct{}, 1)}
	r.shared = o.Store.IsShared()
	for _, spec := range o.Jobs {
		j := &job{Job: spec}
		switch {
		case j.Name == "" || j.Do == nil:
			return nil, fmt.Errorf("job %q: Name and Do are required", j.Name)
		case r.findJob(j.Name) != nil:
			return nil, fmt.Errorf("job %q: duplicate name", j.Name)
		case j.countSchedules() > 1 || j.Every < 0:
			return nil, fmt.Errorf("job %q: set at most one of Cron, Every and Due; Every must not be negative", j.Name)
		case j.Cron != "":
			var err error
			if j.cron, err = parseSchedule(j.Cron); err != nil {
				return nil, fmt.Errorf("job %s: %w", j.Name, err)
			}
		}
		r.jobs = append(r.jobs, j)
	}
	r.base, r.stop = context.WithCancelCause(context.Background())
	return r, nil
}

func (r *Runner) findJob(name string) *job {
	for _, j := range r.jobs {
		if j.Name == name {
			return j
		}
	}
	return nil
}

// Run starts jobs as they become due. When ctx is done, it cancels the remaining runs and
// waits for them.
func (r *Runner) Run(ctx context.Context) error {
	every := pollEvery
	if r.shared {
		every = min(every, r.o.LeaseTime/2)
	}
	tick := time.NewTicker(every)
	defer tick.Stop()
	for ctx.Err() == nil && r.base.Err() == nil {
		r.startDueJobs(ctx)
		select {
		case <-ctx.Done():
		case <-r.base.Done():
		case <-tick.C:
		case <-r.wake:
		}
	}
	return r.Close()
}

// Close cancels the runs of this process and waits for them.
func (r *Runner) Close() error {
	r.mu.Lock()
	r.stopped = true
	r.mu.Unlock()
	r.stop(ErrStopped)
	r.runs.Wait()
	return nil
}

// startDueJobs starts the jobs that are due, without waiting for them.
func (r *Runner) startDueJobs(ctx context.Context) {
	wall, mono := r.checkClock(ctx)
	r.retryUnrecorded(ctx)
	found, err := r.pollStore(ctx, wall, mono)
	if ctx.Err() != nil { // shutting down
		return
	}
	r.logPollError(err)
	var due []*localRun
	r.mu.Lock()
	r.startIntervals(mono)
	for _, j := range r.jobs {
		poll := found[j.Name]
		mayStart := !r.isLeaderOnly(j) || r.mayStartAsLeader(j, poll)
		if j.running != nil || !mayStart || !r.isDue(j, wall, mono, poll) {
			continue
		}
		if j.Waits != nil && j.Waits() {
			continue
		}
		var lead *leadership
		if r.isLeaderOnly(j) {
			lead = r.lead
		}
		l, err := r.reserveRun(j, Request{By: BySchedule}, wall, lead)
		if err != nil { // the runner has stopped
			break
		}
		l.requestID, l.dueRows, l.unstored = poll.ID, poll.newest, r.shared && j.EachReplica
		j.atStart = false
		j.advanceInterval(mono)
		due = append(due, l)
	}
	r.mu.Unlock()
	for _, l := range due {
		if l.lead != nil {
			go r.runScheduled(l)
			continue
		}
		go func() {
			if !l.job.isFrequent() && !l.unstored {
				if err := r.recordStart(r.base, l); err != nil && r.base.Err() == nil {
					r.log.Error("cannot record the start of a job; running it anyway", "job", l.job.Name, "err", err)
				}
			}
			r.executeRun(l)
		}()
	}
}

// startIntervals starts every job's interval at the scheduler's first poll.
func (r *Runner) startIntervals(mono time.Duration) {
	if r.scheduling {
		return
	}
	r.scheduling = true
	for _, j := range r.jobs {
		if !r.isLeaderOnly(j) { // otherwise replaceHistory sets them
			j.atStart, j.nextAt = j.AtStart, mono+j.Every
		}
	}
}

// advanceInterval advances nextAt by one interval, so that runs do not drift. If a whole
// interval was missed, it counts from now.
func (j *job) advanceInterval(mono time.Duration) {
	if j.Every == 0 || j.nextAt > mono+pollSlack {
		return
	}
	j.nextAt += j.Every
	if j.nextAt <= mono {
		j.nextAt = mono + j.Every
	}
}

// isDue reports whether j should run now.
func (r *Runner) isDue(j *job, wall time.Time, mono time.Duration, poll pollResult) bool {
	retry := j.failures == 0 || mono >= j.retryAt
	requestDue := retry || !j.hasTried(poll.runRequest)
	switch {
	case j.isPostponed(mono):
		return false
	case j.atStart, poll.ID != "" && requestDue:
		return true
	case j.Due != nil:
		return poll.hasWork && retry
	case j.Every > 0:
		return mono+pollSlack >= j.nextAt
	case j.cron == nil || !r.historyLoaded || !retry:
		return false
	}
	at := dueAt(j.cron, wall, j.successTimes, r.storeCreated)
	return !at.IsZero() && !at.After(wall)
}

// hasTried reports whether a run has already started for a request.
func (j *job) hasTried(request runRequest) bool { return request.Tried || request.ID == j.triedRequest }

// logPollError reports the outcome of a poll, and logs an error unless it repeats the
// previous one.
func (r *Runner) logPollError(err error) {
	if fault.Report(r.log, fault.Scheduler, "", err) {
		return
	}
	text := ""
	if err != nil {
		text = err.Error()
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if text != r.lastPollError && text != "" {
		r.log.Error("the scheduler cannot read or write the store; will retry", "err", err)
	}
	r.lastPollError = text
}

// pollResult is what one poll reads about a job: its pending request and whether it has work.
type pollResult struct {
	runRequest
	hasWork bool
	newest  newestRun // only in a shared store
}

// pollStore reads each job's pending work. The first call also loads the history. An error
// from one job's Due function does not keep other jobs from running.
func (r *Runner) pollStore(ctx context.Context, wall time.Time, mono time.Duration) (map[string]pollResult, error) {
	if r.shared {
		return r.pollSharedStore(ctx, wall)
	}
	var found map[string]pollResult
	var dueErr error
	err := r.o.Store.View(ctx, func(rd store.Reader) (err error) {
		if found, dueErr, err = r.readWork(rd, wall); err != nil {
			return err
		}
		return r.loadHistory(rd, r.jobs, mono) // last, so that alerts go out even if past runs are unreadable
	})
	if err == nil {
		err = r.recordOrphanedRuns(ctx)
	}
	return found, cmp.Or(err, dueErr)
}

// readWork reads which jobs are requested or have work. dueErr is the failure of a job's Due.
func (r *Runner) readWork(rd store.Reader, wall time.Time) (found map[string]pollResult, dueErr, err error) {
	found = map[string]pollResult{}
	for _, j := range r.jobs {
		request, err := readRequest(rd, j.Name)
		if err != nil {
			return found, nil, err
		}
		found[j.Name] = pollResult{runRequest: request}
	}
	for _, j := range r.jobs {
		if j.Due == nil {
			continue
		}
		work, err := j.Due(rd, wall)
		if err != nil {
			dueErr = fmt.Errorf("check whether job %s is due: %w", j.Name, err)
		}
		found[j.Name] = pollResult{runRequest: found[j.Name].runRequest, hasWork: work && err == nil}
	}
	return found, dueErr, nil
}
