package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/agentmbx/agentmbx/backup"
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
func (j *job) nameRollback() error {
	j.receipt.Undo, j.receipt.RollbackBytes, j.receipt.RollbackSHA = "", 0, ""
	j.receipt.Removed = nil
	sidecars, err := sqlite.Sidecars(j.dbPath)
	if err != nil {
		return err
	}
	if !j.current.exists && len(sidecars) == 0 {
		return nil
	}
	epoch := "unread"
	if j.current.path != "" {
		epoch = cmp.Or(nonAlphanumeric().ReplaceAllString(j.current.info.Epoch, ""), epoch)
	}
	base := fmt.Sprintf("relay-%s-%.8s", j.startedAt.Format(rollback.TimeLayout), epoch)
	dir := filepath.Join(j.StoreDir, rollback.FolderName)
	for i := 1; ; i++ {
		name := base
		if i > 1 {
			name += fmt.Sprintf("-%d", i)
		}
		j.receipt.Rollback = filepath.Join(dir, name+".db")
		taken, err := sqlite.Sidecars(j.receipt.Rollback)
		if err != nil {
			return err
		}
		if _, err := os.Lstat(j.receipt.Rollback); errors.Is(err, fs.ErrNotExist) && len(taken) == 0 {
			break
		}
	}
	if !j.current.isIntact() { // the files are kept, but cannot be restored
		if st, err := os.Lstat(j.dbPath); err == nil {
			j.receipt.RollbackBytes = st.Size()
		}
		return nil
	}
	j.receipt.Undo = backup.RestoreCommand(j.receipt.Rollback, j.StoreDir, false)
	j.receipt.Removed, err = j.surplusRollbacks()
	return err
}

// hashRollback returns the digest for the replaced store's manifest, or nil if it gets none.
func (j *job) hashRollback() (*fileio.Digest, error) {
	if j.DryRun || !j.current.isIntact() {
		return nil, nil
	}
	return j.current.hash()
}

// saveRollback puts the current store into the work folder's rollback folder, as a hard
// link or else as a copy. If the store was checkpointed in a copy, it keeps that copy,
// which includes the WAL's changes.
func (j *job) saveRollback(ctx context.Context) error {
	if j.receipt.Rollback == "" {
		return nil
	}
	dir := filepath.Join(j.workDir, rollback.FolderName)
	if err := safefile.Mkdir(dir, 0o700); err != nil {
		return err
	}
	path := filepath.Join(dir, filepath.Base(j.receipt.Rollback))
	switch {
	case j.keepsCheckpointedCopy():
		if err := os.Rename(j.current.path, path); err != nil {
			return err
		}
	case j.current.exists:
		// If another user owns the file, its mode cannot be changed, so keep a copy.
		if err := os.Chmod(j.dbPath, 0o600); err != nil && !errors.Is(err, fs.ErrPermission) {
			return err
		} else if err != nil || j.link(j.dbPath, path) != nil {
			sum, err := j.copyFile(ctx, j.dbPath, path)
			if err != nil {
				return err
			}
			if j.receipt.RollbackSHA != "" && sum.Hex() != j.receipt.RollbackSHA {
				return fmt.Errorf("%s changed while it was being copied: stop the other program that is writing to it", j.dbPath)
			}
		}
	}
	if j.current.isIntact() {
		if err := j.writeRollbackManifest(path); err != nil {
			return err
		}
	}
	if n := j.receipt.leftOutMail(); n > 0 {
		if err := rollback.WriteMailMark(path, n); err != nil {
			return err
		}
	}
	return errors.Join(safefile.Sync(dir), safefile.Sync(j.workDir))
}

// writeRollbackManifest writes a manifest for the replaced store, so that it can be
// restored like a backup. The store has had an integrity check but no full verification.
func (j *job) writeRollbackManifest(path string) error {
	in := j.current.info
	r := backup.Manifest{
		At: j.startedAt, File: j.receipt.Rollback, Bytes: j.receipt.RollbackBytes, SHA256: j.receipt.RollbackSHA,
		RelayKey: in.RelayKey.String(), Fingerprint: in.RelayKey.Fingerprint(), Epoch: in.Epoch, Schema: in.Schema, Version: j.Version,
		Items: j.receipt.Before.Items, ItemBytes: j.receipt.Before.Bytes, Enrolments: j.receipt.Before.Enrolments, Restore: j.receipt.Undo,
	}
	return backup.WriteRollbackManifest(j.StoreDir, path, r)
}

// keepsCheckpointedCopy reports whether the rollback file is a checkpointed copy instead of
// the original.
func (j *job) keepsCheckpointedCopy() bool {
	return j.current.copied && j.current.isIntact()
}

// moveSidecars moves away the side files of a store that was not checkpointed, because
// SQLite would apply them to the restored database. They go to the rollback folder with
// their store. If a checkpointed copy already includes them, they go to the aside folder
// and are deleted after the swap.
func (j *job) moveSidecars() error {
	// Sync first, so that a power cut cannot bring back a side file that SQLite or the
	// operator deleted, or lose the work folder with the files that move into it.
	if err := safefile.Sync(filepath.Dir(j.dbPath)); err != nil {
		return err
	}
	sidecars, err := sqlite.Sidecars(j.dbPath)
	if err != nil || len(sidecars) == 0 {
		return err
	}
	dir, name := filepath.Join(j.workDir, rollback.FolderName), filepath.Base(j.receipt.Rollback)
	if j.keepsCheckpointedCopy() {
		dir, name = filepath.Join(j.workDir, asideFolder), sqlite.FileName
		if err := safefile.Mkdir(dir, 0o700); err != nil {
			return err
		}
		_ = j.link(j.dbPath, filepath.Join(dir, name)) // lets oldStoreInPlace recognise the store, if links are supported
		if err := safefile.Sync(j.workDir); err != nil {
			return err
		}
	}
	for _, path := range sidecars {
		to := filepath.Join(dir, name+strings.TrimPrefix(path, j.dbPath))
		if err := os.Rename(path, to); err != nil {
			return err
		}
	}
	return errors.Join(safefile.Sync(dir), safefile.Sync(j.StoreDir))
}
