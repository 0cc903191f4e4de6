// Package worker runs a command for each task in a mailbox, and replies with the command's output.
// host.Agent selects and leases the messages, and ensures that each gets one reply.
package worker

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/errkind"
	"github.com/agentmbx/agentmbx/relay/backoff"
	"github.com/agentmbx/agentmbx/relay/host"
)

// maxAttempts is how many workers may take a task and die, before the next one gives up on it.
const maxAttempts = 3

// A Worker serves one mailbox.
type Worker struct {
	// Open calls fn with the mailbox's agent, which is valid only during the call.
	Open func(ctx context.Context, fn func(host.Agent) error) error

	Command []string      // the program and its arguments
	Home    string        // the host's folder
	Jobs    int           // the most commands that run at once
	Lease   time.Duration // renewed while a command runs
	Timeout time.Duration // of one command; zero means no limit
	Log     *slog.Logger
	Stderr  io.Writer // receives the commands' standard error

	problems []string // of the daemon, as last logged
	running  sync.Map // has the IDs of the messages that are being handled
}

// Run works until ctx ends, and then returns nil. It fails if the command cannot be started, or if the
// mailbox or host is gone. In each case it first stops the running commands and gives their tasks back.
func (w *Worker) Run(ctx context.Context) error {
	jobs, jobCtx := errgroup.WithContext(ctx)
	jobs.Go(func() error { return w.takeTasks(jobCtx, jobs) })
	return jobs.Wait()
}

// takeTasks takes a message whenever a job is free.
func (w *Worker) takeTasks(ctx context.Context, jobs *errgroup.Group) error {
	busy := make(chan struct{}, w.Jobs)
	for ctx.Err() == nil {
		select {
		case busy <- struct{}{}:
		case <-ctx.Done():
			return nil
		}
		m, err := w.next(ctx)
		if errors.Is(err, context.Canceled) {
			return nil
		}
		if err != nil {
			return err
		}
		w.running.Store(m.ID, true)
		handle := func() error {
			defer func() { <-busy }()
			defer w.running.Delete(m.ID)
			return w.handle(ctx, m)
		}
		if m.Claims < maxAttempts {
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

// next waits for a message that can be read, and that this worker is not handling already.
func (w *Worker) next(ctx context.Context) (m host.Message, err error) {
	q := host.NextQuery{Lease: w.Lease, SkipAwaited: true, Wait: &host.Wait{Idle: w.logDaemonProblems}}
	err = w.retry(ctx, "take a task", func(a host.Agent) (err error) {
		for {
			if m, err = a.Next(ctx, q); err != nil {
				return err
			}
			if _, isRunning := w.running.Load(m.ID); !isRunning {
				return nil
			}
			// Its lease ended while the machine was asleep. That must not count as an attempt.
			if err := errors.Join(a.Unclaim(ctx, m), a.SetLease(ctx, m.ID, w.Lease)); err != nil {
				return err
			}
		}
	})
	return m, err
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
		w.Log.Error("cannot "+action+"; will retry", "err", err)
		_ = backoff.Sleep(ctx, backoff.Double(time.Second, time.Minute, failures)) // the next attempt is then the last
	}
}

// isPermanent reports whether a retry is pointless. A busy host.db and a full disk are not permanent.
func isPermanent(err error) bool {
	return errkind.Of(err) != errkind.KindFailed || errors.Is(err, host.ErrNoDB) || errors.Is(err, host.ErrDamagedDB)
}

// handle finishes a message, or gives it back if ctx ends first.
func (w *Worker) handle(ctx context.Context, m host.Message) error {
	t := &task{worker: w, Message: m, log: w.Log.With("id", m.ID, "from", m.From)}
	var err error
	switch {
	case !isTask(m):
		t.log.Info("not a task, so it is acked without an answer", "kind", m.Kind, "subject", m.Subject)
		err = t.ack(ctx, "")
	case m.Claims > maxAttempts:
		err = t.fail(ctx, "Three workers took this task and stopped before they had finished it. It was not started again.")
	default:
		err = t.run(ctx)
	}
	if errors.Is(err, host.ErrNoMessage) { // it was acked and pruned, or host.db was restored
		t.log.Warn("the task is no longer in the mailbox", "err", err)
		return nil
	}
	return err
}

// isTask reports whether m gets a reply. Replies and notices get none unless they ask for one,
// or two workers would reply to each other for ever.
func isTask(m host.Message) bool {
	switch m.Kind {
	case "reply", "status", "alert":
		return m.NeedsReply
	case "message":
		return m.NeedsReply || m.ReplyTo == ""
	}
	return true
}
