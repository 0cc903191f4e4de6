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
	"sync"
	"time"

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
func (job *restoreJob) inspectCurrent(ctx context.Context) error {
	st, err := os.Lstat(job.dbPath)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	case st.Size() == 0: // an empty file was never initialised
		return nil
	}
	job.current.exists = true
	job.Progress("check the current store", 0, 0)
	if job.Serving != nil {
		return job.handleCurrentError(ctx, job.checkServing(ctx, st), job.dbPath)
	}
	if !os.SameFile(st, job.current.checkedOpen) {
		job.current.checkedOpen = nil
	}
	// Refuse before the checkpoint if possible, because that changes the store's files.
	in, err := sqlite.Inspect(job.StoreDir, wire.PublicKey{})
	if err == nil {
		err = job.checkCurrentKey(ctx, in.RelayKey)
	}
	if isOverridden := job.Force && sqlite.Damaged(err); err != nil && !isOverridden {
		return job.handleCurrentError(ctx, err, job.dbPath)
	}
	path, err := job.checkpointCurrent(ctx)
	if err == nil {
		err = job.checkCurrent(ctx, path)
	}
	return job.handleCurrentError(ctx, err, path)
}

// handleCurrentError decides whether the restore continues after an error of the current store,
// which was read at path. Force overrides damage only: a store that could not be
// reached may still list every revocation.
func (job *restoreJob) handleCurrentError(ctx context.Context, err error, path string) error {
	err = job.attributeToStore(err, path)
	var at *fs.PathError
	ownerHint := ""
	if errors.Is(err, fs.ErrPermission) && errors.As(err, &at) {
		ownerHint = safefile.DescribeOwner(at.Path)
	}
	switch {
	case err == nil:
		return nil
	case errors.Is(err, ErrNoSpace), space.IsFull(err), isInterrupted(err):
		return err
	case sqlite.Damaged(err) && job.Force:
		job.current.damage = err
		if job.Serving != nil {
			return job.salvageServing(ctx)
		}
		return job.salvageCurrent(ctx, path)
	case sqlite.Damaged(err):
		hint := "--dry-run --force shows what can be merged; to restore anyway"
		if job.ForceHint != "" {
			hint = "to restore the backup of " + wire.FormatTime(job.receipt.TakenAt) + " anyway"
		}
		return fmt.Errorf("%w: the current store cannot be read in full, so revocations and denials since the backup may be lost: %w; nothing was restored; %s",
			ErrRefused, err, job.forceHint(hint))
	case sqlite.Unwritable(err):
		return fmt.Errorf("%w: the current store cannot be accessed, but may be intact: %w%s; nothing was restored: check its disk and its owner (--force only replaces a damaged store)",
			ErrRefused, err, ownerHint)
	}
	return err
}

// salvageCurrent reads what it can of the damaged current store.
func (job *restoreJob) salvageCurrent(ctx context.Context, path string) (err error) {
	job.Progress("salvage the current store", 0, 0)
	job.current.salvage, err = sqlite.OpenSalvage(ctx, path, job.startedAt, job.checked.CheckRecord)
	if errors.Is(err, sqlite.ErrNotAStore) {
		return nil
	}
	if err != nil {
		return job.attributeToStore(err, path)
	}
	in := job.current.salvage.Info
	job.receipt.From = cmp.Or(job.receipt.From, in.Epoch)
	return job.checkCurrentKey(ctx, in.RelayKey)
}

// forceHint returns the instruction for overriding a refusal, introduced by what.
func (job *restoreJob) forceHint(what string) string {
	if job.Consume && job.ForceHint == "" {
		return what + ", unset MBX_RELAY_RESTORE_FROM and run: " + RestoreCommand(job.Source, job.StoreDir, job.report.Encrypted) + " --force"
	}
	return what + ", " + cmp.Or(job.ForceHint, "use --force")
}

// attributeToStore makes an error about the copy at path name the store itself.
func (job *restoreJob) attributeToStore(err error, path string) error {
	if err == nil || path == "" || path == job.dbPath {
		return err
	}
	return &copyError{err, path, job.dbPath}
}

// checkpointCurrent merges the current store's WAL into its database file and returns that
// file's path. It works on a copy in a dry run, and if the store cannot be written.
func (job *restoreJob) checkpointCurrent(ctx context.Context) (string, error) {
	if job.dryRun && job.hasNoSidecars() {
		return job.dbPath, nil
	}
	if !job.dryRun {
		err := job.runStep("fold", func() error { return sqlite.Checkpoint(job.dbPath) })
		if err == nil || !sqlite.Unwritable(err) {
			return job.dbPath, err
		}
		job.addWarning("the replaced store could not be written, so it was read from a copy: %v", err)
		job.current.copied = true
		if err := job.checkSpace(ctx); err != nil {
			return "", err
		}
	}
	path, err := job.copyCurrent(ctx)
	if err != nil {
		return path, fmt.Errorf("copy the current store to check it: %w", err)
	}
	return path, job.runStep("fold the copy", func() error { return sqlite.Checkpoint(path) })
}

