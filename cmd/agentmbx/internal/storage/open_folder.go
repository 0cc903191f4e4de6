package storage

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/errkind"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/safefile"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// lockWait is how long a start waits for the store's lock, because the old container may
// still be running when its replacement starts.
const lockWait = time.Minute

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
	key, _, err = ReadKey(s, KeyExisting)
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
	access := keyOrNew
	if exists || restored {
		access = KeyExisting
	}
	if key, source, err = ReadKey(s, access); err != nil {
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

// openExisting opens the store in a folder, whatever its key. It waits only briefly for the lock.
func openExisting(ctx context.Context, s config.Settings) (*sqlite.Store, error) {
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

func logLockWait(log *slog.Logger, dir string, h sqlite.Holder) {
	log.Warn("another process has the store locked; waiting for it to exit", "store", dir,
		"pid", h.PID, "host", h.Host, "deployment", h.DeploymentID, "wait", lockWait.String())
}
