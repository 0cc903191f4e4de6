package storage

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/evidence/embedded"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// RestoreOptions configures Restore.
type RestoreOptions struct {
	DryRun, Force bool
	Identity      string // file of age identities; "" uses the configured one
}

// Restore replaces a stopped relay's store with a backup and passes the result to
// report. If report fails, the error says that the restore took place.
func Restore(ctx context.Context, e cmdutil.Streams, s config.Settings, file string, o RestoreOptions, report func(backup.RestoreReceipt) error) (err error) {
	key, err := restoreKey(s.StoreDir, s.Key)
	if err != nil {
		return err
	}
	ro := backup.RestoreOptions{File: file, StoreDir: s.StoreDir, Key: key.Public(), PrivateKey: key, Force: o.Force, Actor: cmdutil.Actor(), Version: cmdutil.Version, Evidence: restoreEvent(s)}
	if o.Identity == "" {
		o.Identity = s.AgeIdentityFile
	}
	if o.Identity != "" {
		if ro.Identities, err = backup.ReadIdentities(o.Identity); err != nil {
			return cmdutil.Usage(err)
		}
	}
	made, err := makeFolder(s.StoreDir)
	if err != nil {
		return err
	}
	lock, err := restoreLock(ctx, s.StoreDir)
	if err != nil {
		return errors.Join(err, made())
	}
	show, finish := cmdutil.ProgressBar(e, "restore")
	defer finish()
	ro.Lock, ro.HadLock, ro.Progress = lock, !lock.Made(), show
	do := backup.Restore
	if o.DryRun {
		do = backup.Preview
	}
	receipt, err := do(ctx, ro)
	finish()
	if err != nil || o.DryRun { // the folder had no lock file, and is to tell that the next time, too
		if err = errors.Join(restoreExit(err, "--identity FILE"), giveBack(lock, err), made()); err != nil {
			return err
		}
		return report(receipt)
	}
	// A reader that went away must not end the process before it said what it did.
	signal.Ignore(syscall.SIGPIPE)
	defer signal.Reset(syscall.SIGPIPE)
	if err := errors.Join(lock.Release(), report(receipt)); err != nil {
		return didRestore(receipt, err)
	}
	return nil
}

// giveBack lets the lock go after err: as if it had never been taken, unless the
// store was replaced all the same. Then the command that goes back, which err
// tells, has to find a lock file.
func giveBack(lock *sqlite.Lock, err error) error {
	if errors.Is(err, backup.ErrRestored) {
		return lock.Release()
	}
	return lock.Undo()
}

// didRestore says in an error of what came after a restore that it is done.
func didRestore(r backup.RestoreReceipt, err error) error {
	err = fmt.Errorf("%s is restored, under the epoch %s, but: %w", r.Source, r.To, err)
	if r.Undo != "" {
		err = fmt.Errorf("%w; to go back: %s", err, r.Undo)
	}
	return err
}

// restoreKey is the relay's key; zero when it is nowhere, so that the current
// store must say whose it is.
func restoreKey(dir, secret string) (wire.PrivateKey, error) {
	key, _, err := relay.LoadKey(dir, secret, true)
	if errors.Is(err, relay.ErrKeyLost) {
		return wire.PrivateKey{}, nil
	}
	return key, BadSecret(secret, WithExitCode(err))
}

// BadSecret is the exit code of a setting for a key in the environment that is
// none; its text has nothing of it.
func BadSecret(secret string, err error) error {
	if secret != "" && errors.Is(err, relay.ErrKeyFile) {
		return cmdutil.Usage(err)
	}
	return err
}

// restoreLock takes the lock of a store that no relay has.
func restoreLock(ctx context.Context, dir string) (*sqlite.Lock, error) {
	lock, err := sqlite.AcquireLock(ctx, dir, time.Second, nil)
	var locked *sqlite.LockedError
	if errors.As(err, &locked) {
		return nil, cmdutil.Refused(fmt.Errorf("RELAY_RUNNING: %w", err))
	}
	if err != nil && ctx.Err() != nil {
		return nil, errors.New("interrupted; the store is as it was")
	}
	if err != nil {
		return nil, err
	}
	if _, err := api.Dial(ctx, dir); err == nil {
		return nil, errors.Join(cmdutil.Refused(fmt.Errorf("RELAY_RUNNING: a relay answers on the socket of %s, though its lock file is gone: stop it first", dir)), lock.Undo())
	}
	return lock, nil
}

