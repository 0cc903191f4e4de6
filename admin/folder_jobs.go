package admin

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"time"

	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/relay/safefile"
)

type jobFunc = func(ctx context.Context, t *jobs.Task) (string, error)

// inFolder wraps a job that works in the backup folder. Such jobs run one at a time,
// since they share the folder's free space, and fail while the folder does not respond.
func (l *Local) inFolder(do jobFunc) jobFunc {
	return func(ctx context.Context, t *jobs.Task) (string, error) {
		if err := l.folderReady(ctx); errors.Is(err, safefile.ErrNotResponding) {
			return "", err
		}
		detail, err := l.runAbandonable(ctx, t, true, func(ctx context.Context, t *jobs.Task) (string, error) {
			if err := l.enter(ctx); err != nil {
				return "", err
			}
			defer l.leave()
			return do(ctx, t)
		})
		if err == nil { // a failure has its own alert
			_ = l.watchFolder(ctx) // the disk job repeats it, and reports errors
		}
		return detail, err
	}
}

// onFile wraps a job that works on a file of the operator's choice.
func (l *Local) onFile(do jobFunc) jobFunc {
	return func(ctx context.Context, t *jobs.Task) (string, error) { return l.runAbandonable(ctx, t, false, do) }
}

func (l *Local) runAbandonable(ctx context.Context, t *jobs.Task, watch bool, do jobFunc) (string, error) {
	type outcome struct {
		detail string
		result any
	}
	own := *t // an abandoned job must not write to t
	o, err := abandonable(ctx, l, watch, func(ctx context.Context) (outcome, error) {
		detail, err := do(ctx, &own)
		return outcome{detail, own.Result}, err
	})
	t.Result = o.result
	return o.detail, err
}

// abandonable runs fn, and stops waiting for it if it does not return soon after ctx
// ends: it is then blocked in a file system. With watch, fn is also cancelled when the
// backup folder stops responding.
func abandonable[T any](ctx context.Context, l *Local, watch bool, fn func(context.Context) (T, error)) (T, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var value, zero T
	done := make(chan error, 1)
	go func() {
		err := errors.New("the job exited without a result")
		defer func() {
			if p := recover(); p != nil {
				err = fmt.Errorf("panic: %v", p)
				l.o.Backups.Log.Error("a job panicked", "panic", p, "stack", string(debug.Stack()))
			}
			done <- err
		}()
		value, err = fn(ctx)
	}()
	tick := time.NewTicker(jobTimeouts * l.o.FolderTimeout)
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
			if err := l.viewFolder(ctx, hungTimeouts*l.o.FolderTimeout).err; errors.Is(err, safefile.ErrNotResponding) {
				cancel(err)
			}
		}
	}
	select {
	case err := <-done:
		return value, err
	case <-time.After(l.o.FolderTimeout): // the next start removes what it leaves
		return zero, context.Cause(ctx)
	}
}
