package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/relay/safefile"
	"github.com/agentmbx/agentmbx/relay/store/owner"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
)

// keepRollbacks is the number of replaced stores to keep. A restore removes older ones that
// have a manifest. Unreadable stores have none, and are never removed.
const keepRollbacks = 3

// rollbackName matches the file names of replaced stores. nonAlphanumeric matches the
// characters to drop from the epoch in such a name.
var (
	rollbackName    = regexp.MustCompile(`^relay-\d{8}T\d{6}Z-[0-9A-Za-z]{1,8}(-\d+)?\.db$`)
	nonAlphanumeric = regexp.MustCompile(`[^0-9A-Za-z]`)
)

// nameRollback chooses the path of the replaced store and the command that undoes the
// restore. It runs before the merge, which logs both.
func (w *restoreJob) nameRollback() error {
	w.receipt.Undo, w.receipt.RollbackBytes, w.receipt.RollbackSHA = "", 0, ""
	sidecars, err := sqlite.Sidecars(w.dbPath)
	if err != nil {
		return err
	}
	if !w.current.exists && len(sidecars) == 0 {
		return nil
	}
	epoch := "unread"
	if w.current.path != "" {
		epoch = cmp.Or(nonAlphanumeric.ReplaceAllString(w.current.info.Epoch, ""), epoch)
	}
	base := fmt.Sprintf("relay-%s-%.8s", w.startedAt.Format("20060102T150405Z"), epoch)
	dir := filepath.Join(w.StoreDir, rollbackFolder)
	for i := 1; ; i++ {
		name := base
		if i > 1 {
			name += fmt.Sprintf("-%d", i)
		}
		w.receipt.Rollback = filepath.Join(dir, name+".db")
		taken, err := sqlite.Sidecars(w.receipt.Rollback)
		if err != nil {
			return err
		}
		if _, err := os.Lstat(w.receipt.Rollback); errors.Is(err, fs.ErrNotExist) && len(taken) == 0 {
			break
		}
	}
	if !w.current.isIntact() { // the files are kept, but cannot be restored
		if st, err := os.Lstat(w.dbPath); err == nil {
			w.receipt.RollbackBytes = st.Size()
		}
		return nil
	}
	w.receipt.Undo = RestoreCommand(w.receipt.Rollback, w.StoreDir, false)
	if w.dryRun || w.current.sumErr != nil {
		return w.current.sumErr
	}
	w.receipt.RollbackBytes, w.receipt.RollbackSHA = w.current.sum.n, w.current.sum.hex()
	return nil
}

// saveRollback puts the current store into the work folder's rollback folder, as a hard
// link or else as a copy. If the store was checkpointed in a copy, it keeps that copy,
// which includes the WAL's changes.
func (w *restoreJob) saveRollback(ctx context.Context) error {
	if w.receipt.Rollback == "" {
		return nil
	}
	dir := filepath.Join(w.workDir, rollbackFolder)
	if err := owner.Mkdir(dir, 0o700); err != nil {
		return err
	}
	path := filepath.Join(dir, filepath.Base(w.receipt.Rollback))
	switch {
	case w.keepsCheckpointedCopy():
		if err := os.Rename(w.current.path, path); err != nil {
			return err
		}
	case w.current.exists:
		// If another user owns the file, its mode cannot be changed, so keep a copy.
		if err := os.Chmod(w.dbPath, 0o600); err != nil && !errors.Is(err, fs.ErrPermission) {
			return err
		} else if err != nil || w.link(w.dbPath, path) != nil {
			sum, err := w.copyFile(ctx, w.dbPath, path)
			if err != nil {
				return err
			}
			if w.receipt.RollbackSHA != "" && sum.hex() != w.receipt.RollbackSHA {
				return fmt.Errorf("%s changed while it was being copied: stop the other program that is writing to it", w.dbPath)
			}
		}
	}
	if w.current.isIntact() {
		if err := w.writeRollbackManifest(path); err != nil {
			return err
		}
	}
	return errors.Join(safefile.Sync(dir), safefile.Sync(w.workDir))
}

