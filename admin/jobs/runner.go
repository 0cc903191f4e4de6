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

	"github.com/agentmbx/agentmbx/internal/capability"
	"github.com/agentmbx/agentmbx/relay/store"
)

const (
	lookEvery = 5 * time.Second
	lookSlack = lookEvery / 10 // a tick that comes a moment early is not a whole tick early
	noTimeout = time.Hour

	// neededRetry is how long a job that runs as needed waits at most after a failure:
	// its work does not come again by itself.
	neededRetry = time.Minute

	// A job more often than shortEvery, or as needed, keeps its last run only and
	// writes it once, at the end: the guard in this process is its lease.
	shortEvery = 5 * time.Minute
	keepRuns   = 200
)

// Runner runs jobs. Safe for concurrent use.
type Runner struct {
	o      Options
	log    *slog.Logger
	clocks *clocks
	holder string // names this process in the rows of runs
	jobs   []*job
	shared bool          // the store is a store.Shared
	wake   chan struct{} // makes the scheduler check now

	base context.Context // of every run
	stop context.CancelCauseFunc
	runs sync.WaitGroup

	mu      sync.Mutex
	stopped bool
	lead    *leadership // nil unless this process is the leader of a shared store
	armed   bool        // the scheduler has looked once
	known   bool        // what ran before this process was read
	born    time.Time   // when the store was made, once that is known
	lives   []*live     // the runs of this process, the last ones
	owed    []*live     // finished runs that the store has not taken
	left    []store.Run // runs of another process, to be recorded as crashed
	locals  int64       // the last id given to a run without a row
	trouble string      // what the last look could not read
}

// job is a job with what is known of its runs, guarded by Runner.mu.
type job struct {
	Job
	cron cron.Schedule

	running *live
	oks     []time.Time   // when its successes began, the newest run first
	fails   int           // failures since the last success
	retry   time.Duration // when it may be tried again after them, by the monotonic clock
	next    time.Duration // when it is due by its interval, by the monotonic clock
	atStart bool          // it has yet to run at the start
	tried   string        // the wish that its last run was for

	seen         newestRun // the rows of a shared store that the fields above reflect
	last, lastOK *Run      // of this process, for an EachReplica job
}

func (j *job) short() bool { return j.Every > 0 && j.Every < shortEvery || j.Due != nil }

func (j *job) keep() int {
	if j.short() {
		return 1
	}
	return keepRuns
}

