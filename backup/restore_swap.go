package backup

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// swap puts the new store in place. The restore is committed once the rename has
// happened, and SweepRestore completes any later step that fails.
func (job *restoreJob) swap(ctx context.Context) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if job.Config != nil {
		if err := job.Config(job.copy.config); err != nil {
			return fmt.Errorf("restore the configuration file: %w", err)
		}
	}
	if err := job.runStep("rollback", func() error { return job.saveRollback(ctx) }); err != nil {
		return fmt.Errorf("save the current store for rollback: %w", err)
	}
	if job.Remote != nil {
		return job.replaceRemote(ctx)
	}
	if err := job.runStep("aside", job.moveSidecars); err != nil {
		return fmt.Errorf("move the replaced store's side files: %w", err)
	}
	var lateErr error
	err := job.runStep("swap", func() error { return os.Rename(job.newPath, job.dbPath) })
	if _, e := os.Lstat(job.newPath); e == nil {
		if err == nil {
			err = errors.New("the rename did not take place")
		}
		return fmt.Errorf("put the restored store in place: %w", err)
	}
	job.swapped = true
	if err := errors.Join(err, safefile.Sync(job.StoreDir)); err != nil {
		lateErr = fmt.Errorf("%w, but the disk reported an error: %w; check the disk before you start the relay", ErrRestored, err)
	} else {
		sqlite.ClearDamage(job.StoreDir, job.Log)
	}
	job.Log.Info("store restored", "from", job.Source, "epoch", job.receipt.To, "rollback", job.receipt.Rollback)
	if err := errors.Join(job.runStep("keep", func() error { return finishRestore(job.workDir, job.StoreDir) }), job.runStep("prune", job.pruneRollbacks), job.clearSourceMark()); err != nil {
		lateErr = errors.Join(lateErr, fmt.Errorf("%w, but the cleanup failed: %w; the relay finishes it at its next start", ErrRestored, err))
	}
	if lateErr != nil && job.receipt.Undo != "" {
		lateErr = fmt.Errorf("%w; to go back: %s", lateErr, job.receipt.Undo)
	}
	return lateErr
}