// hasNoSidecars reports whether the current store can be read in place without changing it.
func (job *restoreJob) hasNoSidecars() bool {
	sidecars, err := sqlite.Sidecars(job.dbPath)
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
func (job *restoreJob) checkCurrent(ctx context.Context, path string) (err error) {
	f, err := sqlite.OpenFile(path)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	in := f.Info()
	if err := job.checkCurrentKey(ctx, in.RelayKey); err != nil {
		return err
	}
	switch {
	case in.RelayKey.IsZero():
		return fmt.Errorf("%s: %w: it has no relay key", path, sqlite.ErrNotAStore)
	case !job.HadLock && !job.Force && job.startedAt.Sub(in.Heartbeat).Abs() < recentHeartbeat:
		return fmt.Errorf("%w: the store in %s was in use at %s and has no lock file, so a relay may still be serving it: stop that relay or wait %s; %s",
			ErrRefused, job.StoreDir, wire.FormatTime(in.Heartbeat), recentHeartbeat, job.forceHint("if no relay is running"))
	}
	job.current.info, job.receipt.From = in, in.Epoch
	if err := f.View(func(r store.Reader) error {
		t, err := r.Totals()
		job.receipt.Before = &t
		return err
	}); err != nil {
		job.receipt.Before = nil
		return err
	}
	job.current.path = path
	if !job.dryRun {
		job.current.hash = sync.OnceValues(func() (*fileio.Digest, error) {
			return fileio.HashFile(ctx, path, io.Discard, func(done, total int64) { job.Progress("merge", done, total) })
		})
	}
	check := f.CheckWhile
	if job.current.checkedOpen != nil {
		check = f.RecheckWhile
	}
	verified := true
	var signedErr error
	if err := check(ctx, func(ctx context.Context) {
		signedErr = f.Signed(ctx, func(s sqlite.Signed) error { verified = verified && job.checked.CheckRecord(s) == nil; return nil })
	}); err != nil {
		return err
	}
	if signedErr != nil || verified {
		return signedErr
	}
	// A damaged signed record would fail every backup of the restored store. A
	// salvage leaves it out; that readmits no revoked host, so it needs no Force.
	return job.salvageCurrent(ctx, path)
}

// copyCurrent copies the current store and its WAL into the work folder. The caller holds
// the store's lock, so no process is writing to it.
func (job *restoreJob) copyCurrent(ctx context.Context) (string, error) {
	path := filepath.Join(job.workDir, "current.db")
	for _, suffix := range []string{"", "-wal", "-journal"} {
		_, err := job.copyFile(ctx, job.dbPath+suffix, path+suffix)
		missingSidecar := suffix != "" && errors.Is(err, fs.ErrNotExist)
		if err != nil && !missingSidecar {
			return path, err
		}
	}
	return path, nil
}

// copyFile copies and syncs a file, and returns its digest.
func (job *restoreJob) copyFile(ctx context.Context, from, to string) (_ *fileio.Digest, err error) {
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
	if _, err := fileio.CopyStream(ctx, io.MultiWriter(out, sum), in, func(n int64) { job.Progress("copy the current store", n, st.Size()) }); err != nil {
		return nil, err
	}
	return sum, out.Sync()
}

// checkStoreDir checks that the lock is held and that the store's paths have the right file types.
func (job *restoreJob) checkStoreDir() error {
	if job.Lock == nil && job.Serving == nil {
		return fmt.Errorf("%w: a restore needs the store's lock", ErrRefused)
	}
	st, err := os.Stat(job.StoreDir)
	if err != nil {
		return err
	}
	if !st.IsDir() {
		return fmt.Errorf("%w: %s is not a folder", ErrRefused, job.StoreDir)
	}
	old := filepath.Join(job.StoreDir, rollback.FolderName)
	if st, err = os.Lstat(old); err == nil && !st.IsDir() {
		return fmt.Errorf("%w: %s must be a folder, to keep the replaced store in: move it away", ErrRefused, old)
	}
	if st, err = os.Lstat(job.dbPath); err == nil && !st.Mode().IsRegular() {
		return fmt.Errorf("%w: %s is not a regular file: set --store-dir to the folder that contains the real file", ErrRefused, job.dbPath)
	}
	return nil
}
