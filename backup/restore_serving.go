package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// This file has the steps that differ with RestoreOptions.Serving.

// awaitsClose reports whether the job is preparing beside a store that will then be closed.
func (job *restoreJob) awaitsClose() bool { return job.Serving != nil && !job.dryRun }

// pause ends the work beside the open store. It syncs the copy, so that the merge need not.
func (job *restoreJob) pause() (err error) {
	if err := errors.Join(job.copy.awaitSync(), safefile.Sync(job.newPath)); err != nil {
		return err
	}
	job.workHandle, err = os.Open(job.workDir)
	return err
}

// resume checks what may have changed between pause and the closing of the store.
func (job *restoreJob) resume(ctx context.Context) error {
	job.current = currentStore{checkedOpen: job.current.checkedOpen}
	if job.Serving.Damage() != nil {
		job.current.checkedOpen = nil
	}
	job.receipt.From, job.receipt.Before = "", nil
	job.Serving, job.HadLock, job.beganWriting = nil, true, false
	job.Reclaimer.InBucket = nil // reading backups there would prolong the outage
	job.setStartTime()
	if err := job.checkStoreDir(); err != nil {
		return err
	}
	if err := job.reclaimWorkDir(); err != nil {
		return err
	}
	if err := job.checkAccess(ctx); err != nil {
		return err
	}
	return job.prepareFiles(ctx)
}

// ownsWorkDir returns false if another command has swept the work folder since pause. It may have
// taken the store's lock as the relay released it, and may have made a work folder of its own.
func (job *restoreJob) ownsWorkDir() (bool, error) {
	if job.workHandle == nil {
		return true, nil
	}
	own, ownErr := job.workHandle.Stat()
	found, foundErr := os.Lstat(job.workDir)
	if err := errors.Join(ownErr, foundErr); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return false, err
	}
	return os.SameFile(own, found), nil
}

// reclaimWorkDir starts again with an empty work folder if another command has used the store.
func (job *restoreJob) reclaimWorkDir() error {
	owned, err := job.ownsWorkDir()
	if err != nil {
		return err
	}
	if !owned {
		job.copy, job.current = workingCopy{}, currentStore{}
		if err := job.sweepEarlier(); err != nil {
			return err
		}
		if err := safefile.Mkdir(job.workDir, 0o700); err != nil {
			return err
		}
	}
	return job.closeWorkHandle()
}

func (job *restoreJob) closeWorkHandle() error {
	handle := job.workHandle
	if handle == nil {
		return nil
	}
	job.workHandle = nil
	return handle.Close()
}

// checkServing is checkCurrent for an open store, whose key and lock need no check.
func (job *restoreJob) checkServing(ctx context.Context, file fs.FileInfo) error {
	err := job.Serving.View(ctx, func(r store.Reader) (err error) {
		if job.current.info, err = r.Info(); err != nil {
			return err
		}
		job.receipt.From = job.current.info.Epoch
		totals, err := r.Totals()
		if err == nil {
			job.receipt.Before = &totals
		}
		return err
	})
	if err != nil {
		return err
	}
	job.current.path = job.dbPath
	if err := job.Serving.Signed(ctx, func(s sqlite.Signed) error {
		_ = job.checked.CheckRecord(s) // checkCurrent deals with an invalid record
		return nil
	}); err != nil {
		return err
	}
	if err := job.Serving.Check(ctx); err != nil {
		return err
	}
	job.current.checkedOpen = file
	return nil
}

// salvageServing salvages a copy of the damaged store. The restore itself needs no copy, so the
// preview goes on without one.
func (job *restoreJob) salvageServing(ctx context.Context) error {
	if job.awaitsClose() {
		return nil
	}
	path := filepath.Join(job.workDir, "current.db")
	size, err := job.Serving.Size(ctx)
	if err == nil {
		err = job.requireFree(ctx, size.Data+size.Log+journalEstimate)
	}
	if err == nil {
		err = job.Serving.CopyForSalvage(ctx, path, func(done, total int64) { job.Progress("copy the current store", done, total) })
	}
	job.current.path = ""
	if err == nil {
		return job.salvageCurrent(ctx, path)
	}
	job.current.previewErr, job.receipt.Before = err, nil // so that the newer mail is shown as unknown
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove the copy of the current store: %w", err)
	}
	return ctx.Err()
}

// mergeCurrent merges the current store, or what was salvaged of it, into the new one.
func (job *restoreJob) mergeCurrent(ctx context.Context, o sqlite.RestoreOptions) (sqlite.MergeResult, error) {
	if job.Serving != nil && job.current.path != "" {
		return job.Serving.PreviewRestore(ctx, job.newPath, o)
	}
	return sqlite.PrepareRestore(ctx, job.newPath, job.current.path, o)
}
