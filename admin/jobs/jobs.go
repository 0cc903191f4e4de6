package jobs

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
)

// Errors that callers may test for, in addition to store.ErrRunning.
var (
	ErrNoJob   = errors.New("no such job")
	ErrNoRun   = errors.New("no such run")
	ErrStopped = errors.New(stoppedDetail)
	ErrCrashed = errors.New(crashedText)
)

// Job describes a piece of work and when it runs.
type Job struct {
	Name string
	// Cron is the job's schedule; see CheckSchedule. The due time follows from the last
	// stored success. A run missed during downtime therefore happens at the next start, and
	// a failed run is retried before the next scheduled time.
	Cron string
	// Every is the job's interval, as an alternative to Cron.
	Every time.Duration
	// Due, an alternative to Cron and Every, reports whether the job has work at the given
	// time. The scheduler calls it at every poll, in one snapshot for all jobs, so it must
	// not block. A job with none of the three runs only on request.
	Due func(r store.Reader, at time.Time) (bool, error)
	// Waits, if set, reports whether the scheduler must not start the job yet, although it is due.
	// It must not block.
	Waits func() bool
	// AtStart also runs the job once when the scheduler starts.
	AtStart bool
	// EachReplica makes every process of a shared store run the job on its schedule. Those
	// runs are not stored, and State shows the ones of this process.
	EachReplica bool
	// WhileReadOnly lets a requested run go ahead if a shared store is read-only. That run is not
	// stored, and does not exclude the runs of other processes; see Task.ReadOnly.
	WhileReadOnly bool
	// Timeout is how long a run may take before its context is cancelled. Zero means an hour.
	Timeout time.Duration
	// Do does the work and returns a one-line summary for the operator. It reports progress
	// and any structured result through t. A panic fails the run.
	Do func(ctx context.Context, t *Task) (detail string, err error)
}

// Task holds the inputs and result of one run of a job.
type Task struct {
	ID      int64
	AskedBy string          // BySchedule, or the requester
	Args    json.RawMessage // from the Request, or nil
	Secret  []byte          // from the Request, or nil
	Confirm bool            // from the Request: proceed with work that would be held
	Started time.Time
	// ReadOnly means that the run has no claim, because the store is read-only. Another process
	// may run the job meanwhile, so it must not remove or replace anything that they share.
	ReadOnly bool

	Result any // set by the job, and encoded as JSON
	// Extra is set by the job if this run must not postpone the next scheduled one, as under @every.
	Extra bool

	progress   func(Progress)
	renewClaim func(context.Context) error // nil unless the run has a claim
}

// Check returns an error if this process may no longer run the job, as after it was
// suspended. Call it right before an effect outside the store. It always returns nil
// unless the run has a claim in a shared store.
func (t *Task) Check(ctx context.Context) error {
	if t.renewClaim == nil {
		return nil
	}
	return t.renewClaim(ctx)
}

// BySchedule is the AskedBy value of runs that the scheduler starts.
const BySchedule = "schedule"

// Progress reports that the run has completed done of total bytes or steps. A total of 0
// means unknown.
func (t *Task) Progress(stage string, done, total int64) {
	if t.progress != nil {
		t.progress(Progress{stage, done, total})
	}
}

// Progress describes how much of a run is complete.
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
	Detail     string          `json:"detail,omitempty"`  // a summary, or the reason for a failure
	Progress   *Progress       `json:"progress,omitempty"`
	Result     json.RawMessage `json:"result,omitempty"`
	Code       string          `json:"code,omitempty"` // for a failed run, the result of Options.Code
	Err        error           `json:"-"`              // why it failed; set only in the process that ran it
}

// State describes a job's schedule and its latest runs.
type State struct {
	Name     string    `json:"name"`
	Schedule string    `json:"schedule"` // Job.Cron, an interval or AsNeeded; "" if it runs only on request
	Next     time.Time `json:"next,omitzero"`
	Running  *Run      `json:"running,omitempty"`
	Last     *Run      `json:"last,omitempty"`    // the last finished run that was not refused
	LastOK   *Run      `json:"last_ok,omitempty"` // the last successful run
	Wanted   string    `json:"wanted,omitempty"`  // why a run is pending outside the schedule; see MarkDue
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

// Options configures a Runner.
type Options struct {
	Store store.Store
	Jobs  []Job
	// Code, if not nil, classifies a run's error for remote callers.
	Code func(error) string
	// Refused, if not nil, reports whether the error of a requested run only concerns that
	// request. Such a run is listed, but does not count as a failure of its job.
	Refused func(Run) bool
	// Asked, if not nil, is called in the transaction that records the start of a requested run.
	Asked func(tx store.Tx, run Run, q Request) error
	// Jumped, if not nil, is called when the wall clock has moved more than ClockJumpThreshold
	// relative to the monotonic clock, before any job starts at the new time. It must not
	// call the runner.
	Jumped func(ctx context.Context, by time.Duration)
	// Recorded, if not nil, is called in the transaction that records the end of a run, so
	// its writes are stored if and only if the end is. err is why the run failed, and is
	// ErrCrashed for a run that a crash interrupted.
	Recorded func(tx store.Tx, run Run, err error) error
	// Ended, if not nil, is called for each run that ends, including those that a crash
	// interrupted. It must not block.
	Ended func(Run)
	// Idle, if not nil, reports that no job's Due waits for a time, such as that of a retry. The
	// leader of a shared store then polls only after a change, and once a minute.
	Idle func(store.Reader) (bool, error)
	// LeaseTime is how long a run's claim in a shared store lasts without renewal. Zero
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

// ClockJumpThreshold is how far the wall clock and the monotonic clock must diverge to count
// as a jump.
const ClockJumpThreshold = 10 * time.Minute
