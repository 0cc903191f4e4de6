package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"filippo.io/age"
	"github.com/google/uuid"

	"github.com/agentmbx/agentmbx/relay/safefile"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/owner"
	"github.com/agentmbx/agentmbx/relay/store/revocation"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// RestoreOptions configures [Restore] and [Preview].
type RestoreOptions struct {
	File     string // absolute path of the backup
	StoreDir string
	// Remote, if set, is replaced instead of the store in StoreDir.
	Remote *Remote
	// Source names the backup in the receipt, errors and logs, and for Consume,
	// when File is a temporary copy of it. "" means File.
	Source string
	// Verified is the result of [Verify] for File, if the caller has one. The checks are
	// then not repeated; the restore fails unless File still has the report's hash.
	Verified *Report
	// Record is called with the result of verifying File, unless Verified is set; see
	// [Folder.Record]. May be nil.
	Record func(r Report, verifyErr error)
	// Key is the relay's public key; a backup of another relay is refused. If Key is
	// zero, the current store's key is used, and that store must be readable.
	Key wire.PublicKey
	// KeyLost allows a restore with a zero Key and no readable store. The restored store
	// keeps the backup's key, and must be rekeyed before a relay can serve it.
	KeyLost bool
	// PrivateKey is the private half of Key. Only a backup from before a rekey
	// requires it, to sign its expiry notices again.
	PrivateKey wire.PrivateKey
	// Access returns the revocation records to merge, oldest first. It is called once,
	// after the backup is verified, and its error fails the restore. May be nil.
	Access func(ctx context.Context, backup store.Info) ([]revocation.Record, error)
	// Warnings is called after Access. Its result is added to the receipt's
	// warnings and to the alert. May be nil.
	Warnings func() []string
	// Losses returns those of the Warnings that make the restore degraded. May be nil.
	Losses func() []string
	// Config is called with the backup's configuration file, or nil, just before the
	// store is replaced. Its error fails the restore. May be nil.
	Config func(file []byte) error
	// Lock is the store's lock. The caller must hold it, and Restore does not release
	// it.
	Lock       *sqlite.Lock
	Identities []age.Identity
	// Serving is the current store if this process has it open, and so has its lock. Only
	// [Preview] allows that. It then also requires the free space that the store needs for mail.
	Serving *sqlite.Store
	// Epoch is the new epoch, which no store may have had. "" means a random one.
	Epoch string
	// Accept is called with the new store before that replaces the current one. Its error fails
	// the restore. May be nil.
	Accept func(r RestoreReceipt, restored store.Reader) error
	// Force replaces the current store even if it is damaged, or if HadLock is false
	// and a recent heartbeat suggests that a relay is serving it.
	Force   bool
	HadLock bool // relay.lock existed before the caller took the lock
	// Consume records Source as restored by MBX_RELAY_RESTORE_FROM.
	Consume bool
	// ConsumeAs, if set, is recorded instead of Source.
	ConsumeAs string
	// ForceHint explains how to set Force, if there is no --force flag.
	ForceHint string
	// FormerKey is the fingerprint of a key that Key replaces, although no store has a record of that.
	FormerKey string
	Actor     string
	Version   string
	Log       *slog.Logger
	Now       func() time.Time
	Progress  func(stage string, done, total int64)
	// Evidence returns the event that is stored with the restore. May be nil.
	Evidence func(relayKey wire.PublicKey, r RestoreReceipt) (store.Evidence, error)
	// EvidenceIfOn writes that event only if the restored store records evidence.
	EvidenceIfOn bool
	// Free returns the free bytes on the device of dir. If nil, the system is asked.
	Free func(dir string) (int64, error)

	// onStep is a test hook that is called before and after each step. Its error fails the step.
	onStep func(name string, done bool) error
	link   func(old, new string) error // replaces os.Link in tests
}

// Restore replaces the store in o.StoreDir with a backup, under a new epoch.
// Queued mail, revocations and other access changes since the backup are merged in.
// The replacement is one atomic rename.
//
// [ErrBad], [ErrEncrypted] and [fs.ErrNotExist] report a problem with the backup.
// [ErrRefused] and [sqlite.ErrOtherKey] protect the current store. An error after the
// rename is [ErrRestored], and the receipt is then valid.
func Restore(ctx context.Context, o RestoreOptions) (RestoreReceipt, error) {
	return runRestore(ctx, o, false)
}

// Preview runs [Restore] up to the rename and reports what would happen. It leaves the
// store unchanged.
func Preview(ctx context.Context, o RestoreOptions) (RestoreReceipt, error) {
	return runRestore(ctx, o, true)
}

// ErrRestored means that the store was replaced, but a later step failed.
var ErrRestored = errors.New("the backup was restored")

