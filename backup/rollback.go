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

// keepRollbacks is how many replaced stores are kept. Older ones go after a
// restore, known by the receipt beside them; what was set aside unread stays.
const keepRollbacks = 3

// rollbackName is how replaced stores are called; nonAlphanumeric makes the piece of the
// epoch in it.
var (
	rollbackName    = regexp.MustCompile(`^relay-\d{8}T\d{6}Z-[0-9A-Za-z]{1,8}(-\d+)?\.db$`)
	nonAlphanumeric = regexp.MustCompile(`[^0-9A-Za-z]`)
)

// nameRollback chooses the path of the replaced store and the command that undoes the
// restore. It runs before the merge, which logs both.
func (w *restoreJob) nameRollback() error {
	w.receipt.Undo, w.receipt.RollbackBytes, w.receipt.RollbackSHA = "", 0, ""
	sidecars, err := sqlite.Sidecars(w.dbPath)
	if err != nil || !w.current.exists && len(sidecars) == 0 {
		return err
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
	if !w.current.isIntact() { // it is set aside, and no way back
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

// saveRollback readies the replaced store for its place among the others: by a second
// name, or a copy where the file system has none. Where it was folded in a copy
// that one is kept, at rest and with all that its log held.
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
		// Another's file is not ours to change; a copy of it is.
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

// writeRollbackManifest writes the receipt of the replaced store: it can be restored like
// any backup, though nothing but its counters and its integrity was looked at.
func (w *restoreJob) writeRollbackManifest(path string) error {
	in := w.current.info
	r := Receipt{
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

// keepsCheckpointedCopy reports whether a copy of the replaced store stands for it.
func (w *restoreJob) keepsCheckpointedCopy() bool { return w.current.copied && w.current.isIntact() }

// moveSidecars takes what stands beside a store that was not folded along with
// it: left there, SQLite would lay it over the restored one. What a folded copy
// has taken in goes with the work folder, once the new store stands.
func (w *restoreJob) moveSidecars() error {
	// A power cut must neither bring back a side file that was deleted, by SQLite or by the
	// operator, nor take the work folder with those that move there.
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
		_ = w.link(w.dbPath, filepath.Join(dir, name)) // for oldStoreInPlace, where there are links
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

// SweepRestore recovers from an interrupted restore. It completes one that had already
// put the new store in place, and undoes any other. Call it with the store's lock held,
// before opening the store.
func SweepRestore(storeDir string) error {
	work := filepath.Join(storeDir, restoreWorkDir)
	st, err := os.Lstat(work)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if !st.IsDir() {
		return fmt.Errorf("%w: %s is not a folder, and restores need that name: move it away", ErrRefused, work)
	}
	// The rename takes the new database out of the work folder, and the replaced
	// store is not there before the new one.
	_, err = os.Lstat(filepath.Join(work, sqlite.FileName))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	db := filepath.Join(storeDir, sqlite.FileName)
	if err == nil || oldStoreInPlace(work, db) {
		return (&restoreJob{workDir: work, dbPath: db}).discardWork()
	}
	return finishRestore(work, storeDir)
}

// oldStoreInPlace reports whether what was kept of the old store is the store itself,
// as after a power cut on a file system that forgets one half of a rename.
func oldStoreInPlace(work, db string) bool {
	st, err := os.Lstat(db)
	if err != nil {
		return false
	}
	entries, _ := os.ReadDir(filepath.Join(work, rollbackFolder)) // of what cannot be read, finishRestore tells
	aside, _ := os.ReadDir(filepath.Join(work, asideFolder))
	entries = append(entries, aside...)
	return slices.ContainsFunc(entries, func(e fs.DirEntry) bool {
		kept, err := e.Info()
		return err == nil && os.SameFile(st, kept)
	})
}

// discardWork leaves the store as it was: the old one's log goes back beside it, and
// the new database goes last, since it is what tells that it never took its place.
func (w *restoreJob) discardWork() error {
	for _, name := range []string{asideFolder, rollbackFolder} {
		if err := w.restoreSidecars(filepath.Join(w.workDir, name)); err != nil {
			return err
		}
	}
	if err := os.RemoveAll(w.workDir); err != nil {
		return err
	}
	return safefile.Sync(filepath.Dir(w.dbPath))
}

// restoreSidecars takes a folder away after what stood beside the store is there again.
func (w *restoreJob) restoreSidecars(dir string) error {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	for _, e := range entries {
		if i := strings.LastIndex(e.Name(), ".db-"); i >= 0 {
			if err := os.Rename(filepath.Join(dir, e.Name()), w.dbPath+e.Name()[i+len(".db"):]); err != nil {
				return err
			}
		}
	}
	if err := safefile.Sync(filepath.Dir(w.dbPath)); err != nil {
		return err
	}
	return errors.Join(os.RemoveAll(dir), safefile.Sync(w.workDir))
}

// finishRestore gives the replaced store its place and takes the work folder away.
func finishRestore(work, storeDir string) error {
	from, to := filepath.Join(work, rollbackFolder), filepath.Join(storeDir, rollbackFolder)
	entries, err := os.ReadDir(from)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if len(entries) > 0 {
		if err := owner.Mkdir(to, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
		if err := safefile.Sync(storeDir); err != nil { // before what moves there is gone from where it was
			return err
		}
		for _, e := range entries {
			if err := os.Rename(filepath.Join(from, e.Name()), filepath.Join(to, e.Name())); err != nil {
				return err
			}
		}
	}
	// An interrupted run may have moved the files without syncing them.
	for _, dir := range []string{to, from} {
		if err := safefile.Sync(dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	if err := os.RemoveAll(work); err != nil {
		return err
	}
	return safefile.Sync(storeDir)
}

// listRollbacks lists the replaced stores of a folder that we know by their receipts,
// the newest first.
func listRollbacks(storeDir string) (list []Receipt, err error) {
	dir := filepath.Join(storeDir, rollbackFolder)
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	for _, e := range entries {
		if !rollbackName.MatchString(e.Name()) || !e.Type().IsRegular() {
			continue
		}
		r, err := ReadReceipt(filepath.Join(dir, e.Name()))
		if err != nil || filepath.Base(r.File) != e.Name() {
			continue // not ours to judge
		}
		r.File = filepath.Join(dir, e.Name())
		list = append(list, r)
	}
	slices.SortFunc(list, func(a, b Receipt) int { return cmp.Or(cmp.Compare(b.N, a.N), strings.Compare(b.File, a.File)) })
	return list, nil
}

// pruneRollbacks removes the oldest replaced stores beyond those that are kept,
// but never the one that was just restored, or one that undoes an upgrade.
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
		if st, err := os.Stat(r.File); err != nil || needsMigration(r.Schema) || source != nil && os.SameFile(st, source) {
			continue
		}
		w.Log.Info("removing an old rollback copy", "file", r.File, "bytes", r.Bytes)
		if err := errors.Join(os.Remove(r.File), os.Remove(r.File+manifestSuffix)); err != nil {
			return err
		}
	}
	return safefile.Sync(filepath.Join(w.StoreDir, rollbackFolder))
}
