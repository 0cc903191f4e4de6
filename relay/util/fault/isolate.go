package fault

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"
	"sync"
	"time"
)

// ErrExited is the error of a function that called runtime.Goexit. Its text follows a subject.
var ErrExited = errors.New("exited without a result")

// ErrPanic matches the error of a function that panicked.
var ErrPanic = errors.New("panic")

// Call is a function that runs in its own goroutine. Any number of callers may wait for it.
type Call[T any] struct {
	done  chan struct{} // closed once value and err are final
	value T
	err   error
}

// Isolate starts fn in its own goroutine, so that the caller survives if fn hangs or panics.
// Use it for work that a context cannot interrupt, such as a system call on a network share.
//
// A panic becomes the error "panic: VALUE". It is also written to log with its stack, because
// the caller may have stopped waiting. A nil log means slog.Default.
func Isolate[T any](ctx context.Context, log *slog.Logger, fn func(context.Context) (T, error)) *Call[T] {
	c := &Call[T]{done: make(chan struct{})}
	go c.run(ctx, log, fn)
	return c
}

func (c *Call[T]) run(ctx context.Context, log *slog.Logger, fn func(context.Context) (T, error)) {
	defer close(c.done)
	defer func() {
		if p := recover(); p != nil {
			c.err = fmt.Errorf("%w: %v", ErrPanic, p)
			cmp.Or(log, slog.Default()).Error("a call panicked", "panic", fmt.Sprint(p), "stack", string(debug.Stack()))
		}
	}()
	c.err = ErrExited // unless fn returns
	c.value, c.err = fn(ctx)
}

// Wait returns the call's result. If the call is still running grace after ctx has ended, Wait
// returns the cause of ctx instead, and the call keeps running. The grace period lets a function
// that obeys ctx return its own error, which usually says more.
func (c *Call[T]) Wait(ctx context.Context, grace time.Duration) (T, error) {
	select {
	case <-c.done:
	case <-ctx.Done():
		select {
		case <-c.done:
		case <-time.After(grace):
		}
	}
	if c.isRunning() {
		var zero T
		return zero, context.Cause(ctx)
	}
	return c.value, c.err
}

func (c *Call[T]) isRunning() bool {
	select {
	case <-c.done:
		return false
	default:
		return true
	}
}

// Single runs at most one call at a time, so that work which hangs blocks only one goroutine
// however often it is requested. The zero value is ready, and is safe for concurrent use.
type Single[T any] struct {
	mu   sync.Mutex
	last *Call[T]
}

// Isolate is like the function [Isolate], unless an earlier call is still running. It then
// returns that call and false, and does not call fn.
func (s *Single[T]) Isolate(ctx context.Context, log *slog.Logger, fn func(context.Context) (T, error)) (c *Call[T], started bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.last != nil && s.last.isRunning() {
		return s.last, false
	}
	s.last = Isolate(ctx, log, fn)
	return s.last, true
}

// Share returns the result of the running call, or else of a new call of fn. It returns
// context.DeadlineExceeded after timeout. Other callers may need the result too, so fn's
// context has the same timeout, but does not end with ctx.
func (s *Single[T]) Share(ctx context.Context, log *slog.Logger, timeout time.Duration, fn func(context.Context) (T, error)) (T, error) {
	call, _ := s.Isolate(context.WithoutCancel(ctx), log, func(ctx context.Context) (T, error) {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		return fn(ctx)
	})
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return call.Wait(limited, 0)
}
