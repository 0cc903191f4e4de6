package worker

import (
	"context"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/backoff"
)

// retryDelay returns how long a task waits after a failure, given the number of its earlier ones.
// The delays grow until a few retries outlast an allowance that is renewed after some hours.
func retryDelay(failures int) time.Duration {
	return backoff.Step(failures, 2*time.Second, 10*time.Second, 30*time.Second, 2*time.Minute, 10*time.Minute, 30*time.Minute, time.Hour)
}

// These limit how long a task that would succeed waits because of other tasks' failures. A retry that
// fails is weak evidence of an outage, because its task may be the cause.
const (
	maxPause           = 5 * time.Minute
	maxPauseAfterRetry = 10 * time.Second
)

// failureStreak counts the commands that have failed in a row, and pauses a worker that has retries.
// One task never causes a pause by itself, because that task may be the cause.
type failureStreak struct {
	worker *Worker

	mu       sync.Mutex
	failures int
	onlyTask string // the task that has had all the failures, or "" if several have
	pauses   int
	until    time.Time // the end of the last pause
}

// recordFailure counts a command that has failed, and starts a pause if that is due.
func (f *failureStreak) recordFailure(t *task, failure string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case f.failures == 0:
		f.onlyTask = t.ID
	case f.onlyTask != t.ID:
		f.onlyTask = ""
	}
	f.failures++
	mayPause := f.worker.Retries > 0 && f.onlyTask == ""
	if mayPause && f.remaining() == 0 { // parallel jobs that fail together cause one pause
		pause := min(retryDelay(f.pauses), maxPause)
		if t.Failures == 0 {
			f.pauses++
		} else {
			pause = min(pause, maxPauseAfterRetry)
		}
		f.until = f.worker.now().Add(pause)
		f.worker.Log.Warn("paused, because several tasks have failed in a row", "failures", f.failures, "duration", pause)
	}
	f.publish(failure)
}

// recordSuccess ends the streak and any pause.
func (f *failureStreak) recordSuccess() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.failures > 0 {
		f.failures, f.pauses, f.until = 0, 0, time.Time{}
		f.publish("")
	}
}

func (f *failureStreak) publish(lastFailure string) {
	f.worker.status.update(func(s *Status) { s.Failures, s.PausedUntil, s.LastFailure = f.failures, f.until, lastFailure })
}

// remaining returns the rest of the pause. The caller must hold f.mu.
func (f *failureStreak) remaining() time.Duration {
	rest := f.until.Sub(f.worker.now())
	if rest < 0 || rest > maxPause { // the clock may have been set back
		return 0
	}
	return rest
}

// isPaused reports whether the worker must not start a task now.
func (f *failureStreak) isPaused() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.remaining() > 0
}

// awaitEndOfPause reads the clock repeatedly, because a timer does not advance while the machine sleeps.
func (f *failureStreak) awaitEndOfPause(ctx context.Context) error {
	const interval = 250 * time.Millisecond
	for f.isPaused() {
		if err := backoff.Sleep(ctx, interval); err != nil {
			return err
		}
	}
	return nil
}
