// Package storage locks, recovers, restores, rekeys, imports and opens a store, in a folder or in PostgreSQL.
package storage

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/errkind"
	"github.com/agentmbx/agentmbx/railway"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/safefile"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/postgres"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// lockWait is how long a start waits for the store's lock, because the old container may
// still be running when its replacement starts.
const lockWait = time.Minute

// Store is an open store of either backend.
type Store interface {
	store.Store
	admin.Store
	admin.AccessStore
}

// Open restores a backup if the settings ask for it, and opens or creates the store with
// the relay's key. It calls say with what the start is waiting for, and committed, unless
// it is nil, after each commit.
func Open(ctx context.Context, e cmdutil.Streams, s config.Settings, reportProgress func(string), committed func(sqlite.Commit), log *slog.Logger) (st Store, key wire.PrivateKey, source string, err error) {
	if s.DatabaseURL != "" {
		return openPostgres(ctx, e, s, reportProgress, committed, log)
	}
	return openSQLite(ctx, e, s, reportProgress, committed, log)
}

// openSQLite takes the store's lock, and generates the key of a new relay that has none.
func openSQLite(ctx context.Context, e cmdutil.Streams, s config.Settings, reportProgress func(string), committed func(sqlite.Commit), log *slog.Logger) (_ Store, key wire.PrivateKey, source string, err error) {
	if err := sqlite.MakeFolder(s.StoreDir); err != nil {
		return nil, key, "", err
	}
	if problem, fix := safefile.ShareWarning(s.StoreDir, "MBX_RELAY_DIR"); problem != "" {
		log.Warn("the store is not on a local disk", "problem", problem, "fix", fix)
	}
	o := sqlite.Options{Dir: s.StoreDir, LockWait: lockWait, Log: log, Waiting: func(h sqlite.Holder) {
		reportProgress("another process has the store locked; waiting for it to exit")
		logLockWait(log, s.StoreDir, h)
	}}
	if o.Lock, err = lockStore(ctx, o, s.RestoreFrom == "" && !s.RestoreIfEmpty); err != nil {
		return nil, key, "", errkind.FromStore(err)
	}
	defer func() {
		if o.Lock != nil {
			err = errors.Join(err, releaseLock(o.Lock, err))
		}
	}()
	reportProgress("the store is being opened")
	if err := finishInterruptedRekey(s.StoreDir, log); err != nil {
		return nil, key, "", err
	}
	exists, err := sqlite.Exists(s.StoreDir)
	if err != nil {
		return nil, key, "", err
	}
	// A new key is made only once it is certain that the store is new.
	key, _, err = relay.LoadKey(s.StoreDir, s.Key, true)
	if lost := errors.Is(err, relay.ErrKeyLost); lost && exists {
		return nil, key, "", errkind.FromStore(fmt.Errorf("%w; if the key is lost, run agentmbx relay rekey", err))
	} else if err != nil && !lost {
		return nil, key, "", errkind.FromStore(err)
	}
	restored, err := startup{e: e, s: s, key: key, lock: o.Lock, reportProgress: reportProgress, log: log}.prepareStore(ctx, exists)
	if err == nil {
		err = s.CheckEncryption()
	}
	if err != nil {
		return nil, key, "", err
	}
	if key, source, err = relay.LoadKey(s.StoreDir, s.Key, exists || restored); err != nil {
		return nil, key, "", errkind.FromStore(err)
	}
	with := o
	with.Key, with.Committed, with.Migrating = key.Public(), committed, migrationReporter(reportProgress, log)
	if with.Upgrade, err = upgradeOptions(s); err != nil {
		return nil, key, "", err
	}
	with.Upgrade.Log = cmdutil.NewLog(s.LogFormat, e.Out, e.Err) // log is muted while a start is retried
	o.Lock = nil                                                 // the store now owns the lock
	st, err := sqlite.Open(ctx, with)
	if err != nil {
		return nil, key, "", errkind.FromStore(err)
	}
	if !exists && !restored && !strings.HasSuffix(source, relay.NewKeySuffix) {
		log.Warn("no store found for this key; created an empty one", "store", s.StoreDir)
	}
	return st, key, source, nil
}

func migrationReporter(reportProgress func(string), log *slog.Logger) func(from, to int) {
	return func(from, to int) {
		reportProgress("the store is being migrated")
		log.Info("migrating the store", "from_schema", from, "to_schema", to)
	}
}

