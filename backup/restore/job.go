package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/google/uuid"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/internal/space"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/revocation"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// Names of the folders that a restore uses.
const (
	workFolder  = "restore.partial" // holds the restore's files; see Sweep
	asideFolder = "aside"           // in the work folder; holds the side files of a store that was checkpointed in a copy
)

// tryAnotherHint ends the error for a backup that cannot be restored.
const tryAnotherHint = "nothing was restored: choose another backup from agentmbx relay backups"

// bucketReader reads the changes after a backup from the bucket. It is the restorer, except in tests.
type bucketReader interface {
	// readRevocations returns the revocation records to merge, oldest first. It is called once,
	// after the backup is verified, and its error fails the restore.
	readRevocations(ctx context.Context, backup store.Info) ([]revocation.Record, error)
	// readMail reads the waiting mail, as sqlite.RestoreOptions.OffsiteMail does. It returns only an
	// error of add or ctx. The Heartbeat of backup is when that was taken.
	readMail(ctx context.Context, backup store.Info, has map[string]int64, add func([]store.Item) error) (losses []string, err error)
	// cutoff returns up to when both were complete, or zero times if that is not known.
	cutoff() Cutoff
}

// job is the attempt to restore the copy of a backup that a restorer has chosen. Until the final
// rename, its files are in a work folder inside the store's folder.
type job struct {
	Options
	chosenBackup
	restorer        *restorer
	bucket          bucketReader // nil if only the file is restored
	workDir         string
	workHandle      *os.File      // keeps workDir recognisable while the store is unlocked
	dbPath, newPath string        // the store's database and its replacement
	report          backup.Report // the backup's verification
	sizes           backup.Sizes
	copy            workingCopy
	current         currentStore
	accessRecords   []revocation.Record
	searchWarnings  []string // from the search for the backup and its revocation records
	receipt         Receipt
	startedAt       time.Time
	earlyWarnings   []string // warnings from before the merge transaction
	beganWriting    bool     // an error should now add that the store was not changed
	withoutMail     bool     // the current store's queued mail does not fit
	offsiteMail     offsiteMail
	swapped         bool // the new store is in place
}

// newJob checks the paths and creates the work folder. The caller must call end.
func (r *restorer) newJob(bucket bucketReader) (*job, error) {
	j := &job{
		Options: r.Options, chosenBackup: r.chosen, restorer: r, bucket: bucket,
		workDir: filepath.Join(r.currentDir(), workFolder), dbPath: filepath.Join(r.currentDir(), sqlite.FileName),
	}
	j.newPath = filepath.Join(j.workDir, sqlite.FileName)
	j.Reclaimer.Source, j.Reclaimer.Unwritten = j.path, 0
	if j.stream != nil {
		j.Reclaimer.Unwritten = j.stream.Manifest.Bytes
	}
	j.receipt = Receipt{V: 1, Type: "relay-restore", Actor: j.Actor, Version: j.Version, Source: j.source, To: cmp.Or(j.Epoch, uuid.NewString())}
	j.setStartTime()
	if err := j.checkStoreDir(); err != nil {
		return nil, err
	}
	if err := j.sweepEarlier(); err != nil {
		return nil, err
	}
	if err := j.checkSource(); err != nil {
		return nil, err
	}
	j.sizes = j.measureSource()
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
