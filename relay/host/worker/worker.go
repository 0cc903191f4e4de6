// Package worker runs a command for each task in a mailbox, and replies with the command's output.
// host.Agent selects and leases the messages, and ensures that each gets one reply.
//
// # After a worker's death
//
// A lease can end while the machine sleeps, so a worker also locks a file for each task that it has
// taken (lock.go). That file stores the session ID of the task's command. If the worker dies, the next
// worker uses that ID to stop the command's remaining processes (leftovers.go).
//
// The system reuses session IDs, so a commandRecord also stores when the command ran, and the worker's
// standby process records when the worker died. If the standby was killed too, or the disk was full,
// the next worker may be able to identify those processes only by their MBX_TASK_ID variable.
package worker

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// maxAttempts is how many workers may take a task and die, before the next one gives up on it.
const maxAttempts = 3

// A Worker serves one mailbox.
type Worker struct {
	// Open calls fn with the mailbox's agent, which is valid only during the call.
	Open func(ctx context.Context, fn func(host.Agent) error) error

	Command []string      // the program and its arguments
	Dir     string        // the absolute path at which each command runs
	Home    string        // the absolute path of the host's folder
	Mailbox string        // the mailbox of Open
	Jobs    int           // the most commands that run at once
	Lease   time.Duration // renewed while a command runs
	Timeout time.Duration // of one command; zero means no limit
	Retries int           // how often a task whose command fails is tried again; zero also means no pauses
	Ready   func()        // called before the first task is taken
	Log     *slog.Logger
	Stderr  io.Writer        // receives the commands' standard error; it may fail, but must not block for long
	Now     func() time.Time // nil means time.Now

	// AllowKeysInFolder lets commands run although Dir contains the host's keys.
	AllowKeysInFolder bool

	// StderrFile, if not nil, receives the standard error of the processes that outlast the worker, unless it is a pipe or a socket.
	StderrFile *os.File

	problems []string // of the daemon, as last logged
	system   string   // from systemID; "" if that failed
	cursor   host.NextCursor
	death    deathFile
	reaper   reaper
	status   *statusFile
	stderr   *stderrPipe
	streak   *failureStreak
}

// now returns the time in UTC. That also drops the monotonic reading, which does not advance during sleep.
func (w *Worker) now() time.Time {
	if w.Now != nil {
		return w.Now().UTC()
	}
	return time.Now().UTC()
}

// Run works until ctx ends, and then returns nil. It fails if the command cannot be started, if CheckFolder
// fails before a task, or if the mailbox or host is gone. In each case it first stops the running commands
// and gives their tasks back.
func (w *Worker) Run(ctx context.Context) (err error) {
	if err := checkInterpreter(w.Dir, w.Command); err != nil {
		return fmt.Errorf("cannot start the command: %w", err)
	}
	w.status, w.streak = &statusFile{home: w.Home, log: w.Log}, &failureStreak{worker: w}
	if w.death, err = createDeathFile(w.Home, w.Mailbox); err != nil {
		w.Log.Warn("cannot create the standby's file, so a command's children may outlast this worker's death", "err", err)
	}
	defer func() { err = errors.Join(err, w.death.release()) }()
	if w.system, err = systemID(); err != nil {
		w.Log.Warn("cannot identify this boot, so a command's children may outlast this worker's death", "err", err)
	}
	if w.stderr, err = w.newStderrPipe(); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, w.stderr.close(), w.status.close()) }()
	defer w.reaper.start(w.Log)()
	w.status.update(func(s *Status) {
		*s = Status{Mailbox: w.Mailbox, PID: os.Getpid(), StartedAt: w.now(), Jobs: w.Jobs, Running: []RunningTask{}}
	})
	if err := w.Open(context.WithoutCancel(ctx), func(a host.Agent) error { return a.MarkServed(context.WithoutCancel(ctx)) }); err != nil {
		w.Log.Warn("cannot record that the mailbox has a worker; will retry with its first task", "err", err)
	}
	if err := w.cleanUpLocks(ctx); err != nil {
		w.Log.Warn("cannot clean up after a worker that has died", "err", err)
	}
	w.Ready()
	jobs, jobCtx := errgroup.WithContext(ctx)
	jobs.Go(func() error { return w.takeTasks(jobCtx, jobs) })
	return jobs.Wait()
}

// takeTasks takes a task whenever a job is free.
func (w *Worker) takeTasks(ctx context.Context, jobs *errgroup.Group) error {
	busy := make(chan struct{}, w.Jobs)
	for ctx.Err() == nil {
		select {
		case busy <- struct{}{}:
		case <-ctx.Done():
			return nil
		}
		t, err := w.next(ctx)
		if errors.Is(err, context.Canceled) {
			return nil
		}
		if err != nil {
			return err
		}
		handle := func() error {
			defer func() { <-busy }()
			return t.handle(ctx)
		}
		if t.Claims < maxAttempts {
			jobs.Go(handle)
			continue
		}
		// Take nothing else during a last attempt. Otherwise a task that kills workers would
		// use up the attempts of the tasks beside it.
		if err := handle(); err != nil {
			return err
		}
	}
	return nil
}

