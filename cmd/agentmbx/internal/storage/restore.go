package storage

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os/signal"
	"syscall"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/errkind"
	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/evidence/embedded"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// RestoreOptions configures Restore.
type RestoreOptions struct {
	DryRun, Force bool
	KeyLost       bool   // ignore the configured relay key; a rekey must follow
	Identity      string // file of age identities; "" uses the configured one
}

// Restore replaces a stopped relay's store with source, an absolute path or an s3:// URL,
// and passes the result to report. If report fails, the error says that the restore took place.
func Restore(ctx context.Context, e cmdutil.Streams, s config.Settings, source string, o RestoreOptions, report func(backup.RestoreReceipt) error) (err error) {
	var key wire.PrivateKey
	if !o.KeyLost {
		if key, err = OptionalKey(s); err != nil {
			return err
		}
	}
	r, err := newRestorer(s, key, o.Identity, cmdutil.Actor(), slog.New(slog.DiscardHandler))
	if err != nil {
		return err
	}
	r.dryRun, r.o.Force, r.o.KeyLost = o.DryRun, o.Force, o.KeyLost
	created, err := makeFolder(s.StoreDir)
	if err != nil {
		return err
	}
	show, finish := cmdutil.ProgressBar(e, "restore")
	defer finish()
	r.o.Progress = show
	var receipt backup.RestoreReceipt
	restore := func(db *lockedDatabase) (err error) {
		r.db = db
		if !o.Force {
			if err := checkOtherBackend(ctx, s, db); errkind.Of(err) == errkind.KindRefused {
				return fmt.Errorf("%w; --force restores here without that store's revocations", err)
			} else if err != nil {
				return err
			}
		}
		receipt, err = r.restoreSource(ctx, source)
		return err
	}
	var lock *sqlite.Lock
	if s.DatabaseURL != "" {
		err = transferDatabase(ctx, s, !o.DryRun, restore)
	} else if lock, err = lockStoppedStore(ctx, s.StoreDir); err != nil {
		return errors.Join(err, created())
	} else {
		r.o.Lock, r.o.HadLock = lock, !lock.CreatedFile()
		err = restore(nil)
	}
	finish()
	if err != nil || o.DryRun {
		var unlockErr error
		if lock != nil { // remove the lock file if this command created it
			unlockErr = releaseLock(lock, err)
		}
		if err = errors.Join(explainRestoreError(err, "--identity FILE"), unlockErr, created()); err != nil {
			return err
		}
		return report(receipt)
	}
	// A closed stdout must not kill the process before it reports the restore.
	signal.Ignore(syscall.SIGPIPE)
	defer signal.Reset(syscall.SIGPIPE)
	if lock != nil {
		err = lock.Release()
	}
	if err := errors.Join(err, report(receipt)); err != nil {
		return restoredError(receipt, err)
	}
	return nil
}

// restoredError wraps the error of a later step to say that the restore itself succeeded.
func restoredError(r backup.RestoreReceipt, err error) error {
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
	return errkind.FromRestore(err)
}

// restoreEvent returns the evidence event of a restore.
func restoreEvent(key wire.PublicKey, r backup.RestoreReceipt) (store.Evidence, error) {
	return embedded.NewRelayEvent(key, evidence.RelayRestored, r.At, map[string]any{
		"actor": r.Actor, "sha256": r.SHA256, "taken_at": wire.FormatTime(r.TakenAt), "from_epoch": r.From, "epoch": r.To, "items": r.After.Items, "enrolments": r.After.Enrolments,
	})
}
