package jobs

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
)

// Errors a caller may test for, besides store.ErrRunning.
var (
	ErrNoJob   = errors.New("no such job")
	ErrNoRun   = errors.New("no such run")
	ErrStopped = errors.New("the relay stopped")
	ErrCrashed = errors.New(crashedText)
)

// Job is a kind of work.
type Job struct {
	Name string
	// Cron is its schedule; see CheckSchedule. It is due by its last success in
	// the store, so that a run that was missed while nothing ran is caught up at
	// the next start, and one that fails is tried again before its next day.
	Cron string
	// Every is its interval instead.
	Every time.Duration
	// Due tells, instead of both, whether there is work at a time: the scheduler asks
	// at each look, within one snapshot for all jobs, and runs the job when there is.
	// It must not wait for anything. A job with none of the three runs only on request.
	Due func(r store.Reader, at time.Time) (bool, error)
	// AtStart has it run once when the scheduler starts.
	AtStart bool
	// EachReplica makes every process of a shared store run the job on its schedule. Those
	// runs are not stored, and State shows the ones of this process.
	EachReplica bool
	// Timeout ends a run's context; zero means an hour.
	Timeout time.Duration
	// Do does the work and answers one line for people. What it shows while it
	// works, and answers besides, goes through the task. A panic is a failed run.
	Do func(ctx context.Context, t *Task) (detail string, err error)
}

// Task is one run as its job sees it.
type Task struct {
	ID      int64
	AskedBy string          // BySchedule, or who
	Args    json.RawMessage // of a request, or nil
	Secret  []byte          // of a request, or nil
	Confirm bool            // of a request: do what would otherwise be held
	Started time.Time

	Result any // what the run answers besides its detail; JSON

	progress   func(Progress)
	renewClaim func(context.Context) error // nil unless the run has a claim
}

// Check returns an error if this process may no longer run the job, as after it was
// suspended. Call it right before an effect outside the store. It always returns nil
// unless the store is shared.
func (t *Task) Check(ctx context.Context) error {
	if t.renewClaim == nil {
		return nil
	}
	return t.renewClaim(ctx)
}

// BySchedule is who asks for a run that nobody else asked for.
const BySchedule = "schedule"

// Progress tells how far the run is: done of total, in bytes or steps; total 0
// means that nobody knows.
func (t *Task) Progress(stage string, done, total int64) {
	if t.progress != nil {
		t.progress(Progress{stage, done, total})
	}
}

// Progress is how far a run is.
type Progress struct {
	Stage string `json:"stage"`
	Done  int64  `json:"done"`
	Total int64  `json:"total"`
}

// Run is a run, finished or not. Progress, Result and Code are known only for recent runs
// of this process or, in a shared store, of any process. A negative ID belongs to a run of
// this process that is not in the store.
type Run struct {
	ID         int64           `json:"id"`
	Job        string          `json:"job"`
	AskedBy    string          `json:"asked_by"`
	StartedAt  time.Time       `json:"started_at"`
	FinishedAt time.Time       `json:"finished_at,omitzero"`
	Outcome    string          `json:"outcome,omitempty"` // "" while it runs
	Detail     string          `json:"detail,omitempty"`  // of a failed run: why
	Progress   *Progress       `json:"progress,omitempty"`
	Result     json.RawMessage `json:"result,omitempty"`
	Code       string          `json:"code,omitempty"` // of a failed run: what Options.Code says
	Err        error           `json:"-"`              // why it failed; set only in the process that ran it
}

// State is how a job stands.
type State struct {
	Name     string    `json:"name"`
	Schedule string    `json:"schedule"` // as in Job.Cron, or an interval, or AsNeeded; "" only on request
	Next     time.Time `json:"next,omitzero"`
	Running  *Run      `json:"running,omitempty"`
	Last     *Run      `json:"last,omitempty"`    // the last that finished
	LastOK   *Run      `json:"last_ok,omitempty"` // the last that went well
	Wanted   string    `json:"wanted,omitempty"`  // why it is due now, whatever its schedule says
}

// AsNeeded is the schedule of a job that runs whenever there is work.
const AsNeeded = "as needed"

// Request asks for a run now.
type Request struct {
	Job     string          `json:"job"`
	By      string          `json:"by"`
	Args    json.RawMessage `json:"args,omitempty"`
	Secret  []byte          `json:"secret,omitempty"` // reaches the job like Args, but is never stored or logged
	Confirm bool            `json:"confirm,omitempty"`
}

// Store is what the runner needs of a store.
type Store interface {
	Update(ctx context.Context, fn func(tx store.Tx) error) error
	View(ctx context.Context, fn func(r store.Reader) error) error
}

// Options are what a runner is made of.
type Options struct {
	Store Store
	Jobs  []Job
	// Code names what kind of error ended a run, for a caller far away; may be nil.
	Code func(error) string
	// Asked is told in the transaction that records the beginning of a run that
	// somebody asked for; may be nil.
	Asked func(tx store.Tx, run Run, q Request) error
	// Jumped is told when the wall clock has moved against the monotonic one by
	// more than JumpOver, before anything is started at the new time; may be nil.
	// It must not call the runner.
	Jumped func(ctx context.Context, by time.Duration)
	// Recorded is told of the end of a run in the transaction that records it, also of
	// one that a crash left: what it adds is stored if and only if the end is. err is
	// why the run failed, ErrCrashed among others; may be nil.
	Recorded func(tx store.Tx, run Run, err error) error
	// Ended is told of each run that has ended, and of those that a crash left; may
	// be nil. It must not wait for anything.
	Ended func(Run)
	// LeaseTime is how long a run in a shared store outlives its last sign of life. Zero
	// means DefaultLeaseTime, and the limit is MaxLeaseTime.
	LeaseTime time.Duration

	Log   *slog.Logger
	Now   func() time.Time     // the wall clock; nil means time.Now
	Since func() time.Duration // the monotonic clock; nil means the system's
}

// The default and the limit of Options.LeaseTime.
const (
	DefaultLeaseTime = 10 * time.Second
	MaxLeaseTime     = 30 * time.Second
)

// JumpOver is how far the clocks may part before it is a jump.
const JumpOver = 10 * time.Minute
