package restore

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

// This file has the steps that differ with Target.Serving.

// awaitsClose reports whether the job is preparing beside a store that will then be closed.
func (j *job) awaitsClose() bool { return j.Serving != nil && !j.DryRun }

// pause ends the work beside the open store. It syncs the copy, so that the merge need not.
func (j *job) pause() (err error) {
	if err := errors.Join(j.copy.awaitSync(), safefile.Sync(j.newPath)); err != nil {
		return err
	}
	j.workHandle, err = os.Open(j.workDir)
	return err
}

// resume checks what may have changed between pause and the closing of the store.
func (j *job) resume(ctx context.Context) error {
	j.current = currentStore{checkedOpen: j.current.checkedOpen}
	if j.Serving.Damage() != nil {
		j.current.checkedOpen = nil
	}
	j.receipt.From, j.receipt.Before = "", nil
	j.Serving, j.HadLock, j.beganWriting = nil, true, false
	j.Reclaimer.InBucket = nil // reading backups there would prolong the outage
	j.setStartTime()
	if err := j.checkStoreDir(); err != nil {
		return err
	}
	if err := j.reclaimWorkDir(); err != nil {
		return err
	}
	if err := j.checkAccess(ctx); err != nil {
		return err
	}
	return j.prepareFiles(ctx)
}

// ownsWorkDir returns false if another command has swept the work folder since pause. It may have
// taken the store's lock as the relay released it, and may have made a work folder of its own.
func (j *job) ownsWorkDir() (bool, error) {
	if j.workHandle == nil {
		return true, nil
	}
	own, ownErr := j.workHandle.Stat()
	found, foundErr := os.Lstat(j.workDir)
	if err := errors.Join(ownErr, foundErr); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return false, err
	}
	return os.SameFile(own, found), nil
}

// reclaimWorkDir starts again with an empty work folder if another command has used the store.
func (j *job) reclaimWorkDir() error {
	owned, err := j.ownsWorkDir()
	if err != nil {
		return err
	}
	if !owned {
		j.copy, j.current = workingCopy{}, currentStore{}
		if err := j.sweepEarlier(); err != nil {
			return err
		}
		if err := safefile.Mkdir(j.workDir, 0o700); err != nil {
			return err
		}
	}
	return j.closeWorkHandle()
}

func (j *job) closeWorkHandle() error {
	handle := j.workHandle
	if handle == nil {
		return nil
	}
	j.workHandle = nil
	return handle.Close()
}

// checkServing is checkCurrent for an open store, whose key and lock need no check.
func (j *job) checkServing(ctx context.Context, file fs.FileInfo) error {
	err := j.Serving.View(ctx, func(r store.Reader) (err error) {
		if j.current.info, err = r.Info(); err != nil {
			return err
		}
		j.receipt.From = j.current.info.Epoch
		totals, err := r.Totals()
		if err == nil {
			j.receipt.Before = &totals
		}
		return err
	})
	if err != nil {
		return err
	}
	j.current.path = j.dbPath
	if err := j.Serving.Signed(ctx, func(s store.Signed) error {
		_ = j.Checked.CheckRecord(s) // checkCurrent deals with an invalid record
		return nil
	}); err != nil {
		return err
	}
	if err := j.Serving.Check(ctx); err != nil {
		return err
	}
	j.current.checkedOpen = file
	return nil
}

// salvageServing salvages a copy of the damaged store. The restore itself needs no copy, so the
// preview goes on without one.
func (j *job) salvageServing(ctx context.Context) error {
	if j.awaitsClose() {
		return nil
	}
	path := filepath.Join(j.workDir, "current.db")
	size, err := j.Serving.Size(ctx)
	if err == nil {
		err = j.requireFree(ctx, size.Data+size.Log+journalEstimate)
	}
	if err == nil {
		err = j.Serving.CopyForSalvage(ctx, path, func(done, total int64) { j.Progress("copy the current store", done, total) })
	}
	j.current.path = ""
	if err == nil {
		return j.salvageCurrent(ctx, path)
	}
	j.current.previewErr, j.receipt.Before = err, nil // so that the newer mail is shown as unknown
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove the copy of the current store: %w", err)
	}
	return ctx.Err()
}

// mergeCurrent merges the current store, or what was salvaged of it, into the new one.
func (j *job) mergeCurrent(ctx context.Context, o sqlite.RestoreOptions) (sqlite.MergeResult, error) {
	if j.Serving != nil && j.current.path != "" {
		return j.Serving.PreviewRestore(ctx, j.newPath, o)
	}
	return sqlite.PrepareRestore(ctx, j.newPath, j.current.path, o)
}
