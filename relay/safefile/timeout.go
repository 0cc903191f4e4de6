package safefile

import (
	"errors"
	"time"
)

// ErrNotResponding means that a file system call did not return in time. Its text
// follows the path.
var ErrNotResponding = errors.New("is not responding")

// Within returns the result of fn, or ErrNotResponding after timeout. A call into a
// hung network share cannot be cancelled, so fn keeps running: do not retry in a loop.
func Within[T any](timeout time.Duration, fn func() (T, error)) (T, error) {
	var value, zero T
	done := make(chan error, 1)
	go func() {
		var err error
		value, err = fn()
		done <- err
	}()
	select {
	case err := <-done:
		return value, err
	case <-time.After(timeout):
		return zero, ErrNotResponding
	}
}