// writeRollbackManifest writes a manifest for the replaced store, so that it can be
// restored like a backup. The store has had an integrity check but no full verification.
func (w *restoreJob) writeRollbackManifest(path string) error {
	in := w.current.info
	r := Manifest{
		V: 1, Type: manifestType, At: w.startedAt, File: w.receipt.Rollback, Bytes: w.receipt.RollbackBytes, SHA256: w.receipt.RollbackSHA,
		RelayKey: in.RelayKey.String(), Fingerprint: in.RelayKey.Fingerprint(), Epoch: in.Epoch, Schema: in.Schema, Version: w.Version,
		Items: w.receipt.Before.Items, ItemBytes: w.receipt.Before.Bytes, Enrolments: w.receipt.Before.Enrolments, Restore: w.receipt.Undo, N: 1,
	}
	list, err := listRollbacks(w.StoreDir)
	if err != nil {
		return err
	}
	if len(list) > 0 {
		r.N = min(list[0].N, maxBackupNumber-1) + 1
	}
	b, err := r.encode()
	if err != nil {
		return err
	}
	return writeNew(path+manifestSuffix, b)
}

// keepsCheckpointedCopy reports whether the rollback file is a checkpointed copy instead of
// the original.
func (w *restoreJob) keepsCheckpointedCopy() bool { return w.current.copied && w.current.isIntact() }

// moveSidecars moves away the side files of a store that was not checkpointed, because
// SQLite would apply them to the restored database. They go to the rollback folder with
// their store. If a checkpointed copy already includes them, they go to the aside folder
// and are deleted after the swap.
func (w *restoreJob) moveSidecars() error {
	// Sync first, so that a power cut cannot bring back a side file that SQLite or the
	// operator deleted, or lose the work folder with the files that move into it.
	if err := safefile.Sync(filepath.Dir(w.dbPath)); err != nil {
		return err
	}
	sidecars, err := sqlite.Sidecars(w.dbPath)
	if err != nil || len(sidecars) == 0 {
		return err
	}
	dir, name := filepath.Join(w.workDir, rollbackFolder), filepath.Base(w.receipt.Rollback)
	if w.keepsCheckpointedCopy() {
		dir, name = filepath.Join(w.workDir, asideFolder), sqlite.FileName
		if err := owner.Mkdir(dir, 0o700); err != nil {
			return err
		}
		_ = w.link(w.dbPath, filepath.Join(dir, name)) // lets oldStoreInPlace recognise the store, if links are supported
		if err := safefile.Sync(w.workDir); err != nil {
			return err
		}
	}
	for _, path := range sidecars {
		to := filepath.Join(dir, name+strings.TrimPrefix(path, w.dbPath))
		if err := os.Rename(path, to); err != nil {
			return err
		}
	}
	return errors.Join(safefile.Sync(dir), safefile.Sync(w.StoreDir))
}

// listRollbacks returns the manifests of the replaced stores in storeDir, newest first.
func listRollbacks(storeDir string) (list []Manifest, err error) {
	dir := filepath.Join(storeDir, rollbackFolder)
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	for _, e := range entries {
		if !rollbackName.MatchString(e.Name()) || !e.Type().IsRegular() {
			continue
		}
		r, err := ReadManifest(filepath.Join(dir, e.Name()))
		if err != nil || filepath.Base(r.File) != e.Name() {
			continue // leave files without a matching manifest alone
		}
		r.File = filepath.Join(dir, e.Name())
		list = append(list, r)
	}
	slices.SortFunc(list, func(a, b Manifest) int { return cmp.Or(cmp.Compare(b.N, a.N), strings.Compare(b.File, a.File)) })
	return list, nil
}

// pruneRollbacks removes the replaced stores beyond keepRollbacks. It spares the one that
// was just restored, and any that is needed to undo an upgrade.
func (w *restoreJob) pruneRollbacks() error {
	list, err := listRollbacks(w.StoreDir)
	if err != nil || len(list) <= keepRollbacks {
		return err
	}
	source, err := os.Stat(w.File)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for _, r := range list[keepRollbacks:] {
		st, err := os.Stat(r.File)
		if err != nil || needsMigration(r.Schema) {
			continue
		}
		if source != nil && os.SameFile(st, source) {
			continue
		}
		w.Log.Info("removing an old rollback copy", "file", r.File, "bytes", r.Bytes)
		if err := errors.Join(os.Remove(r.File), os.Remove(r.File+manifestSuffix)); err != nil {
			return err
		}
	}
	return safefile.Sync(filepath.Join(w.StoreDir, rollbackFolder))
}
