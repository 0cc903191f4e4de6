package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"filippo.io/age"
	"github.com/google/uuid"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/internal/space"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/revocation"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Options configures [Restore] and [Preview].
type Options struct {
	File     string // absolute path of the backup
	StoreDir string
	// Stream, if set, is read instead of File, which then only names it. It is meant for a dry run.
	Stream *backup.Stream
	// Remote, if set, is replaced instead of the store in StoreDir.
	Remote *Remote
	// Source names the backup in the receipt, errors and logs, and for Consume,
	// when File is a temporary copy of it. "" means File.
	Source string
	// Verified is the result of [Verify] for File, if the caller has one. The checks are
	// then not repeated; the restore fails unless File still has the report's hash.
	Verified *backup.Report
	// Record is called with the result of verifying File, unless Verified is set; see
	// [Folder.Record]. May be nil.
	Record func(r backup.Report, verifyErr error)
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
	// Mail reads the waiting mail in the bucket, as sqlite.RestoreOptions.OffsiteMail does. It is not
	// called if the current store is intact, unless MailAlways is set because the relay could not
	// merge that mail by itself. Only an error of add or ctx may be returned. May be nil.
	// The Heartbeat of backup is [Report.TakenAt].
	Mail       func(ctx context.Context, backup store.Info, has map[string]int64, add func([]store.Item) error) (losses []string, err error)
	MailAlways bool
	// Cutoff returns up to when the results of Access and Mail were complete, or zero times if that
	// is not known. It is called after both. May be nil.
	Cutoff func() Cutoff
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
	// Serving is the current store if this process has it open, and so has its lock. Only a
	// preview and [Restorer.Prepare] allow that. They then also require the free space that the
	// store needs for mail.
	Serving *sqlite.Store
	// Epoch is the new epoch, which no store may have had. "" means a random one.
	Epoch string
	// Accept is called with the new store before that replaces the current one. Its error fails
	// the restore. May be nil.
	Accept func(r Receipt, restored store.Reader) error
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
	Evidence func(relayKey wire.PublicKey, r Receipt) (store.Evidence, error)
	// EvidenceIfOn writes that event only if the restored store records evidence.
	EvidenceIfOn bool
	// Reclaimer drops local copies of backups if the restore lacks space. If nil, none is dropped.
	Reclaimer *backup.Reclaimer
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
func Restore(ctx context.Context, o Options) (Receipt, error) {
	return new(Restorer).Restore(ctx, o)
}

// ErrRestored means that the store was replaced, but a later step failed.
var ErrRestored = errors.New("the backup was restored")

// Names of the folders that a restore uses.
const (
	workFolder  = "restore.partial" // holds the restore's files; see SweepRestore
	asideFolder = "aside"           // in the work folder; holds the side files of a store that was checkpointed in a copy
)

// tryAnotherHint ends the error for a backup that cannot be restored.
const tryAnotherHint = "nothing was restored: choose another backup from agentmbx relay backups"

// job holds the state of one restore. Until the final rename, its files are in a
// work folder inside the store's folder.
type job struct {
	Options
	checked         *backup.CheckCache // shared with the other jobs of the Restorer
	dryRun          bool
	workDir         string
	workHandle      *os.File      // keeps workDir recognisable while the store is unlocked
	dbPath, newPath string        // the store's database and its replacement
	report          backup.Report // the backup's verification
	copy            workingCopy
	current         currentStore
	accessRecords   []revocation.Record
	callerWarnings  []string // from RestoreOptions.Warnings
	receipt         Receipt
	startedAt       time.Time
	earlyWarnings   []string // warnings from before the merge transaction
	beganWriting    bool     // an error should now add that the store was not changed
	withoutMail     bool     // the current store's queued mail does not fit
	offsiteMail     offsiteMail
	swapped         bool // the new store is in place
}

// newJob checks the paths and creates the work folder. The caller must call end.
func newJob(o Options, checked *backup.CheckCache, dryRun bool) (*job, error) {
	j := &job{
		Options: o, checked: checked, dryRun: dryRun,
		workDir: filepath.Join(o.currentDir(), workFolder), dbPath: filepath.Join(o.currentDir(), sqlite.FileName),
	}
	j.newPath = filepath.Join(j.workDir, sqlite.FileName)
	j.setDefaults()
	if err := j.checkStoreDir(); err != nil {
		return nil, err
	}
	if err := j.sweepEarlier(); err != nil {
		return nil, err
	}
	if err := j.checkSource(); err != nil {
		return nil, err
	}
	return j, safefile.Mkdir(j.workDir, 0o700)
}

func (j *job) sweepEarlier() error {
	if err := Sweep(j.currentDir()); err != nil {
		return fmt.Errorf("clean up after an earlier restore: %w", err)
	}
	return nil
}

// end discards the job's files unless the store was replaced, and returns the error to report.
func (j *job) end(err error) error {
	if j.swapped {
		return err
	}
	err = errors.Join(j.explainFailure(cmp.Or(err, j.copy.awaitSync())), j.current.close())
	if owned, statErr := j.ownsWorkDir(); !owned {
		return errors.Join(err, statErr, j.closeWorkHandle())
	}
	return errors.Join(err, j.closeWorkHandle(), j.discardWork())
}

func (j *job) setDefaults() {
	if j.Log == nil {
		j.Log = slog.New(slog.DiscardHandler)
	}
	if j.Now == nil {
		j.Now = time.Now
	}
	if j.Progress == nil {
		j.Progress = func(string, int64, int64) {}
	}
	if j.Reclaimer == nil {
		j.Reclaimer = &backup.Reclaimer{Folder: &backup.Folder{StoreDir: j.StoreDir, Free: j.Free, Log: j.Log}}
	}
	j.Reclaimer.Source, j.Reclaimer.Unwritten = j.File, 0
	if j.Stream != nil {
		j.Reclaimer.Unwritten = j.Stream.Manifest.Bytes
	}
	if j.Free == nil {
		j.Free = safefile.Free
	}
	if j.link == nil {
		j.link = os.Link
	}
	j.Source = cmp.Or(j.Source, j.File)
	j.receipt = Receipt{V: 1, Type: "relay-restore", Actor: j.Actor, Version: j.Version, Source: j.Source, To: cmp.Or(j.Epoch, uuid.NewString())}
	j.setStartTime()
}

func (j *job) setStartTime() {
	j.startedAt = j.Now().UTC().Truncate(time.Millisecond)
	j.receipt.At = j.startedAt
}

// runStep runs fn between two calls of the test hook.
func (j *job) runStep(name string, fn func() error) error {
	if j.onStep == nil {
		return fn()
	}
	if err := j.onStep(name, false); err != nil {
		return err
	}
	if err := fn(); err != nil {
		return err
	}
	return j.onStep(name, true)
}

// explainFailure adds to an error from before the rename that the store was not changed.
func (j *job) explainFailure(err error) error {
	switch {
	case err == nil:
		return nil
	case isInterrupted(err):
		return interruptedError{err}
	case space.IsFull(err):
		err = fmt.Errorf("%w in %s: the disk filled up during the restore; the store was not changed", backup.ErrNoSpace, j.StoreDir)
	case j.beganWriting:
		err = fmt.Errorf("%w; the store was not changed", err)
	}
	return j.Reclaimer.Explain(err)
}

func isInterrupted(err error) bool {
	return errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded)
}

// interruptedError wraps a context error with a message for the operator.
type interruptedError struct{ err error }

func (interruptedError) Error() string   { return "interrupted; the store was not changed" }
func (i interruptedError) Unwrap() error { return i.err }