// New makes a runner. It refuses two jobs of one name, a schedule that is none, and
// two answers to when a job is due.
func New(o Options) (*Runner, error) {
	if o.LeaseTime = cmp.Or(o.LeaseTime, DefaultLeaseTime); o.LeaseTime < time.Millisecond || o.LeaseTime > MaxLeaseTime {
		return nil, fmt.Errorf("the lease time is %s; it must be between 1ms and %s", o.LeaseTime, MaxLeaseTime)
	}
	r := &Runner{o: o, log: cmp.Or(o.Log, slog.New(slog.DiscardHandler)), clocks: newClocks(o.Now, o.Since), holder: uuid.NewString(), wake: make(chan struct{}, 1)}
	r.shared = capability.Open(o.Store).Shared != nil
	for _, spec := range o.Jobs {
		j := &job{Job: spec}
		switch {
		case j.Name == "" || j.Do == nil:
			return nil, fmt.Errorf("job %q: Name and Do are required", j.Name)
		case r.job(j.Name) != nil:
			return nil, fmt.Errorf("job %q: duplicate name", j.Name)
		case j.Cron != "" && j.Every != 0 || j.Due != nil && (j.Cron != "" || j.Every != 0) || j.Every < 0:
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

func (r *Runner) job(name string) *job {
	for _, j := range r.jobs {
		if j.Name == name {
			return j
		}
	}
	return nil
}

// Run starts what is due until ctx ends, then cancels what still runs and waits
// for it.
func (r *Runner) Run(ctx context.Context) error {
	every := lookEvery
	if r.shared {
		every = min(every, r.o.LeaseTime/2)
	}
	tick := time.NewTicker(every)
	defer tick.Stop()
	for ctx.Err() == nil && r.base.Err() == nil {
		r.look(ctx)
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

// look starts what is due. It waits for no run.
func (r *Runner) look(ctx context.Context) {
	wall, mono := r.watch(ctx)
	r.settle(ctx)
	found, err := r.read(ctx, wall, mono)
	if ctx.Err() != nil { // shutting down
		return
	}
	r.complain(err)
	var due []*live
	r.mu.Lock()
	r.arm(mono)
	for _, j := range r.jobs {
		a := found[j.Name]
		if j.running != nil || r.forLeader(j) && !r.mayLead(j, a) || !r.isDue(j, wall, mono, a) {
			continue
		}
		var lead *leadership
		if r.forLeader(j) {
			lead = r.lead
		}
		l, err := r.take(j, Request{By: BySchedule}, wall, lead)
		if err != nil { // stopped
			break
		}
		l.want, l.after, l.unstored = a.ID, a.newest, r.shared && j.EachReplica
		j.atStart = false
		j.passed(mono)
		due = append(due, l)
	}
	r.mu.Unlock()
	for _, l := range due {
		if l.lead != nil {
			go r.runScheduled(l)
			continue
		}
		go func() {
			if !l.job.short() && !l.unstored {
				if err := r.begin(r.base, l); err != nil && r.base.Err() == nil {
					r.log.Error("cannot record the start of a job; running it anyway", "job", l.job.Name, "err", err)
				}
			}
			r.execute(l)
		}()
	}
}

// arm notes when the scheduler first looked: intervals count from there.
func (r *Runner) arm(mono time.Duration) {
	if r.armed {
		return
	}
	r.armed = true
	for _, j := range r.jobs {
		if !r.forLeader(j) { // else relearn sets them
			j.atStart, j.next = j.AtStart, mono+j.Every
		}
	}
}

// passed moves the next time of an interval on, and keeps its beat unless a whole
// one was missed.
func (j *job) passed(mono time.Duration) {
	if j.Every == 0 || j.next > mono+lookSlack {
		return
	}
	if j.next += j.Every; j.next <= mono {
		j.next = mono + j.Every
	}
}

// isDue decides from what is known whether a job is to run now.
func (r *Runner) isDue(j *job, wall time.Time, mono time.Duration, a asked) bool {
	retry := j.fails == 0 || mono >= j.retry
	switch {
	case j.atStart, a.ID != "" && (retry || !a.Tried && a.ID != j.tried):
		return true
	case j.Due != nil:
		return a.work && retry
	case j.Every > 0:
		return mono+lookSlack >= j.next
	case j.cron == nil || !r.known || !retry:
		return false
	}
	at := dueAt(j.cron, wall, j.oks, r.born)
	return !at.IsZero() && !at.After(wall)
}

// complain logs a scheduler error, unless it repeats the previous one.
func (r *Runner) complain(err error) {
	text := ""
	if err != nil {
		text = err.Error()
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if text != r.trouble && text != "" {
		r.log.Error("the scheduler cannot read or write the store; will retry", "err", err)
	}
	r.trouble = text
}

// asked is what the store says of a job at a look: the wish for a run, and whether
// there is work for it.
type asked struct {
	wanted
	work   bool
	newest newestRun // only in a shared store
}

// read asks the store what is to be done. The first time it also learns what ran
// before. A job that cannot tell whether there is work keeps no other from running.
func (r *Runner) read(ctx context.Context, wall time.Time, mono time.Duration) (map[string]asked, error) {
	if r.shared {
		return r.readShared(ctx, wall)
	}
	var found map[string]asked
	var silent error
	err := r.o.Store.View(ctx, func(rd store.Reader) (err error) {
		if found, silent, err = r.readWork(rd, wall); err != nil {
			return err
		}
		return r.learn(rd, mono) // last, so that alerts go out even if past runs are unreadable
	})
	if err == nil {
		err = r.bury(ctx)
	}
	return found, cmp.Or(err, silent)
}

// readWork reads which jobs are wanted or have work. dueErr is the failure of a job's Due.
func (r *Runner) readWork(rd store.Reader, wall time.Time) (found map[string]asked, dueErr, err error) {
	found = map[string]asked{}
	for _, j := range r.jobs {
		w, err := readWanted(rd, j.Name)
		if err != nil {
			return found, nil, err
		}
		found[j.Name] = asked{wanted: w}
	}
	for _, j := range r.jobs {
		if j.Due == nil {
			continue
		}
		work, err := j.Due(rd, wall)
		if err != nil {
			dueErr = fmt.Errorf("check whether job %s is due: %w", j.Name, err)
		}
		found[j.Name] = asked{wanted: found[j.Name].wanted, work: work && err == nil}
	}
	return found, dueErr, nil
}
