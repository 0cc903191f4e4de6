package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/agentmbx/agentmbx/backup/internal/fileio"
	"github.com/agentmbx/agentmbx/backup/internal/rollback"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// nonAlphanumeric matches the characters to drop from the epoch in the name of a replaced store.
var nonAlphanumeric = lazyregexp.New(`[^0-9A-Za-z]`)

// nameRollback chooses the path of the replaced store, the command that undoes the restore,
// and the older replaced stores to remove. It runs before the merge, which logs them.
func (job *restoreJob) nameRollback() error {
	job.receipt.Undo, job.receipt.RollbackBytes, job.receipt.RollbackSHA = "", 0, ""
	job.receipt.Removed = nil
	sidecars, err := sqlite.Sidecars(job.dbPath)
	if err != nil {
		return err
	}
	if !job.current.exists && len(sidecars) == 0 {
		return nil
	}
	epoch := "unread"
	if job.current.path != "" {
		epoch = cmp.Or(nonAlphanumeric().ReplaceAllString(job.current.info.Epoch, ""), epoch)
	}
	base := fmt.Sprintf("relay-%s-%.8s", job.startedAt.Format(rollback.TimeLayout), epoch)
	dir := filepath.Join(job.StoreDir, rollback.FolderName)
	for i := 1; ; i++ {
		name := base
		if i > 1 {
			name += fmt.Sprintf("-%d", i)
		}
		job.receipt.Rollback = filepath.Join(dir, name+".db")
		taken, err := sqlite.Sidecars(job.receipt.Rollback)
		if err != nil {
			return err
		}
		if _, err := os.Lstat(job.receipt.Rollback); errors.Is(err, fs.ErrNotExist) && len(taken) == 0 {
			break
		}
	}
	if !job.current.isIntact() { // the files are kept, but cannot be restored
		if st, err := os.Lstat(job.dbPath); err == nil {
			job.receipt.RollbackBytes = st.Size()
		}
		return nil
	}
	job.receipt.Undo = RestoreCommand(job.receipt.Rollback, job.StoreDir, false)
	job.receipt.Removed, err = job.surplusRollbacks()
	return err
}

// hashRollback returns the digest for the replaced store's manifest, or nil if it gets none.
func (job *restoreJob) hashRollback() (*fileio.Digest, error) {
	if job.dryRun || !job.current.isIntact() {
		return nil, nil
	}
	return job.current.hash()
}

// saveRollback puts the current store into the work folder's rollback folder, as a hard
// link or else as a copy. If the store was checkpointed in a copy, it keeps that copy,
// which includes the WAL's changes.
func (job *restoreJob) saveRollback(ctx context.Context) error {
	if job.receipt.Rollback == "" {
		return nil
	}
	dir := filepath.Join(job.workDir, rollback.FolderName)
	if err := safefile.Mkdir(dir, 0o700); err != nil {
		return err
	}
	path := filepath.Join(dir, filepath.Base(job.receipt.Rollback))
	switch {
	case job.keepsCheckpointedCopy():
		if err := os.Rename(job.current.path, path); err != nil {
			return err
		}
	case job.current.exists:
		// If another user owns the file, its mode cannot be changed, so keep a copy.
		if err := os.Chmod(job.dbPath, 0o600); err != nil && !errors.Is(err, fs.ErrPermission) {
			return err
		} else if err != nil || job.link(job.dbPath, path) != nil {
			sum, err := job.copyFile(ctx, job.dbPath, path)
			if err != nil {
				return err
			}
			if job.receipt.RollbackSHA != "" && sum.Hex() != job.receipt.RollbackSHA {
				return fmt.Errorf("%s changed while it was being copied: stop the other program that is writing to it", job.dbPath)
			}
		}
	}
	if job.current.isIntact() {
		if err := job.writeRollbackManifest(path); err != nil {
			return err
		}
	}
	if n := job.receipt.leftOutMail(); n > 0 {
		if err := rollback.WriteMailMark(path, n); err != nil {
			return err
		}
	}
	return errors.Join(safefile.Sync(dir), safefile.Sync(job.workDir))
}

// writeRollbackManifest writes a manifest for the replaced store, so that it can be
// restored like a backup. The store has had an integrity check but no full verification.
func (job *restoreJob) writeRollbackManifest(path string) error {
	in := job.current.info
	r := Manifest{
		At: job.startedAt, File: job.receipt.Rollback, Bytes: job.receipt.RollbackBytes, SHA256: job.receipt.RollbackSHA,
		RelayKey: in.RelayKey.String(), Fingerprint: in.RelayKey.Fingerprint(), Epoch: in.Epoch, Schema: in.Schema, Version: job.Version,
		Items: job.receipt.Before.Items, ItemBytes: job.receipt.Before.Bytes, Enrolments: job.receipt.Before.Enrolments, Restore: job.receipt.Undo,
	}
	return WriteRollbackManifest(job.StoreDir, path, r)
}

// keepsCheckpointedCopy reports whether the rollback file is a checkpointed copy instead of
// the original.
func (job *restoreJob) keepsCheckpointedCopy() bool {
	return job.current.copied && job.current.isIntact()
}

// moveSidecars moves away the side files of a store that was not checkpointed, because
// SQLite would apply them to the restored database. They go to the rollback folder with
// their store. If a checkpointed copy already includes them, they go to the aside folder
// and are deleted after the swap.
func (job *restoreJob) moveSidecars() error {
	// Sync first, so that a power cut cannot bring back a side file that SQLite or the
	// operator deleted, or lose the work folder with the files that move into it.
	if err := safefile.Sync(filepath.Dir(job.dbPath)); err != nil {
		return err
	}
	sidecars, err := sqlite.Sidecars(job.dbPath)
	if err != nil || len(sidecars) == 0 {
		return err
	}
	dir, name := filepath.Join(job.workDir, rollback.FolderName), filepath.Base(job.receipt.Rollback)
	if job.keepsCheckpointedCopy() {
		dir, name = filepath.Join(job.workDir, asideFolder), sqlite.FileName
		if err := safefile.Mkdir(dir, 0o700); err != nil {
			return err
		}
		_ = job.link(job.dbPath, filepath.Join(dir, name)) // lets oldStoreInPlace recognise the store, if links are supported
		if err := safefile.Sync(job.workDir); err != nil {
			return err
		}
	}
	for _, path := range sidecars {
		to := filepath.Join(dir, name+strings.TrimPrefix(path, job.dbPath))
		if err := os.Rename(path, to); err != nil {
			return err
		}
	}
	return errors.Join(safefile.Sync(dir), safefile.Sync(job.StoreDir))
}
