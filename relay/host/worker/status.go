package worker

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// Status is what a running worker reports about itself. It has only Mailbox if the worker could not store it.
type Status struct {
	Mailbox   string        `json:"mailbox"`
	PID       int           `json:"pid,omitempty"`
	StartedAt time.Time     `json:"started_at,omitzero"`
	Jobs      int           `json:"jobs,omitempty"`
	Running   []RunningTask `json:"running"`

	Suspended   bool      `json:"suspended,omitempty"` // set by List
	PausedUntil time.Time `json:"paused_until,omitzero"`
	Failures    int       `json:"failures,omitempty"`     // of commands, since the last one that succeeded
	LastFailure string    `json:"last_failure,omitempty"` // the sentence for its sender
	MailProblem string    `json:"mail_problem,omitempty"` // why it cannot take a task or store a result
	LogProblem  string    `json:"log_problem,omitempty"`  // why the commands' standard error is being lost
}

// RunningTask is a task whose command is running.
type RunningTask struct {
	ID        string    `json:"id"`
	From      string    `json:"from"`
	Subject   string    `json:"subject"`
	StartedAt time.Time `json:"started_at"`
}

// Problem is something that the owner should know about a worker.
type Problem struct{ Text, Fix string }

// Problems returns the worker's problems.
func (s Status) Problems() (list []Problem) {
	name := fmt.Sprintf("the worker of %s (process %d)", s.Mailbox, s.PID)
	const manyFailures = 3
	switch {
	case s.Suspended:
		list = append(list, Problem{name + " is suspended, and keeps its tasks", fmt.Sprintf("to resume it, run kill -CONT %d", s.PID)})
	case !s.PausedUntil.IsZero():
		list = append(list, Problem{
			fmt.Sprintf("%s is paused after %s in a row", name, display.Plural(s.Failures, "failure")),
			"see its log for the cause; it resumes by itself, or when you restart it",
		})
	case s.Failures >= manyFailures:
		list = append(list, Problem{fmt.Sprintf("the last %s of %s have failed", display.Plural(s.Failures, "command"), name), "see its log for the cause"})
	}
	if s.MailProblem != "" {
		list = append(list, Problem{name + " " + s.MailProblem, "check the free disk space and the permissions of the host's folder; the worker keeps trying"})
	}
	if s.LogProblem != "" {
		list = append(list, Problem{
			fmt.Sprintf("%s is working, but cannot write its log (%s)", name, s.LogProblem),
			fmt.Sprintf("free disk space for the log, or run kill %d and start the worker with another log", s.PID),
		})
	}
	return list
}

// List returns the workers that are running on a host, ordered by mailbox and age.
func List(home string, now time.Time) ([]Status, error) {
	names, err := listLocks(home, workerLocks)
	if err != nil {
		return nil, err
	}
	list := []Status{}
	for _, name := range names {
		s, runs, err := readStatus(home, name)
		if err != nil {
			return nil, err
		}
		if !s.PausedUntil.After(now) {
			s.PausedUntil = time.Time{}
		}
		if runs {
			list = append(list, s)
		}
	}
	slices.SortFunc(list, func(a, b Status) int {
		return cmp.Or(cmp.Compare(a.Mailbox, b.Mailbox), a.StartedAt.Compare(b.StartedAt))
	})
	return list, nil
}

// Locks returns the lock files of a host's workers, for [host.Options.WorkerLocks]. It cannot disturb a
// worker that is starting, which takes another file if it finds its own locked.
func Locks(home string) (locks []host.WorkerLock, err error) {
	names, err := listLocks(home, workerLocks)
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		held, err := isHeld(name.pathIn(home))
		if err != nil {
			return nil, err
		}
		locks = append(locks, host.WorkerLock{Mailbox: name.mailbox, ID: name.id, Held: held})
	}
	return locks, nil
}

func readStatus(home string, name lockName) (s Status, runs bool, err error) {
	const maxSize, attempts = 1 << 20, 3
	path := name.pathIn(home)
	if held, err := isHeld(path); !held {
		return s, false, err
	}
	for range attempts { // the worker may be writing
		data, err := safefile.Read(path, maxSize)
		if err != nil {
			return s, false, ignoreMissing(err)
		}
		var s Status
		if json.NewDecoder(bytes.NewReader(data)).Decode(&s) == nil {
			s.Suspended = isSuspended(s.PID)
			return s, true, nil
		}
	}
	return Status{Mailbox: name.mailbox, Running: []RunningTask{}}, true, nil
}

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// statusFile publishes a worker's Status. A failure is only logged, because it must not stop the work.
type statusFile struct {
	home string
	log  *slog.Logger

	mu      sync.Mutex
	status  Status
	lock    lockFile // has no file before the first update
	id      string   // of lock
	failing bool
	closed  bool
}

// update applies change to the status, and stores the result.
func (f *statusFile) update(change func(*Status)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.closed {
		return
	}
	change(&f.status)
	err := f.store()
	if err != nil && !f.failing {
		f.log.Warn("cannot store this worker's state, so agentmbx status does not show it correctly", "err", err)
	}
	f.failing = err != nil
}

func (f *statusFile) store() error {
	if f.lock.File == nil {
		lock, id, err := createLock(f.home, workerLocks, f.status.Mailbox)
		if err != nil {
			return err
		}
		f.lock, f.id = lock, id
	}
	return f.lock.writeJSON(f.status)
}

// lockID returns the ID of the worker's lock, or "" if it could not create one.
func (f *statusFile) lockID() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.id
}

func (f *statusFile) close() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.closed = true
	return f.lock.release()
}
