package restore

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
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/internal/fileio"
	"github.com/agentmbx/agentmbx/backup/internal/rollback"
	"github.com/agentmbx/agentmbx/backup/internal/space"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// currentStore describes the store that the restore replaces.
type currentStore struct {
	exists  bool
	path    string // the checkpointed file to read; "" if the store is unreadable
	info    store.Info
	damage  error                          // why it cannot be read or trusted
	copied  bool                           // path is a copy, because the original could not be checkpointed
	hash    func() (*fileio.Digest, error) // hashes the file at path, once; nil in a dry run
	salvage *sqlite.Salvage                // its readable rows if it is damaged; nil if there are none

	previewErr error // why a preview could not salvage a store that is being served
	// checkedOpen is the store's file if that passed a full check while it was being served.
	checkedOpen fs.FileInfo
}

func (c *currentStore) close() error {
	if c.salvage == nil {
		return nil
	}
	salvage := c.salvage
	c.salvage = nil
	return salvage.Close()
}

// isIntact reports whether the store is readable and undamaged, so that it can serve as a
// rollback copy.
func (c currentStore) isIntact() bool { return c.path != "" && c.damage == nil }

// recentHeartbeat is the age below which a heartbeat suggests that a relay is still running.
const recentHeartbeat = 90 * time.Second

// inspectCurrent checks the store that is about to be replaced. It always refuses another
// relay's store. Without Force it also refuses a damaged store, whose revocations could be
// lost, and one that a relay may be serving without the lock.
func (j *job) inspectCurrent(ctx context.Context) error {
	st, err := os.Lstat(j.dbPath)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	case st.Size() == 0: // an empty file was never initialised
		return nil
	}
	j.current.exists = true
	j.Progress("check the current store", 0, 0)
	if j.Serving != nil {
		return j.handleCurrentError(ctx, j.checkServing(ctx, st), j.dbPath)
	}
	if !os.SameFile(st, j.current.checkedOpen) {
		j.current.checkedOpen = nil
	}
	// Refuse before the checkpoint if possible, because that changes the store's files.
	in, err := sqlite.Inspect(j.StoreDir, wire.PublicKey{})
	if err == nil {
		err = j.checkCurrentKey(ctx, in.RelayKey)
	}
	if isOverridden := j.Force && sqlite.Damaged(err); err != nil && !isOverridden {
		return j.handleCurrentError(ctx, err, j.dbPath)
	}
	path, err := j.checkpointCurrent(ctx)
	if err == nil {
		err = j.checkCurrent(ctx, path)
	}
	return j.handleCurrentError(ctx, err, path)
}

// handleCurrentError decides whether the restore continues after an error of the current store,
// which was read at path. Force overrides damage only: a store that could not be
// reached may still list every revocation.
func (j *job) handleCurrentError(ctx context.Context, err error, path string) error {
	err = j.attributeToStore(err, path)
	var at *fs.PathError
	ownerHint := ""
	if errors.Is(err, fs.ErrPermission) && errors.As(err, &at) {
		ownerHint = safefile.DescribeOwner(at.Path)
	}
	switch {
	case err == nil:
		return nil
	case errors.Is(err, backup.ErrNoSpace), space.IsFull(err), isInterrupted(err):
		return err
	case sqlite.Damaged(err) && j.Force:
		j.current.damage = err
		if j.Serving != nil {
			return j.salvageServing(ctx)
		}
		return j.salvageCurrent(ctx, path)
	case sqlite.Damaged(err):
		hint := "--dry-run --force shows what can be merged; to restore anyway"
		if j.ForceHint != "" {
			hint = "to restore the backup of " + wire.FormatTime(j.receipt.TakenAt) + " anyway"
		}
		return fmt.Errorf("%w: the current store cannot be read in full, so revocations and denials since the backup may be lost: %w; nothing was restored; %s",
			backup.ErrRefused, err, j.forceHint(hint))
	case sqlite.Unwritable(err):
		return fmt.Errorf("%w: the current store cannot be accessed, but may be intact: %w%s; nothing was restored: check its disk and its owner (--force only replaces a damaged store)",
			backup.ErrRefused, err, ownerHint)
	}
	return err
}

// salvageCurrent reads what it can of the damaged current store.
func (j *job) salvageCurrent(ctx context.Context, path string) (err error) {
	j.Progress("salvage the current store", 0, 0)
	j.current.salvage, err = sqlite.OpenSalvage(ctx, path, j.startedAt, j.Checked.CheckRecord)
	if errors.Is(err, store.ErrNotAStore) {
		return nil
	}
	if err != nil {
		return j.attributeToStore(err, path)
	}
	in := j.current.salvage.Info
	j.receipt.From = cmp.Or(j.receipt.From, in.Epoch)
	return j.checkCurrentKey(ctx, in.RelayKey)
}

// forceHint returns the instruction for overriding a refusal, introduced by what.
func (j *job) forceHint(what string) string {
	if j.Consume != "" && j.ForceHint == "" {
		return what + ", unset MBX_RELAY_RESTORE_FROM and run: " + backup.RestoreCommand(j.source, j.StoreDir, j.report.Encrypted) + " --force"
	}
	return what + ", " + cmp.Or(j.ForceHint, "use --force")
}

// attributeToStore makes an error about the copy at path name the store itself.
func (j *job) attributeToStore(err error, path string) error {
	if err == nil || path == "" || path == j.dbPath {
		return err
	}
	return &copyError{err, path, j.dbPath}
}

