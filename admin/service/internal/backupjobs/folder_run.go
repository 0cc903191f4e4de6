package backupjobs

import (
	"context"
	"errors"
	"sync"

	"github.com/agentmbx/agentmbx/relay/util/backoff"
	"github.com/agentmbx/agentmbx/relay/util/fault"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// runExclusive runs a job that works in the backup folder. Such jobs run one at a time,
// since they share the folder's free space, and fail while the folder does not respond.
func (f *folder) runExclusive(ctx context.Context, job func(context.Context) (Outcome, error)) (Outcome, error) {
	if err := f.checkReady(ctx); errors.Is(err, safefile.ErrNotResponding) {
		return Outcome{}, err
	}
	o, err := f.runInFolder(ctx, func(ctx context.Context) (Outcome, error) {
		if err := f.acquire(ctx); err != nil {
			return Outcome{}, err
		}
		defer f.release()
		return job(ctx)
	})
	if err == nil { // the job has changed the folder
		f.scanNow(ctx, jobTimeouts*f.FolderTimeout)
	}
	return o, err
}

// runOnFile runs a job that does not depend on the backup folder, but whose file may hang too.
// It abandons a job that does not return soon after ctx ends. The next start removes what such
// a job leaves.
func (f *folder) runOnFile(ctx context.Context, job func(context.Context) (Outcome, error)) (Outcome, error) {
	return fault.Isolate(ctx, f.Log, job).Wait(ctx, f.FolderTimeout)
}

// asCheck makes a job claim the space of its scratch files; see backup.Folder.ClaimScratch.
func (e *env) asCheck(job func(context.Context) (Outcome, error)) func(context.Context) (Outcome, error) {
	return func(ctx context.Context) (_ Outcome, err error) {
		ctx, release := e.Folder.ClaimScratch(ctx, e.Serving.Load() && !e.Store.IsShared())
		defer func() { err = release(err) }()
		return job(ctx)
	}
}

// runInFolder is like runOnFile, but also cancels fn when the backup folder stops responding.
func (f *folder) runInFolder[T any](ctx context.Context, fn func(context.Context) (T, error)) (T, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	var watcher sync.WaitGroup
	defer watcher.Wait()
	defer cancel(nil)
	watcher.Go(func() { cancel(f.awaitHang(ctx)) })
	return fault.Isolate(ctx, f.Log, fn).Wait(ctx, f.FolderTimeout)
}

// awaitHang returns the folder's error once it stops responding, or nil when ctx ends.
func (f *folder) awaitHang(ctx context.Context) error {
	for backoff.Sleep(ctx, jobTimeouts*f.FolderTimeout) == nil {
		if err := f.scanNow(ctx, hungTimeouts*f.FolderTimeout).err; errors.Is(err, safefile.ErrNotResponding) {
			return err
		}
	}
	return nil
}
