package safefile

import (
	"context"
	"errors"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/fault"
)

// ErrNotResponding means that a file system call did not return in time. Its text
// follows the path.
var ErrNotResponding = errors.New("is not responding")

// Within returns the result of fn, or ErrNotResponding after timeout. A call into a
// hung network share cannot be cancelled, so fn keeps running: do not retry in a loop.
// If fn panics, so does Within, because many callers ignore the errors of an optional folder.
func Within[T any](timeout time.Duration, fn func() (T, error)) (T, error) {
	ctx, cancel := context.WithTimeoutCause(context.Background(), timeout, ErrNotResponding)
	defer cancel()
	value, err := fault.Isolate(ctx, nil, func(context.Context) (T, error) { return fn() }).Wait(ctx, 0)
	if errors.Is(err, fault.ErrPanic) {
		panic(err)
	}
	return value, err
}
