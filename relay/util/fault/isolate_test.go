package fault_test

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/fault"
)

// returnsAfter returns a function that ignores its context, and returns 1 after a delay.
func returnsAfter(delay time.Duration) func(context.Context) (int, error) {
	return func(context.Context) (int, error) {
		time.Sleep(delay)
		return 1, nil
	}
}

func TestWait(t *testing.T) {
	const timeout, grace = 10 * time.Second, time.Second
	errOwn, errSlow := errors.New("its own error"), errors.New("too slow")
	tests := []struct {
		name  string
		fn    func(context.Context) (int, error)
		value int
		err   error
		took  time.Duration
	}{
		{"returns", returnsAfter(time.Second), 1, nil, time.Second},
		{"fails with a value", func(context.Context) (int, error) { return 2, errOwn }, 2, errOwn, 0},
		{"obeys its context", func(ctx context.Context) (int, error) { <-ctx.Done(); return 0, errOwn }, 0, errOwn, timeout},
		{"returns in the grace period", returnsAfter(timeout + grace/2), 1, nil, timeout + grace/2},
		{"hangs", returnsAfter(time.Hour), 0, errSlow, timeout + grace},
		{"exits", func(context.Context) (int, error) { runtime.Goexit(); return 1, nil }, 0, fault.ErrExited, 0},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeoutCause(t.Context(), timeout, errSlow)
				defer cancel()
				began := time.Now()
				value, err := fault.Isolate(ctx, nil, tt.fn).Wait(ctx, grace)
				if took := time.Since(began); value != tt.value || !errors.Is(err, tt.err) || took != tt.took {
					t.Errorf("got %d, %v after %s; want %d, %v after %s", value, err, took, tt.value, tt.err, tt.took)
				}
				time.Sleep(time.Hour)
			})
		})
	}
}

func TestWaitPrefersAResultToAnEndedContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		call := fault.Isolate(ctx, nil, returnsAfter(0))
		synctest.Wait()
		cancel()
		for range 100 {
			if value, err := call.Wait(ctx, 0); value != 1 || err != nil {
				t.Fatalf("got %d, %v; want the result", value, err)
			}
		}
	})
}

func TestPanicIsLoggedWithoutAWaiter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		call := fault.Isolate(t.Context(), slog.New(slog.NewTextHandler(&out, nil)), func(context.Context) (int, error) { panic("boom") })
		synctest.Wait()
		if got := out.String(); !strings.Contains(got, "panic=boom") || !strings.Contains(got, t.Name()) {
			t.Errorf("got the log %q; want the panic and its stack", got)
		}
		if _, err := call.Wait(t.Context(), 0); err == nil || err.Error() != "panic: boom" {
			t.Errorf("got %v; want the panic", err)
		}
	})
}

func TestSingleStartsAgainOnlyAfterACallHasEnded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var single fault.Single[int]
		quiet := slog.New(slog.DiscardHandler)
		first, _ := single.Isolate(t.Context(), quiet, func(context.Context) (int, error) {
			time.Sleep(time.Hour)
			panic("boom")
		})
		if call, started := single.Isolate(t.Context(), quiet, returnsAfter(0)); started || call != first {
			t.Errorf("got started %v; want the running call", started)
		}
		if _, err := first.Wait(t.Context(), 0); err == nil {
			t.Error("got no error; want the panic")
		}
		call, started := single.Isolate(t.Context(), quiet, returnsAfter(0))
		if value, err := call.Wait(t.Context(), 0); !started || value != 1 || err != nil {
			t.Errorf("got started %v, %d, %v; want a new result", started, value, err)
		}
	})
}

func TestShareCallsOnceWhileItHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var single fault.Single[int]
		var calls atomic.Int64
		for range 3 {
			began := time.Now()
			_, err := single.Share(t.Context(), nil, time.Second, func(ctx context.Context) (int, error) {
				calls.Add(1)
				return returnsAfter(time.Hour)(ctx)
			})
			if took := time.Since(began); !errors.Is(err, context.DeadlineExceeded) || took != time.Second {
				t.Errorf("got %v after %s; want a timeout after 1s", err, took)
			}
		}
		if calls.Load() != 1 {
			t.Errorf("got %d calls; want 1", calls.Load())
		}
		time.Sleep(time.Hour)
	})
}

func TestShareOutlivesTheCallerThatStartedIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var single fault.Single[int]
		read := func(ctx context.Context) (int, error) {
			if _, limited := ctx.Deadline(); !limited {
				return 0, errors.New("no deadline")
			}
			time.Sleep(time.Second)
			return 1, ctx.Err()
		}
		first, cancel := context.WithCancel(t.Context())
		var group sync.WaitGroup
		defer group.Wait()
		group.Go(func() {
			if _, err := single.Share(first, nil, time.Minute, read); !errors.Is(err, context.Canceled) {
				t.Errorf("the first caller: got %v; want it cancelled", err)
			}
		})
		synctest.Wait()
		cancel()
		if value, err := single.Share(t.Context(), nil, time.Minute, func(context.Context) (int, error) { return 2, nil }); value != 1 || err != nil {
			t.Errorf("the second caller: got %d, %v; want the first call's result", value, err)
		}
	})
}
