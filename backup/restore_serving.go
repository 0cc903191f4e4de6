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
)

// This file has the steps of a preview that differ with RestoreOptions.Serving.

// checkServing is checkCurrent for an open store, whose key and lock need no check.
func (job *restoreJob) checkServing(ctx context.Context) error {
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
	return job.Serving.Check(ctx)
}

// salvageServing salvages a copy of the damaged store. The restore itself needs no copy, so the
// preview goes on without one.
func (job *restoreJob) salvageServing(ctx context.Context) error {
	path := filepath.Join(job.workDir, "current.db")
	size, err := job.Serving.Size(ctx)
	if err == nil {
		err = job.requireFree(size.Data + size.Log + journalEstimate)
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