// next waits for a task that can be read and that no other job on this machine has, and locks it.
func (w *Worker) next(ctx context.Context) (t *task, err error) {
	q := host.NextQuery{Lease: w.Lease, SkipAwaited: true, Cursor: &w.cursor, Wait: &host.Wait{Idle: w.logDaemonProblems}}
	for t == nil {
		if err := w.streak.awaitEndOfPause(ctx); err != nil {
			return nil, err
		}
		err := w.retry(ctx, "take a task", func(a host.Agent) error {
			if t != nil { // only closing the host has failed
				return nil
			}
			q.Worker = w.status.lockID()
			m, found, err := w.skipNotices(ctx, a, q)
			if found {
				t, err = w.lockTask(context.WithoutCancel(ctx), a, m)
			}
			return err
		})
		if err != nil && t == nil {
			return nil, err
		}
	}
	return t, nil
}

// skipNotices acks replies and notices until it has leased a task. They share one call of Open, which
// checks the home. It returns without a task after a batch, so that Open can load a rotated key.
func (w *Worker) skipNotices(ctx context.Context, a host.Agent, q host.NextQuery) (m host.Message, found bool, err error) {
	const batch = 100
	for range batch {
		if m, err = a.Next(ctx, q); err != nil || m.IsTask() {
			return m, err == nil, err
		}
		if _, err := a.Ack(context.WithoutCancel(ctx), m.ID, "", ""); err != nil && !errors.Is(err, host.ErrNoMessage) {
			return m, false, errors.Join(err, a.Unclaim(context.WithoutCancel(ctx), m))
		}
		w.Log.Info("not a task, so it is acked without an answer", "id", m.ID, "from", m.From, "kind", m.Kind, "subject", m.Subject)
	}
	return m, false, nil
}

// lockTask returns the task for a message that it has leased, or nil if that must not be started now.
func (w *Worker) lockTask(ctx context.Context, a host.Agent, m host.Message) (*task, error) {
	if w.streak.isPaused() { // the pause began during the wait
		return nil, a.Unclaim(ctx, m)
	}
	lock, err := tryLock(lockName{taskLocks, m.Mailbox, m.ID}.pathIn(w.Home))
	if errors.Is(err, errLocked) {
		// Its lease ended while the machine was asleep. That must not count as an attempt.
		return nil, errors.Join(a.Unclaim(ctx, m), a.SetLease(ctx, m.ID, w.Lease))
	}
	if err != nil {
		return nil, errors.Join(err, a.Unclaim(ctx, m))
	}
	t := &task{worker: w, Message: m, lock: lock, log: w.Log.With("id", m.ID, "from", m.From)}
	if err := w.stopLeftovers(lock, m.ID, session.stop); err != nil {
		t.log.Warn("cannot stop the processes of an earlier attempt", "err", err)
	}
	t.stopRequests, err = a.StopRequests(ctx, m.ID)
	if err != nil {
		return nil, errors.Join(err, lock.release())
	}
	// The lock's last holder may have finished or postponed the task since it was leased.
	current, err := a.Read(ctx, m.ID)
	if err == nil && current.Claims > 0 && current.Failures == m.Failures && !current.SenderRemoved {
		return t, nil
	}
	if errors.Is(err, host.ErrNoMessage) {
		err = nil
	}
	return nil, errors.Join(err, lock.release())
}

func (w *Worker) logDaemonProblems(s host.DaemonStatus) error {
	var problems []string
	if s.Runs || s.Missing { // a host without peers needs no daemon
		problems = s.MailProblems()
	}
	for _, problem := range problems {
		if !slices.Contains(w.problems, problem) {
			w.Log.Warn(problem)
		}
	}
	w.problems = problems
	return nil
}

// retry calls fn until it succeeds, fails permanently or ctx ends. It calls fn at least once, so that
// a worker that is stopping still stores its result.
func (w *Worker) retry(ctx context.Context, action string, fn func(host.Agent) error) error {
	for failures := 0; ; failures++ {
		err := w.Open(context.WithoutCancel(ctx), fn)
		if err == nil || isPermanent(err) || ctx.Err() != nil {
			return err
		}
		w.status.update(func(s *Status) { s.MailProblem = fmt.Sprintf("cannot %s: %v", action, err) })
		w.Log.Error("cannot "+action+"; will retry", "err", err)
		_ = backoff.Sleep(ctx, backoff.Double(time.Second, time.Minute, failures)) // the next attempt is then the last
		w.status.update(func(s *Status) { s.MailProblem = "" })                    // an attempt that works may wait long for a task
	}
}

// isPermanent reports whether a retry is pointless. A busy host.db and a full disk are not permanent.
func isPermanent(err error) bool {
	return errkind.Of(err) != errkind.ErrFailed || errors.Is(err, hostdb.ErrNoDB) || errors.Is(err, host.ErrDamagedDB)
}
