package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/owner"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// currentStore describes the store that the restore replaces.
type currentStore struct {
	exists  bool
	path    string // the checkpointed file to read; "" if the store is unreadable
	info    store.Info
	damage  error   // why it cannot be read or trusted
	copied  bool    // path is a copy, because the original could not be checkpointed
	sum     *digest // of the file at path; nil in a dry run
	sumErr  error
	salvage *sqlite.Salvage // its readable rows if it is damaged; nil if there are none
}

func (c *currentStore) close() error {
	if c.salvage == nil {
		return nil
	}
	return c.salvage.Close()
}

// isIntact reports whether the store is readable and undamaged, so that it can serve as a
// rollback copy.
func (c currentStore) isIntact() bool { return c.path != "" && c.damage == nil }

// recentHeartbeat is the age below which a heartbeat suggests that a relay is still running.
const recentHeartbeat = 90 * time.Second

// inspectCurrent checks the store that is about to be replaced. It always refuses another
// relay's store. Without Force it also refuses a damaged store, whose revocations could be
// lost, and one that a relay may be serving without the lock.
func (w *restoreJob) inspectCurrent(ctx context.Context) error {
	st, err := os.Lstat(w.dbPath)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	case st.Size() == 0: // an empty file was never initialised
		return nil
	}
	w.current.exists = true
	w.Progress("check the current store", 0, 0)
	path, err := w.checkpointCurrent(ctx)
	if err == nil {
		err = w.checkCurrent(ctx, path)
	}
	return w.handleCurrentError(ctx, err, path)
}

// handleCurrentError decides whether the restore continues after an error of the current store,
// which was read at path. Force overrides damage only: a store that could not be
// reached may still list every revocation.
func (w *restoreJob) handleCurrentError(ctx context.Context, err error, path string) error {
	err = w.attributeToStore(err, path)
	var at *fs.PathError
	ownerHint := ""
	if errors.Is(err, fs.ErrPermission) && errors.As(err, &at) {
		ownerHint = owner.Describe(at.Path)
	}
	switch {
	case err == nil:
		return nil
	case errors.Is(err, ErrNoSpace), isDiskFull(err), isInterrupted(err):
		return err
	case sqlite.Damaged(err) && w.Force:
		w.current.damage = err
		return w.salvageCurrent(ctx, path)
	case sqlite.Damaged(err):
		return fmt.Errorf("%w: the current store cannot be read in full, so revocations and denials since the backup may be lost: %w; nothing was restored; --dry-run --force shows what can be merged; %s",
			ErrRefused, err, w.forceHint("to restore anyway"))
	case sqlite.Unwritable(err):
		return fmt.Errorf("%w: the current store cannot be accessed, but may be intact: %w%s; nothing was restored: check its disk and its owner (--force only replaces a damaged store)",
			ErrRefused, err, ownerHint)
	}
	return err
}

// salvageCurrent reads what it can of the damaged current store.
func (w *restoreJob) salvageCurrent(ctx context.Context, path string) (err error) {
	w.Progress("salvage the current store", 0, 0)
	w.current.salvage, err = sqlite.OpenSalvage(ctx, path, w.startedAt, checkRecord)
	if errors.Is(err, sqlite.ErrNotAStore) {
		return nil
	}
	if err != nil {
		return w.attributeToStore(err, path)
	}
	in := w.current.salvage.Info()
	w.receipt.From = cmp.Or(w.receipt.From, in.Epoch)
	return w.checkCurrentKey(ctx, in.RelayKey)
}

// forceHint returns the instruction for overriding a refusal, introduced by what.
func (w *restoreJob) forceHint(what string) string {
	if !w.Consume {
		return what + ", use --force"
	}
	return what + ", unset MBX_RELAY_RESTORE_FROM and run: " + RestoreCommand(w.Source, w.StoreDir, w.report.Encrypted) + " --force"
}

// attributeToStore makes an error about the copy at path name the store itself.
func (w *restoreJob) attributeToStore(err error, path string) error {
	if err == nil || path == "" || path == w.dbPath {
		return err
	}
	return &copyError{err, path, w.dbPath}
}

// checkpointCurrent merges the current store's WAL into its database file and returns that
// file's path. It works on a copy in a dry run, and if the store cannot be written.
func (w *restoreJob) checkpointCurrent(ctx context.Context) (string, error) {
	if w.dryRun && w.hasNoSidecars() {
		return w.dbPath, nil
	}
	if !w.dryRun {
		err := w.runStep("fold", func() error { return sqlite.Checkpoint(w.dbPath) })
		if err == nil || !sqlite.Unwritable(err) {
			return w.dbPath, err
		}
		w.addWarning("the replaced store could not be written, so it was read from a copy: %v", err)
		w.current.copied = true
		if err := w.checkSpace(); err != nil {
			return "", err
		}
	}
	path, err := w.copyCurrent(ctx)
	if err != nil {
		return path, fmt.Errorf("copy the current store to check it: %w", err)
	}
	return path, w.runStep("fold the copy", func() error { return sqlite.Checkpoint(path) })
}

