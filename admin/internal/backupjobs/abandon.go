package backupjobs

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"time"

	"github.com/agentmbx/agentmbx/relay/safefile"
)

// runExclusive runs a job that works in the backup folder. Such jobs run one at a time,
// since they share the folder's free space, and fail while the folder does not respond.
func (f *folder) runExclusive(ctx context.Context, job func(context.Context) (Outcome, error)) (Outcome, error) {
	if err := f.checkReady(ctx); errors.Is(err, safefile.ErrNotResponding) {
		return Outcome{}, err
	}
	o, err := runAbandonable(ctx, f, true, func(ctx context.Context) (Outcome, error) {
		if err := f.acquire(ctx); err != nil {
			return Outcome{}, err
		}
		defer f.inUse.release()
		return job(ctx)
	})
	if err == nil { // a failure has its own alert
		_ = f.checkHealth(ctx) // the disk job repeats it, and reports errors
	}
	return o, err
}

// runOnFile runs a job that does not depend on the backup folder, but whose file may hang too.
func (f *folder) runOnFile(ctx context.Context, job func(context.Context) (Outcome, error)) (Outcome, error) {
	return runAbandonable(ctx, f, false, job)
}

// runAbandonable runs fn, and stops waiting for it if it does not return soon after ctx
// ends: it is then blocked in a file system. With watch, fn is also cancelled when the
// backup folder stops responding.
func runAbandonable[T any](ctx context.Context, f *folder, watch bool, fn func(context.Context) (T, error)) (T, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var value, zero T
	done := make(chan error, 1)
	go func() {
		err := errors.New("the job exited without a result")
		defer func() {
			if p := recover(); p != nil {
				err = fmt.Errorf("panic: %v", p)
				f.Log.Error("a job panicked", "panic", p, "stack", string(debug.Stack()))
			}
			done <- err
		}()
		value, err = fn(ctx)
	}()
	tick := time.NewTicker(jobTimeouts * f.FolderTimeout)
	defer tick.Stop()
	for ctx.Err() == nil {
		select {
		case err := <-done:
			return value, err
		case <-ctx.Done():
		case <-tick.C:
			if !watch {
				continue
			}
			if err := f.scanNow(ctx, hungTimeouts*f.FolderTimeout).err; errors.Is(err, safefile.ErrNotResponding) {
				cancel(err)
			}
		}
	}
	select {
	case err := <-done:
		return value, err
	case <-time.After(f.FolderTimeout): // the next start removes what it leaves
		return zero, context.Cause(ctx)
	}
}