// makeFolder makes a folder that is not there, and answers what takes away again
// what of it is still empty.
func makeFolder(dir string) (undo func() error, err error) {
	var made []string
	for d := dir; ; d = filepath.Dir(d) {
		if _, err := os.Lstat(d); !errors.Is(err, fs.ErrNotExist) {
			break
		}
		made = append(made, d)
	}
	return func() error {
		for _, d := range made {
			if os.Remove(d) != nil { // something stands in it
				break
			}
		}
		return nil
	}, sqlite.MakeFolder(dir)
}

// restoreExit gives an error of a restore its exit code. identity is how an
// identity is given.
func restoreExit(err error, identity string) error {
	switch {
	case errors.Is(err, backup.ErrEncrypted):
		return cmdutil.Usage(fmt.Errorf("%w, with %s", err, identity))
	case errors.Is(err, sqlite.ErrBusy):
		return cmdutil.Refused(err)
	}
	if err = cmdutil.AdminError(err); cmdutil.ExitCode(err) == cmdutil.CodeFailed {
		return WithExitCode(err)
	}
	return err
}

// ErrIdentity begins an error of the age identity in the settings.
var ErrIdentity = errors.New("MBX_BACKUP_AGE_IDENTITY_FILE")

// restoreFrom restores what MBX_RELAY_RESTORE_FROM names, once for each path: a
// service that restarts with the setting still in place must not lose what came
// since. The caller has the lock, and opens the store after it.
func restoreFrom(ctx context.Context, e cmdutil.Streams, s config.Settings, key wire.PrivateKey, lock *sqlite.Lock, log *slog.Logger) error {
	if err := backup.SweepRestore(s.StoreDir); err != nil {
		return err
	}
	file, err := filepath.Abs(s.RestoreFrom)
	if err != nil {
		return err
	}
	paths, err := sqlite.RestoredPaths(s.StoreDir)
	if at, done := paths[file]; err == nil && done {
		log.Info("MBX_RELAY_RESTORE_FROM was restored before and is left alone; unset it, or name another file to restore that",
			"file", file, "restored_at", wire.FormatTime(at))
		return nil
	}
	// What a damaged store has consumed is not known, and Restore refuses to replace
	// it. One that only was not reached may have consumed the path.
	if err != nil && !sqlite.Damaged(err) {
		return WithExitCode(fmt.Errorf("MBX_RELAY_RESTORE_FROM: whether it was restored before is not known: %w", err))
	}
	o := backup.RestoreOptions{File: file, StoreDir: s.StoreDir, Key: key.Public(), PrivateKey: key, Lock: lock, HadLock: !lock.Made(), Consume: true,
		Actor: "MBX_RELAY_RESTORE_FROM", Version: cmdutil.Version, Log: log, Evidence: restoreEvent(s)}
	if s.AgeIdentityFile != "" {
		if o.Identities, err = backup.ReadIdentities(s.AgeIdentityFile); err != nil {
			return cmdutil.Usage(fmt.Errorf("%w: %w", ErrIdentity, err))
		}
	}
	show, finish := cmdutil.ProgressBar(e, "restore")
	defer finish()
	o.Progress = show
	r, err := backup.Restore(ctx, o)
	finish()
	if err != nil {
		return restoreExit(fmt.Errorf("MBX_RELAY_RESTORE_FROM: %w", err), "MBX_BACKUP_AGE_IDENTITY_FILE")
	}
	for _, warning := range r.Warnings {
		log.Warn(warning)
	}
	log.Info("restored MBX_RELAY_RESTORE_FROM", "file", file, "taken_at", wire.FormatTime(r.TakenAt), "epoch", r.To,
		"items", r.After.Items, "rollback", r.Rollback, "undo", r.Undo)
	return nil
}

// restoreEvent makes the event of a restore, nil where none is written.
func restoreEvent(s config.Settings) func(wire.PublicKey, backup.RestoreReceipt) (store.Evidence, error) {
	if !s.Evidence.On {
		return nil
	}
	return func(key wire.PublicKey, r backup.RestoreReceipt) (store.Evidence, error) {
		return embedded.About(key, evidence.RelayRestored, r.At, map[string]any{
			"actor": r.Actor, "sha256": r.SHA256, "taken_at": wire.FormatTime(r.TakenAt), "from_epoch": r.From, "epoch": r.To, "items": r.After.Items, "enrolments": r.After.Enrolments,
		})
	}
}

// RestoreError is an error of restoring what MBX_RELAY_RESTORE_FROM names.
type RestoreError struct {
	Err  error
	Took time.Duration // until it failed
}

func (r RestoreError) Unwrap() error { return r.Err }
func (r RestoreError) Error() string { return r.Err.Error() }
