package testkit

import (
	"testing"
	"time"
)

// Timeout is how long a test waits for something that must happen. Only a test
// that fails waits this long, so it allows for a loaded machine under the race
// detector.
const Timeout = 5 * time.Minute

// WaitUntil calls done until it returns true, and ends the test after Timeout.
// what completes the sentence "timed out waiting until".
func WaitUntil(t testing.TB, what string, done func() bool) {
	t.Helper()
	WaitWithin(t, Timeout, what, done)
}

// WaitWithin is WaitUntil with another limit. Use it only where a timer in the
// code under test would make done true before Timeout, and so hide a fault.
func WaitWithin(t testing.TB, limit time.Duration, what string, done func() bool) {
	t.Helper()
	start := time.Now()
	for !done() {
		waited := time.Since(start)
		if waited > limit {
			t.Fatalf("timed out waiting until %s", what)
		}
		// The pause grows, so that a costly done does not load the machine.
		time.Sleep(min(time.Millisecond+waited/10, time.Second))
	}
}

// Receive returns the next value from c, or the zero value if c is closed. It
// ends the test after Timeout.
func Receive[T any](t testing.TB, what string, c <-chan T) (v T) {
	t.Helper()
	select {
	case v = <-c:
	case <-time.After(Timeout):
		t.Fatalf("timed out waiting for %s", what)
	}
	return v
}
