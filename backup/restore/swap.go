package restore

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// swap puts the new store in place. The restore is committed once the rename has
// happened, and Sweep completes any later step that fails.
func (j *job) swap(ctx context.Context) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if !j.restorer.fileOnly {
		if err := j.restorer.writeConfig(j.copy.config); err != nil {
			return fmt.Errorf("restore the configuration file: %w", err)
		}
	}
	if err := j.runStep("rollback", func() error { return j.saveRollback(ctx) }); err != nil {
		return fmt.Errorf("save the current store for rollback: %w", err)
	}
	if j.Database != nil {
		return j.replaceDatabase(ctx)
	}
	if err := j.runStep("aside", j.moveSidecars); err != nil {
		return fmt.Errorf("move the replaced store's side files: %w", err)
	}
	var lateErr error
	err := j.runStep("swap", func() error { return os.Rename(j.newPath, j.dbPath) })
	if _, e := os.Lstat(j.newPath); e == nil {
		if err == nil {
			err = errors.New("the rename did not take place")
		}
		return fmt.Errorf("put the restored store in place: %w", err)
	}
	j.swapped = true
	if err := errors.Join(err, safefile.Sync(j.StoreDir)); err != nil {
		lateErr = fmt.Errorf("%w, but the disk reported an error: %w; check the disk before you start the relay", ErrRestored, err)
	} else {
		sqlite.ClearDamage(j.StoreDir, j.Log)
	}
	j.Log.Info("store restored", "from", j.source, "epoch", j.receipt.To, "rollback", j.receipt.Rollback)
	if err := errors.Join(j.runStep("keep", func() error { return finishRestore(j.workDir, j.StoreDir) }), j.runStep("prune", j.pruneRollbacks), j.clearSourceMark()); err != nil {
		lateErr = errors.Join(lateErr, fmt.Errorf("%w, but the cleanup failed: %w; the relay finishes it at its next start", ErrRestored, err))
	}
	if lateErr != nil && j.receipt.Undo != "" {
		lateErr = fmt.Errorf("%w; to go back: %s", lateErr, j.receipt.Undo)
	}
	return lateErr
}

// replaceDatabase loads the new store and moves the copy of the old one to its place.
func (j *job) replaceDatabase(ctx context.Context) error {
	if err := j.Database.ReplaceStore(ctx, j.newPath, j.Progress); err != nil {
		return err
	}
	if err := errors.Join(finishRestore(j.workDir, j.StoreDir), j.pruneRollbacks()); err != nil {
		return fmt.Errorf("save the current store for rollback: %w", err)
	}
	return nil
}
