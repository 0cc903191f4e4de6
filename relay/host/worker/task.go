package worker

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// task is a message that a worker has leased and locked.
type task struct {
	host.Message
	worker       *Worker
	log          *slog.Logger
	lock         lockFile // has no file once it is released
	record       lockFile // has its commandRecord, once the command has started
	stopRequests int      // when it was taken; see host.Agent.StopRequests
	session      session  // of its command, once that has started
}

// The reasons to stop a command while the worker goes on.
var (
	errSenderRemoved = errors.New("its sender's host was removed or paused")
	errTaskGone      = errors.New("it is no longer in the mailbox")
	errStopRequested = errors.New("it has had a failed reply from outside its command")
)

// handle finishes the task, or gives it back if ctx ends first.
func (t *task) handle(ctx context.Context) (err error) {
	defer t.unlock()
	if t.Claims > maxAttempts {
		err = t.fail(ctx, "Three workers took this task and stopped before they had finished it. It was not started again.")
	} else {
		err = t.run(ctx)
	}
	if errors.Is(err, host.ErrNoMessage) { // it was acked and pruned, or host.db was restored
		t.log.Warn("the task is no longer in the mailbox", "err", err)
		return nil
	}
	return err
}

// unlock lets other workers start the task. It may be called more than once.
func (t *task) unlock() {
	if err := errors.Join(t.record.release(), t.lock.release()); err != nil {
		t.log.Warn("cannot remove the task's lock file", "err", err)
	}
	t.record, t.lock = lockFile{}, lockFile{}
}

// attempt counts this start of the task, and the earlier ones that failed or whose workers died.
func (t *task) attempt() int { return t.Claims + t.Failures }

// run runs the command and replies. It keeps the lease until the reply is stored.
func (t *task) run(ctx context.Context) error {
	t.log.Info("task started", "subject", t.Subject, "attempt", t.attempt())
	commandCtx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	stopWatching := t.watch(ctx, stop)
	defer stopWatching()
	out := &output{dir: t.worker.outputDir(), prefix: t.Mailbox + "-" + t.ID, onFailure: stop}
	failure, err := t.runCommand(commandCtx, out)
	if err != nil {
		stopWatching()
		return errors.Join(out.discard(), t.abandon(ctx, err, context.Cause(commandCtx)))
	}
	if failure == "" {
		t.worker.streak.recordSuccess()
		return t.sendOutput(ctx, "", out)
	}
	t.worker.streak.recordFailure(t, failure)
	if t.worker.Retries == 0 || out.cut != "" {
		return t.sendOutput(ctx, failure, out)
	}
	if t.Failures >= t.worker.Retries {
		return t.sendOutput(ctx, fmt.Sprintf("%s That was the last of %s.", failure, display.Plural(t.attempt(), "attempt")), out)
	}
	stopWatching() // a renewal would shorten the delay
	if postponed, err := t.postpone(ctx, failure); postponed || err != nil {
		return errors.Join(err, out.discard())
	}
	return t.sendOutput(ctx, failure, out)
}

// abandon ends a task whose command was stopped because of cause, or could not be started.
func (t *task) abandon(ctx context.Context, commandErr, cause error) error {
	if errors.Is(cause, errStopRequested) {
		t.log.Info("task stopped", "cause", cause)
		return t.ack(ctx, "") // the failed reply may have left it open
	}
	t.unlock() // first, because another worker may take the task at once
	ctx = context.WithoutCancel(ctx)
	errRelease := t.worker.Open(ctx, func(a host.Agent) error { return a.Unclaim(ctx, t.Message) })
	if !errors.Is(commandErr, errStopped) {
		return errors.Join(commandErr, errRelease)
	}
	t.log.Info("task stopped and given back", "cause", cause)
	return errRelease
}

// postpone offers a failed task again after a delay. It reports false if the task has had a reply or is acked.
func (t *task) postpone(ctx context.Context, failure string) (postponed bool, err error) {
	isOpen := false
	err = t.worker.retry(ctx, "postpone a task", func(a host.Agent) error {
		m, err := a.Read(context.WithoutCancel(ctx), t.ID)
		isOpen = m.State != host.StateAcked
		return err
	})
	if err != nil || !isOpen {
		return false, err
	}
	t.stopSession(t.session) // those that the command has left must not run beside the next attempt
	delay := retryDelay(t.Failures)
	err = t.worker.retry(ctx, "postpone a task", func(a host.Agent) (err error) {
		if !postponed {
			postponed, err = a.Postpone(context.WithoutCancel(ctx), t.ID, delay)
		}
		return err
	})
	if postponed {
		t.log.Warn("task failed; will retry", "reason", failure, "delay", delay, "retries_left", t.worker.Retries-t.Failures)
	}
	return postponed, err
}

// watch renews the lease until stop is called, which may happen more than once. It calls
// interrupt if the command must not go on.
func (t *task) watch(ctx context.Context, interrupt context.CancelCauseFunc) (stop func()) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx)) // a command takes a while to stop
	var watching sync.WaitGroup
	watching.Go(func() {
		for backoff.Sleep(ctx, t.worker.checkInterval()) == nil {
			err := t.worker.Open(ctx, func(a host.Agent) error { return t.check(ctx, a, interrupt) })
			if errors.Is(err, host.ErrNoMessage) {
				interrupt(errTaskGone)
			} else if err != nil && ctx.Err() == nil {
				t.log.Warn("cannot renew the lease", "err", err)
			}
		}
	})
	return func() {
		cancel()
		watching.Wait()
	}
}

// checkInterval returns how often each running task is checked. Each check reads its message, so the
// interval grows with the number of jobs.
func (w *Worker) checkInterval() time.Duration {
	const least, perJob, most = time.Second, 100 * time.Millisecond, 15 * time.Second
	return min(w.Lease/4, most, max(least, time.Duration(w.Jobs)*perJob))
}

// check calls interrupt if the command must not go on, and renews the lease once a quarter of it has passed.
func (t *task) check(ctx context.Context, a host.Agent, interrupt context.CancelCauseFunc) error {
	m, errRead := a.Read(ctx, t.ID)
	stopRequests, errStops := a.StopRequests(ctx, t.ID)
	if err := errors.Join(errRead, errStops); err != nil {
		return err
	}
	switch {
	case stopRequests > t.stopRequests:
		interrupt(errStopRequested)
	case m.SenderRemoved:
		interrupt(errSenderRemoved)
	}
	lease := t.worker.Lease
	if m.State == host.StateAcked || m.LeasedUntil.Sub(t.worker.now()) > lease*3/4 {
		return nil
	}
	return a.SetWorkerLease(ctx, t.ID, lease, t.worker.status.lockID())
}
