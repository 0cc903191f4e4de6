package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os/signal"
	"syscall"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/classify"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/evidence/embedded"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// RestoreOptions configures Restore.
type RestoreOptions struct {
	DryRun, Force bool
	IsPlan        bool   // with DryRun: a restore is to follow, so local copies of backups may be dropped
	KeyLost       bool   // ignore the configured relay key; a rekey must follow
	IsLatest      bool   // see MeansLatest
	Identity      string // file of age identities; "" uses the configured one
	// Identities are the result of Settings.Identities for Identity. A dry run and its restore share
	// them, because a pipe can be read only once.
	Identities []age.Identity
	// Restorer, if set, lets a restore reuse the checks of its dry run.
	Restorer *restore.Restorer
}

// Restore replaces a stopped relay's store with source, an absolute path or an s3:// URL,
// and passes the result to report. If report fails, the error says that the restore took place.
func Restore(ctx context.Context, e cmdutil.Streams, s config.Settings, source string, o RestoreOptions, report func(restore.Receipt) error) (err error) {
	var key wire.PrivateKey
	if !o.KeyLost {
		if key, err = OptionalKey(s); err != nil {
			return err
		}
	}
	r := newRestorer(s, key, o.Identities, cmdutil.Actor(), slog.New(slog.DiscardHandler))
	r.o.MailAlways = r.o.MailAlways || o.Identity != ""
	r.dryRun, r.o.Force, r.o.KeyLost = o.DryRun, o.Force, o.KeyLost
	r.o.Reclaimer.DryRun = o.DryRun && !o.IsPlan
	r.isLatest, r.stages = o.IsLatest, cmp.Or(o.Restorer, r.stages)
	removeFolder, err := makeFolder(s.StoreDir)
	if err != nil {
		return err
	}
	show, hideProgress := cmdutil.ProgressBar(e, "restore")
	defer hideProgress()
	r.o.Progress = show
	return Locate(s).restore(ctx, &restoreCommand{
		RestoreOptions: o, restorer: r, source: source, report: report, hideProgress: hideProgress, removeFolder: removeFolder,
	})
}

func (l folderLocation) restore(ctx context.Context, c *restoreCommand) error {
	if err := l.s.CheckSQLiteIntended(); err != nil && !l.MayExist() {
		return errors.Join(err, c.removeFolder())
	}
	lock, err := lockStoppedStore(ctx, l.s.StoreDir)
	if err != nil {
		return errors.Join(err, c.removeFolder())
	}
	err = c.run(ctx, lockedFolder{l.s, lock})
	return c.finish(err, func() error {
		if err == nil && !c.DryRun {
			return lock.Release()
		}
		return releaseLock(lock, err)
	})
}

func (l databaseLocation) restore(ctx context.Context, c *restoreCommand) error {
	err := l.withLock(ctx, loadUnless(c.DryRun), func(db *lockedDatabase) error { return c.run(ctx, db) })
	return c.finish(err, func() error { return nil }) // the lock ended with the transaction
}

// restoreCommand is one run of Restore.
type restoreCommand struct {
	RestoreOptions
	restorer     *restorer
	source       string
	report       func(restore.Receipt) error
	hideProgress func()
	removeFolder func() error // undoes the creation of the store's folder

	receipt restore.Receipt // set by run
}

// run restores the backup into target.
func (c *restoreCommand) run(ctx context.Context, target lockedStore) (err error) {
	if !c.Force {
		if err := target.checkOtherBackend(ctx); errkind.Of(err) == errkind.KindRefused {
			return fmt.Errorf("%w; --force restores here without that store's revocations", err)
		} else if err != nil {
			return err
		}
	}
	c.restorer.target = target
	c.receipt, err = c.restorer.restoreSource(ctx, c.source)
	return err
}

// finish unlocks the store, and reports the result of a run that ended with err.
func (c *restoreCommand) finish(err error, unlock func() error) error {
	c.hideProgress()
	if err != nil || c.DryRun {
		unlockErr := unlock()
		if err := errors.Join(explainRestoreError(err, "--identity FILE"), unlockErr, c.removeFolder()); err != nil {
			return err
		}
		return c.report(c.receipt)
	}
	return ReportRestore(c.receipt, func(r restore.Receipt) error {
		unlockErr := unlock()
		return errors.Join(unlockErr, c.report(r))
	})
}

// ReportRestore calls report. If that fails, the error says that the restore took place.
func ReportRestore(r restore.Receipt, report func(restore.Receipt) error) error {
	// A closed stdout must not kill the process before it reports the restore.
	signal.Ignore(syscall.SIGPIPE)
	defer signal.Reset(syscall.SIGPIPE)
	if err := report(r); err != nil {
		return restoredError(r, err)
	}
	return nil
}

// restoredError wraps the error of a later step to say that the restore itself succeeded.
func restoredError(r restore.Receipt, err error) error {
	err = fmt.Errorf("%s was restored with the new epoch %s, but a later step failed: %w", r.Source, r.To, err)
	if r.Undo != "" {
		err = fmt.Errorf("%w; to go back: %s", err, r.Undo)
	}
	return err
}

// explainRestoreError classifies a restore's error. identity names the flag or variable that
// supplies an age identity.
func explainRestoreError(err error, identity string) error {
	if errors.Is(err, backup.ErrEncrypted) {
		err = fmt.Errorf("%w with %s", err, identity)
	}
	return classify.Restore(err)
}

// restoreEvent returns the evidence event of a restore.
func restoreEvent(key wire.PublicKey, r restore.Receipt) (store.Evidence, error) {
	return embedded.NewRelayEvent(key, evidence.RelayRestored, r.At, map[string]any{
		"actor": r.Actor, "sha256": r.SHA256, "taken_at": wire.FormatTime(r.TakenAt), "from_epoch": r.From, "epoch": r.To, "items": r.After.Items, "enrolments": r.After.Enrolments,
	})
}