// hasNoSidecars reports whether the current store can be read in place without changing it.
func (w *restoreJob) hasNoSidecars() bool {
	sidecars, err := sqlite.Sidecars(w.dbPath)
	return err == nil && len(sidecars) == 0
}

// copyError shows the store's path in place of its temporary copy's. Package sqlite formats
// the path into its messages, so it has to be replaced in the text.
type copyError struct {
	err                 error
	copyPath, storePath string
}

func (e *copyError) Error() string { return strings.ReplaceAll(e.err.Error(), e.copyPath, e.storePath) }
func (e *copyError) Unwrap() error { return e.err }

// checkCurrent opens the current store at path and checks its key, heartbeat, integrity and
// signed records.
func (w *restoreJob) checkCurrent(ctx context.Context, path string) (err error) {
	f, err := sqlite.OpenFile(path)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	in := f.Info()
	if err := w.checkCurrentKey(ctx, in.RelayKey); err != nil {
		return err
	}
	switch {
	case in.RelayKey.IsZero():
		return fmt.Errorf("%s: %w: it has no relay key", path, sqlite.ErrNotAStore)
	case !w.HadLock && !w.Force && w.startedAt.Sub(in.Heartbeat).Abs() < recentHeartbeat:
		return fmt.Errorf("%w: the store in %s was in use at %s and has no lock file, so a relay may still be serving it: stop that relay or wait %s; %s",
			ErrRefused, w.StoreDir, wire.FormatTime(in.Heartbeat), recentHeartbeat, w.forceHint("if no relay is running"))
	}
	w.current.info, w.receipt.From = in, in.Epoch
	if err := f.View(func(r store.Reader) error {
		t, err := r.Totals()
		w.receipt.Before = &t
		return err
	}); err != nil {
		w.receipt.Before = nil
		return err
	}
	w.current.path = path
	if err := f.CheckWhile(ctx, func(ctx context.Context) {
		if !w.dryRun {
			w.current.sum, w.current.sumErr = hashFile(ctx, path, io.Discard, func(done, total int64) { w.Progress("read the current store", done, total) })
		}
		w.Progress("check the current store", 0, 0)
	}); err != nil {
		return err
	}
	// A damaged signed record would fail every backup of the restored store. A
	// salvage leaves it out; that readmits no revoked host, so it needs no Force.
	verified := true
	err = f.Signed(ctx, func(s sqlite.Signed) error { verified = verified && checkRecord(s) == nil; return nil })
	if err != nil || verified {
		return err
	}
	return w.salvageCurrent(ctx, path)
}

// copyCurrent copies the current store and its WAL into the work folder. The caller holds
// the store's lock, so no process is writing to it.
func (w *restoreJob) copyCurrent(ctx context.Context) (string, error) {
	path := filepath.Join(w.workDir, "current.db")
	for _, suffix := range []string{"", "-wal", "-journal"} {
		_, err := w.copyFile(ctx, w.dbPath+suffix, path+suffix)
		missingSidecar := suffix != "" && errors.Is(err, fs.ErrNotExist)
		if err != nil && !missingSidecar {
			return path, err
		}
	}
	return path, nil
}

// copyFile copies and syncs a file, and returns its digest.
func (w *restoreJob) copyFile(ctx context.Context, from, to string) (_ *digest, err error) {
	in, st, err := openRegular(from)
	if err != nil {
		return nil, err
	}
	defer in.Close()
	out, err := owner.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, out.Close()) }()
	sum := newDigest()
	if _, err := copyStream(ctx, io.MultiWriter(out, sum), in, func(n int64) { w.Progress("copy the current store", n, st.Size()) }); err != nil {
		return nil, err
	}
	return sum, out.Sync()
}

// checkStoreDir checks that the lock is held and that the store's paths have the right file types.
func (w *restoreJob) checkStoreDir() error {
	if w.Lock == nil {
		return fmt.Errorf("%w: a restore needs the store's lock", ErrRefused)
	}
	st, err := os.Stat(w.StoreDir)
	if err != nil {
		return err
	}
	if !st.IsDir() {
		return fmt.Errorf("%w: %s is not a folder", ErrRefused, w.StoreDir)
	}
	old := filepath.Join(w.StoreDir, rollbackFolder)
	if st, err = os.Lstat(old); err == nil && !st.IsDir() {
		return fmt.Errorf("%w: %s must be a folder, to keep the replaced store in: move it away", ErrRefused, old)
	}
	if st, err = os.Lstat(w.dbPath); err == nil && !st.Mode().IsRegular() {
		return fmt.Errorf("%w: %s is not a regular file: set --store-dir to the folder that contains the real file", ErrRefused, w.dbPath)
	}
	return nil
}