// Names of the folders that a restore uses.
const (
	restoreWorkDir = "restore.partial" // holds the restore's files; see SweepRestore
	rollbackFolder = "rollback"
	asideFolder    = "aside" // in the work folder; holds the side files of a store that was checkpointed in a copy
)

// tryAnotherHint ends the error for a backup that cannot be restored.
const tryAnotherHint = "nothing was restored: choose another backup from agentmbx relay backups"

// restoreJob holds the state of one restore. Until the final rename, its files are in a
// work folder inside the store's folder.
type restoreJob struct {
	RestoreOptions
	dryRun          bool
	workDir         string
	dbPath, newPath string // the store's database and its replacement
	report          Report // the backup's verification
	current         currentStore
	accessRecords   []revocation.Record
	config          []byte   // the backup's configuration file
	callerWarnings  []string // from RestoreOptions.Warnings
	receipt         RestoreReceipt
	startedAt       time.Time
	earlyWarnings   []string     // warnings from before the merge transaction
	copied          bool         // the backup has been copied to the work folder
	waitForSync     func() error // waits until that copy is on disk
	beganWriting    bool         // an error should now add that the store was not changed
	withoutMail     bool         // the current store's queued mail does not fit
	swapped         bool         // the new store is in place
}

func runRestore(ctx context.Context, o RestoreOptions, dry bool) (_ RestoreReceipt, err error) {
	job := &restoreJob{
		RestoreOptions: o, dryRun: dry, workDir: filepath.Join(o.currentDir(), restoreWorkDir), dbPath: filepath.Join(o.currentDir(), sqlite.FileName),
	}
	job.newPath = filepath.Join(job.workDir, sqlite.FileName)
	job.setDefaults()
	if err := job.checkStoreDir(); err != nil {
		return RestoreReceipt{}, err
	}
	if err := SweepRestore(job.currentDir()); err != nil {
		return RestoreReceipt{}, fmt.Errorf("clean up after an earlier restore: %w", err)
	}
	if err := job.checkSource(); err != nil {
		return RestoreReceipt{}, err
	}
	if err := owner.Mkdir(job.workDir, 0o700); err != nil {
		return RestoreReceipt{}, err
	}
	defer func() {
		if !job.swapped {
			err = errors.Join(job.explainFailure(err), job.discardWork())
		}
	}()
	if err := job.buildNewStore(ctx); err != nil || dry {
		return job.receipt, err
	}
	err = job.replaceStore(ctx)
	return job.receipt, err
}

func (job *restoreJob) setDefaults() {
	if job.Log == nil {
		job.Log = slog.New(slog.DiscardHandler)
	}
	if job.Now == nil {
		job.Now = time.Now
	}
	if job.Progress == nil {
		job.Progress = func(string, int64, int64) {}
	}
	if job.Free == nil {
		job.Free = safefile.Free
	}
	if job.link == nil {
		job.link = os.Link
	}
	job.Source = cmp.Or(job.Source, job.File)
	job.startedAt = job.Now().UTC().Truncate(time.Millisecond)
	job.receipt = RestoreReceipt{V: 1, Type: "relay-restore", At: job.startedAt, Actor: job.Actor, Version: job.Version, Source: job.Source, To: cmp.Or(job.Epoch, uuid.NewString())}
}

// runStep runs fn between two calls of the test hook.
func (job *restoreJob) runStep(name string, fn func() error) error {
	if job.onStep == nil {
		return fn()
	}
	if err := job.onStep(name, false); err != nil {
		return err
	}
	if err := fn(); err != nil {
		return err
	}
	return job.onStep(name, true)
}