// OpenForCommand opens the existing store of either backend, whatever its key. Replicas
// may be serving a database meanwhile.
func OpenForCommand(ctx context.Context, s config.Settings) (Store, error) {
	if s.DatabaseURL != "" {
		st, err := postgres.Open(ctx, postgres.Options{URL: s.DatabaseURL, CurrentURLs: s.CurrentURLs})
		if errors.Is(err, sqlite.ErrNoStore) {
			err = fmt.Errorf("%w; %s", err, storeLostHint)
		}
		if err != nil {
			return nil, databaseError(err)
		}
		return st, nil
	}
	st, err := OpenExisting(ctx, s)
	if err != nil {
		return nil, err
	}
	return st, nil
}

// OpenExisting opens the store in a folder, whatever its key. It waits only briefly for the lock.
func OpenExisting(ctx context.Context, s config.Settings) (*sqlite.Store, error) {
	upgrade, err := upgradeOptions(s)
	if err != nil {
		return nil, err
	}
	dir := s.StoreDir
	o := sqlite.Options{Dir: dir, LockWait: time.Second, Upgrade: upgrade}
	exists, err := sqlite.Exists(dir)
	if err == nil && exists { // otherwise Open reports the missing store without creating a lock file
		o.Lock, err = lockStore(ctx, o, true)
	}
	if err != nil {
		return nil, errkind.FromStore(err)
	}
	st, err := sqlite.Open(ctx, o)
	if errors.Is(err, sqlite.ErrNoStore) {
		err = fmt.Errorf("%s: %w; %s%s; for a new relay, run: %s", dir, sqlite.ErrNoStore, config.ServiceHint(), storeLostHint, s.StartCommand())
	}
	return st, errkind.FromStore(err)
}

const storeLostHint = "if it was lost, set the relay's variables, such as MBX_BACKUP_URL, and run agentmbx relay restore"

// lockStore locks the store in o.Dir and cleans up after a crashed restore. If an
// interrupted import or restore left no store, it fails, because a new empty store would
// replace the one that hosts know. An interrupted restore is tolerated if noRestorePending
// is false, as the caller is about to restore again.
func lockStore(ctx context.Context, o sqlite.Options, noRestorePending bool) (_ *sqlite.Lock, err error) {
	lock, err := sqlite.AcquireLock(ctx, o.Dir, o.LockWait, o.Waiting)
	if err != nil {
		return nil, err
	}
	err = sqlite.CutImport(o.Dir)
	if err == nil {
		// Without a store, keep the interrupted restore's files until a restore succeeds.
		if err = backup.CheckInterruptedRestore(o.Dir); err == nil {
			err = errors.Join(backup.SweepRestore(o.Dir), os.RemoveAll(filepath.Join(o.Dir, downloadFolder)))
		} else if !noRestorePending && errors.Is(err, sqlite.ErrCutOff) {
			err = nil
		}
	}
	if err != nil {
		return nil, errors.Join(err, lock.Release())
	}
	return lock, nil
}

// finishInterruptedRekey finishes a rekey that a crash interrupted. The caller must hold
// the store's lock, and load the key only afterwards.
func finishInterruptedRekey(dir string, log *slog.Logger) error {
	if !relay.KeyStaged(dir) {
		return nil
	}
	exists, err := sqlite.Exists(dir)
	if err != nil || !exists {
		return err
	}
	in, err := sqlite.InfoAtRest(dir)
	if err != nil {
		return err
	}
	finished, kept, err := relay.FinishRekey(dir, in.RelayKey)
	if finished {
		log.Warn("finished an interrupted rekey", "fingerprint", in.RelayKey.Fingerprint(), "old_key", kept)
	} else if kept != "" {
		log.Warn("moved aside a key that does not match this store; keep it if a newer store or backup may need it", "file", kept)
	}
	return err
}

func logLockWait(log *slog.Logger, dir string, h sqlite.Holder) {
	log.Warn("another process has the store locked; waiting for it to exit", "store", dir,
		"pid", h.PID, "host", h.Host, "deployment", h.DeploymentID, "wait", lockWait.String())
}

// Files lists the files that a relay opens in dir. It includes relay.key unless secret
// supplies the key.
func Files(dir, secret string) (list []railway.File) {
	for _, path := range sqlite.Files(dir) {
		list = append(list, railway.File{Path: path, Write: true})
	}
	if secret == "" {
		list = append(list, railway.File{Path: filepath.Join(dir, relay.KeyFile)})
	}
	return list
}

// WasInterrupted reports whether an import or a restore in dir was interrupted. Opening the
// store then returns an error that explains how to recover.
func WasInterrupted(dir string) bool {
	return errors.Is(errors.Join(sqlite.CutImport(dir), backup.CheckInterruptedRestore(dir)), sqlite.ErrCutOff)
}
