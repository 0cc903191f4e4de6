package backupjobs

import (
	"context"
	"fmt"
	"path/filepath"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// backupWhileReadOnly takes an unscheduled backup in the backup folder. It applies no retention and
// leaves the bucket alone: the run has no claim, and the database may be one that the relay has
// moved away from, whose backup must not become the one that a recovery restores.
//
// With a bucket it therefore fails, but still returns the manifest, so that a caller can download the backup.
func (m *Manager) backupWhileReadOnly(ctx context.Context, t *jobs.Task, a admin.BackupArgs) (Outcome, error) {
	if a.File != "" {
		return Outcome{}, errFileInRegularBackup
	}
	if a.TakeOver || t.Confirm {
		return Outcome{}, fmt.Errorf("%w: %v, so the bucket or the backup folder cannot be changed; %s", errkind.ErrRefused, store.ErrReadOnly, useBackupFile)
	}
	return m.folderWorker.runExclusive(ctx, func(ctx context.Context) (Outcome, error) {
		target, err := m.folderFor(ctx, a.Plain)
		if err != nil {
			return Outcome{}, err
		}
		target.Unscheduled = true
		manifest, o, err := m.createBackup(ctx, t, a, target)
		if err != nil {
			return o, err
		}
		manifest.Warning = "the database is read-only, so this backup was neither recorded nor uploaded"
		o.result, o.detail = manifest, filepath.Base(manifest.File)+": "+o.detail
		if m.bucketWorker == nil {
			return o, nil
		}
		reason := &store.UnavailableError{Reason: "it is read-only; " + useBackupFile}
		return o, fmt.Errorf("the backup is in %s, but not off-site: %w", manifest.File, reason)
	})
}

const useBackupFile = "to save a backup elsewhere, run: agentmbx relay backup FILE"
