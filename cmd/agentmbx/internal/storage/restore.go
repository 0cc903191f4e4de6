package storage

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os/signal"
	"syscall"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/classify"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// ConfigureRestore sets the options that follow from the settings and the relay's key, which may be zero.
func ConfigureRestore(o *restore.Options, s config.Settings, key wire.PrivateKey, log *slog.Logger) {
	o.Catalog, o.Key, o.PrivateKey = s.Catalog(), key.Public(), key
	o.Config, o.FitsStore, o.RecordsEvidence = s.File, config.FitsStore, s.Evidence.On
	o.Version, o.Log, o.Reclaimer = cmdutil.Version, log, NewReclaimer(s, key.Public(), log)
	if usesVariables(s) {
		o.KeyLostHint = keyLostHint(s, "", "FINGERPRINT")
	}
}

// Restore locks a stopped relay's store, replaces it with source, an absolute path or an s3:// URL,
// and passes the result to report. If report fails, the error says that the restore took place.
// o has the command's flags. With o.KeyLost, the configured relay key is ignored.
func Restore(ctx context.Context, e cmdutil.Streams, s config.Settings, source string, o restore.Options, report func(restore.Receipt) error) (err error) {
	var key wire.PrivateKey
	if !o.KeyLost {
		if key, err = OptionalKey(s); err != nil {
			return err
		}
	}
	ConfigureRestore(&o, s, key, slog.New(slog.DiscardHandler))
	removeFolder, err := makeFolder(s.StoreDir)
	if err != nil {
		return err
	}
	show, hideProgress := cmdutil.ProgressBar(e, "restore")
	defer hideProgress()
	o.Actor, o.Progress = cmdutil.Actor(), show
	return Locate(s).restore(ctx, &restoreCommand{Options: o, source: source, report: report, hideProgress: hideProgress, removeFolder: removeFolder})
}

// FinishRestore locks the store in dir, which the relay has just closed, and finishes plan.
func FinishRestore(ctx context.Context, dir string, plan *restore.Plan, log *slog.Logger) (restore.Receipt, error) {
	lock, err := sqlite.AcquireLock(ctx, dir, lockWait, nil)
	if err != nil {
		return restore.Receipt{}, classify.Store(err)
	}
	receipt, err := plan.Finish(ctx, lock)
	if err := lock.Release(); err != nil { // not the restore's outcome
		log.Error("cannot release the store's lock", "err", err)
	}
	return receipt, ExplainRestore(err)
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
	restore.Options
	source       string
	report       func(restore.Receipt) error
	hideProgress func()
	removeFolder func() error // undoes the creation of the store's folder

	receipt restore.Receipt // set by run
}

// run restores the backup into the locked store.
func (c *restoreCommand) run(ctx context.Context, locked lockedStore) (err error) {
	if !c.Force {
		if err := locked.checkOtherBackend(ctx); errkind.Of(err) == errkind.ErrRefused {
			return fmt.Errorf("%w; --force restores here without that store's revocations", err)
		} else if err != nil {
			return err
		}
	}
	c.Target = locked.target()
	c.receipt, err = restore.Run(ctx, c.source, c.Options)
	return err
}

// finish unlocks the store, and reports the result of a run that ended with err.
func (c *restoreCommand) finish(err error, unlock func() error) error {
	c.hideProgress()
	if err != nil || c.DryRun {
		unlockErr := unlock()
		if err := errors.Join(ExplainRestore(err), unlockErr, c.removeFolder()); err != nil {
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

// ExplainRestore classifies the error of a restore that a command asked for.
func ExplainRestore(err error) error { return explainRestoreError(err, "--identity FILE") }

// explainRestoreError classifies a restore's error. identity names the flag or variable that
// supplies an age identity.
func explainRestoreError(err error, identity string) error {
	if errors.Is(err, backup.ErrEncrypted) {
		err = fmt.Errorf("%w with %s", err, identity)
	}
	return classify.Restore(err)
}