// checkpointCurrent merges the current store's WAL into its database file and returns that
// file's path. It works on a copy in a dry run, and if the store cannot be written.
func (j *job) checkpointCurrent(ctx context.Context) (string, error) {
	if j.DryRun && j.hasNoSidecars() {
		return j.dbPath, nil
	}
	if !j.DryRun {
		err := j.runStep("fold", func() error { return sqlite.Checkpoint(j.dbPath) })
		if err == nil || !sqlite.Unwritable(err) {
			return j.dbPath, err
		}
		j.addWarning("the replaced store could not be written, so it was read from a copy: %v", err)
		j.current.copied = true
		if err := j.checkSpace(ctx); err != nil {
			return "", err
		}
	}
	path, err := j.copyCurrent(ctx)
	if err != nil {
		return path, fmt.Errorf("copy the current store to check it: %w", err)
	}
	return path, j.runStep("fold the copy", func() error { return sqlite.Checkpoint(path) })
}

// hasNoSidecars reports whether the current store can be read in place without changing it.
func (j *job) hasNoSidecars() bool {
	sidecars, err := sqlite.Sidecars(j.dbPath)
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
func (j *job) checkCurrent(ctx context.Context, path string) (err error) {
	f, err := sqlite.OpenFile(path, "")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	in := f.Info()
	if err := j.checkCurrentKey(ctx, in.RelayKey); err != nil {
		return err
	}
	switch {
	case in.RelayKey.IsZero():
		return fmt.Errorf("%s: %w: it has no relay key", path, store.ErrNotAStore)
	case !j.HadLock && !j.Force && j.startedAt.Sub(in.Heartbeat).Abs() < recentHeartbeat:
		return fmt.Errorf("%w: the store in %s was in use at %s and has no lock file, so a relay may still be serving it: stop that relay or wait %s; %s",
			backup.ErrRefused, j.StoreDir, wire.FormatTime(in.Heartbeat), recentHeartbeat, j.forceHint("if no relay is running"))
	}
	j.current.info, j.receipt.From = in, in.Epoch
	if err := f.View(func(r store.Reader) error {
		t, err := r.Totals()
		j.receipt.Before = &t
		return err
	}); err != nil {
		j.receipt.Before = nil
		return err
	}
	j.current.path = path
	if !j.DryRun {
		j.current.hash = sync.OnceValues(func() (*fileio.Digest, error) {
			return fileio.HashFile(ctx, path, io.Discard, func(done, total int64) { j.Progress("merge", done, total) })
		})
	}
	check := f.CheckWhile
	if j.current.checkedOpen != nil {
		check = f.RecheckWhile
	}
	verified := true
	var signedErr error
	if err := check(ctx, func(ctx context.Context) {
		signedErr = f.Signed(ctx, func(s store.Signed) error { verified = verified && j.Checked.CheckRecord(s) == nil; return nil })
	}); err != nil {
		return err
	}
	if signedErr != nil || verified {
		return signedErr
	}
	// A damaged signed record would fail every backup of the restored store. A
	// salvage leaves it out; that readmits no revoked host, so it needs no Force.
	return j.salvageCurrent(ctx, path)
}

// copyCurrent copies the current store and its WAL into the work folder. The caller holds
// the store's lock, so no process is writing to it.
func (j *job) copyCurrent(ctx context.Context) (string, error) {
	path := filepath.Join(j.workDir, "current.db")
	for _, suffix := range []string{"", "-wal", "-journal"} {
		_, err := j.copyFile(ctx, j.dbPath+suffix, path+suffix)
		missingSidecar := suffix != "" && errors.Is(err, fs.ErrNotExist)
		if err != nil && !missingSidecar {
			return path, err
		}
	}
	return path, nil
}

// copyFile copies and syncs a file, and returns its digest.
func (j *job) copyFile(ctx context.Context, from, to string) (_ *fileio.Digest, err error) {
	in, st, err := fileio.OpenRegular(from)
	if err != nil {
		return nil, err
	}
	defer in.Close()
	out, err := safefile.OpenOwned(to, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, out.Close()) }()
	sum := fileio.NewDigest()
	if _, err := fileio.CopyStream(ctx, io.MultiWriter(out, sum), in, func(n int64) { j.Progress("copy the current store", n, st.Size()) }); err != nil {
		return nil, err
	}
	return sum, out.Sync()
}

// checkStoreDir checks that the lock is held and that the store's paths have the right file types.
func (j *job) checkStoreDir() error {
	if j.Lock == nil && j.Serving == nil {
		return fmt.Errorf("%w: a restore needs the store's lock", backup.ErrRefused)
	}
	st, err := os.Stat(j.StoreDir)
	if err != nil {
		return err
	}
	if !st.IsDir() {
		return fmt.Errorf("%w: %s is not a folder", backup.ErrRefused, j.StoreDir)
	}
	old := filepath.Join(j.StoreDir, rollback.FolderName)
	if st, err = os.Lstat(old); err == nil && !st.IsDir() {
		return fmt.Errorf("%w: %s must be a folder, to keep the replaced store in: move it away", backup.ErrRefused, old)
	}
	if st, err = os.Lstat(j.dbPath); err == nil && !st.Mode().IsRegular() {
		return fmt.Errorf("%w: %s is not a regular file: set --store-dir to the folder that contains the real file", backup.ErrRefused, j.dbPath)
	}
	return nil
}