// buildNewStore builds the new store in the work folder and leaves the current one unchanged.
func (job *restoreJob) buildNewStore(ctx context.Context) (err error) {
	job.waitForSync = func() error { return nil }
	defer func() {
		syncErr := job.waitForSync()
		err = cmp.Or(err, syncErr)
	}()
	if err := job.verifySource(ctx); err != nil {
		return err
	}
	in := job.report.Info
	if job.report.Good {
		if err := job.loadAccess(ctx); err != nil {
			return err
		}
	}
	if err := job.checkKey(ctx); err != nil {
		return err
	}
	if err := job.report.Err(); errors.Is(err, ErrOtherIdentity) {
		return err
	} else if err != nil {
		return fmt.Errorf("%w; %s", err, tryAnotherHint)
	}
	if y := in.Heartbeat.Year(); y < 0 || y > 9999 { // JSON cannot encode such a time
		return fmt.Errorf("%s: %w: its last heartbeat is dated in the year %d; %s", job.Source, ErrBad, y, tryAnotherHint)
	}
	job.receipt.SHA256, job.receipt.BackupEpoch, job.receipt.TakenAt = job.report.SHA256, in.Epoch, job.report.TakenAt()
	job.receipt.AgeSeconds = int64(job.startedAt.Sub(job.receipt.TakenAt) / time.Second)
	if ahead := in.Heartbeat.Sub(job.startedAt); ahead > wire.MaxAhead {
		job.addWarning("the backup is dated in the future: its last heartbeat is %s ahead of this machine's clock; check the clock", ahead.Round(time.Second))
	}
	if r := job.report.Receipt; r != nil && r.Redacted {
		job.addWarning("the backup is redacted: senders must resend the queued mail that it omits, unless the replaced store has it")
	}
	if err := job.checkSpace(); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, job.current.close()) }()
	if err := job.inspectCurrent(ctx); err != nil {
		return err
	}
	if job.Key.IsZero() && job.current.path == "" && !job.KeyLost {
		return fmt.Errorf("%w: %w: put the relay.key whose fingerprint is %s into %s, or set MBX_RELAY_KEY to it",
			ErrRefused, ErrNoKey, in.RelayKey.Fingerprint(), job.StoreDir)
	}
	if job.KeyLost {
		job.addWarning("the store keeps the lost relay key: replace it with agentmbx relay rekey --confirm %s", in.RelayKey.Fingerprint())
	}
	if err := job.nameRollback(); err != nil {
		return err
	}
	job.beganWriting = true
	if err := job.prepareCopy(ctx); err != nil {
		return err
	}
	if err := job.warnIfFull(); err != nil {
		return err
	}
	job.Progress("merge", 0, 0)
	job.earlyWarnings = job.receipt.Warnings
	if err := job.runStep("renew", func() error { return job.mergeIntoCopy(ctx) }); err != nil {
		return err
	}
	if err := job.askCaller(); err != nil {
		return err
	}
	return safefile.Sync(job.workDir)
}

// askCaller calls RestoreOptions.Accept.
func (job *restoreJob) askCaller() error {
	if job.Accept == nil {
		return nil
	}
	f, err := sqlite.OpenFile(job.newPath)
	if err != nil {
		return err
	}
	var refusal error // View would add the temporary file's name to it
	err = f.View(func(r store.Reader) error { refusal = job.Accept(job.receipt, r); return nil })
	return errors.Join(refusal, err, f.Close())
}

// prepareCopy copies the backup, unless that is done, and extracts its configuration file.
func (job *restoreJob) prepareCopy(ctx context.Context) (err error) {
	if !job.copied {
		if err := job.copySource(ctx, job.report, io.Discard); err != nil {
			return err
		}
	}
	job.config, err = sqlite.TakeConfig(job.newPath, job.report.Info.Schema)
	return err
}

// loadAccess asks the caller for revocation records and warnings.
func (job *restoreJob) loadAccess(ctx context.Context) (err error) {
	if job.Access != nil {
		if job.accessRecords, err = job.Access(ctx, job.report.Info); err != nil {
			return fmt.Errorf("read the revocation records: %w", err)
		}
	}
	if job.Warnings != nil {
		job.callerWarnings = job.Warnings()
		job.receipt.Warnings = append(job.receipt.Warnings, job.callerWarnings...)
	}
	return nil
}

// explainFailure adds to an error from before the rename that the store was not changed.
func (job *restoreJob) explainFailure(err error) error {
	switch {
	case err == nil:
		return nil
	case isInterrupted(err):
		return interruptedError{err}
	case isDiskFull(err):
		return fmt.Errorf("%w in %s: the disk filled up during the restore; the store was not changed: free up space there and try again", ErrNoSpace, job.StoreDir)
	case !job.beganWriting:
		return err
	}
	return fmt.Errorf("%w; the store was not changed", err)
}

func isInterrupted(err error) bool {
	return errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded)
}

// interruptedError wraps a context error with a message for the operator.
type interruptedError struct{ err error }

func (interruptedError) Error() string   { return "interrupted; the store was not changed" }
func (i interruptedError) Unwrap() error { return i.err }

// replaceStore swaps the new store in. The restore is committed once the rename has
// happened, and SweepRestore completes any later step that fails.
func (job *restoreJob) replaceStore(ctx context.Context) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if job.Config != nil {
		if err := job.Config(job.config); err != nil {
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
	}
	job.Log.Info("store restored", "from", job.Source, "epoch", job.receipt.To, "rollback", job.receipt.Rollback)
	if err := errors.Join(job.runStep("keep", func() error { return finishRestore(job.workDir, job.StoreDir) }), job.runStep("prune", job.pruneRollbacks)); err != nil {
		lateErr = errors.Join(lateErr, fmt.Errorf("%w, but the cleanup failed: %w; the relay finishes it at its next start", ErrRestored, err))
	}
	if lateErr != nil && job.receipt.Undo != "" {
		lateErr = fmt.Errorf("%w; to go back: %s", lateErr, job.receipt.Undo)
	}
	return lateErr
}
