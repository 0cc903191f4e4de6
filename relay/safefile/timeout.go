package safefile

import (
	"context"
	"errors"
	"time"

	"github.com/agentmbx/agentmbx/relay/fault"
)

// ErrNotResponding means that a file system call did not return in time. Its text
// follows the path.
var ErrNotResponding = errors.New("is not responding")

// Within returns the result of fn, or ErrNotResponding after timeout. A call into a
// hung network share cannot be cancelled, so fn keeps running: do not retry in a loop.
// A panic in fn becomes an error; see [fault.Isolate].
func Within[T any](timeout time.Duration, fn func() (T, error)) (T, error) {
	ctx, cancel := context.WithTimeoutCause(context.Background(), timeout, ErrNotResponding)
	defer cancel()
	return fault.Isolate(ctx, nil, func(context.Context) (T, error) { return fn() }).Wait(ctx, 0)
}
