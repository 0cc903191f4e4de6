package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/classify"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// lockWait is how long a start waits for the store's lock, because the old container may
// still be running when its replacement starts.
const lockWait = time.Minute

// Open takes the store's lock, and generates the key of a new relay that has none.
func (l folderLocation) Open(ctx context.Context, o OpenOptions) (_ service.Store, key wire.PrivateKey, source string, err error) {
	dir := l.s.StoreDir
	if err := sqlite.MakeFolder(dir); err != nil {
		return nil, key, "", err
	}
	if problem, fix := safefile.ShareWarning(dir, "MBX_RELAY_DIR"); problem != "" {
		o.Log.Warn("the store is not on a local disk", "problem", problem, "fix", fix)
	}
	options := sqlite.Options{Dir: dir, LockWait: lockWait, Log: o.Log, Waiting: func(h sqlite.Holder) {
		o.Progress("another process has the store locked; waiting for it to exit")
		logLockWait(o.Log, dir, h)
	}}
	lock, err := lockStore(ctx, options, l.s.RestoresAtStart())
	if err != nil {
		return nil, key, "", classify.Store(explainLeftovers(l.s, err))
	}
	defer func() {
		if lock != nil {
			err = errors.Join(err, releaseLock(lock, err))
		}
	}()
	o.Progress("the store is being opened")
	exists, err := l.prepare(ctx, o, lock)
	if err != nil {
		return nil, key, "", err
	}
	if err := l.s.CheckEncryption(); err != nil {
		return nil, key, "", err
	}
	// A new key is made only once it is certain that the store is new.
	access := keyOrNew
	if exists {
		access = KeyExisting
	}
	if key, source, err = ReadKey(l.s, access); err != nil {
		return nil, key, "", classify.Store(err)
	}
	var oldKey wire.PublicKey
	if exists {
		if oldKey, err = l.keyToReplace(ctx, key.Public()); err != nil {
			return nil, key, "", classify.Store(err)
		}
	}
	options.Key, options.Committed, options.Migrating = cmp.Or(oldKey, key.Public()), o.Committed, o.reportMigration
	if options.Upgrade, err = upgradeOptions(l.s); err != nil {
		return nil, key, "", err
	}
	options.Upgrade.Log = o.upgradeLog(l.s)
	options.Lock, lock = lock, nil // the store now owns the lock
	st, err := sqlite.Open(ctx, options)
	if err != nil {
		return nil, key, "", classify.Store(err)
	}
	if err := endFirstStart(dir); err != nil {
		return nil, key, "", errors.Join(err, st.Close())
	}
	if !exists && !strings.HasSuffix(source, relay.NewKeySuffix) {
		o.Log.Warn("no store found for this key; created an empty one", "store", dir)
	}
	if IsListening(ctx, dir) {
		running := fmt.Errorf("a relay is still running on %s, although its lock file was removed: %s", dir, display.Advice("stop that relay first", "redeploy"))
		return nil, key, "", errors.Join(errkind.Refused(running), st.Close())
	}
	if err := l.rekeyAtStart(ctx, st, oldKey, key, options.Upgrade.Log); err != nil {
		return nil, key, "", errors.Join(fmt.Errorf("MBX_RELAY_REKEY_FROM: %w", err), st.Close())
	}
	if err := recordUsedValue(ctx, l.s, st); err != nil { // historyFile has it
		o.Log.Warn("cannot record MBX_RELAY_RESTORE_FROM in the store; unset it", "err", err)
	}
	return st, key, source, nil
}

// prepare finishes an interrupted rekey, and then does the restore that the settings ask for or
// refuses to replace a lost store with an empty one. It reports whether there is now a store.
func (l folderLocation) prepare(ctx context.Context, o OpenOptions, lock *sqlite.Lock) (exists bool, err error) {
	if err := finishInterruptedRekey(l.s.StoreDir, o.Log); err != nil {
		return false, err
	}
	if exists, err = sqlite.Exists(l.s.StoreDir); err != nil {
		return false, err
	}
	key, _, err := ReadKey(l.s, KeyExisting)
	mayBeNew := !exists && errors.Is(err, relay.ErrKeyLost)
	if err != nil && !mayBeNew {
		return false, classify.Store(err)
	}
	if !exists {
		if err := checkMigrated(l.s.StoreDir); err != nil {
			return false, withNewFolderStep(l.s, err)
		}
		if err := l.s.CheckSQLiteIntended(); err != nil {
			return false, err
		}
	}
	oldKey, err := l.keyToRestore(ctx, key.Public(), exists)
	if err != nil {
		return false, classify.Store(err)
	}
	restored, err := startup{OpenOptions: o, settings: l.s, key: key, oldKey: oldKey, locked: lockedFolder{l.s, lock}}.prepareStore(ctx, exists)
	return exists || restored, err
}

// OpenExisting waits only briefly for the lock.
func (l folderLocation) OpenExisting(ctx context.Context) (service.Store, error) {
	st, err := l.openFile(ctx)
	if err != nil {
		return nil, err // a nil *sqlite.Store would not be a nil service.Store
	}
	return st, nil
}

// openFile is OpenExisting with the concrete type.
func (l folderLocation) openFile(ctx context.Context) (*sqlite.Store, error) {
	upgrade, err := upgradeOptions(l.s)
	if err != nil {
		return nil, err
	}
	dir := l.s.StoreDir
	o := sqlite.Options{Dir: dir, LockWait: time.Second, Upgrade: upgrade}
	exists, err := sqlite.Exists(dir)
	if err == nil && exists { // otherwise Open reports the missing store without creating a lock file
		o.Lock, err = lockStore(ctx, o, false)
	}
	if err != nil {
		return nil, classify.Store(err)
	}
	st, err := sqlite.Open(ctx, o)
	if errors.Is(err, store.ErrNoStore) {
		err = fmt.Errorf("%s: %w; %s%s; for a new relay, run: %s", dir, store.ErrNoStore, config.ServiceHint(), storeLostHint, l.s.CreateCommand())
	}
	return st, classify.Store(err)
}

func logLockWait(log *slog.Logger, dir string, h sqlite.Holder) {
	log.Warn("another process has the store locked; waiting for it to exit", "store", dir,
		"pid", h.PID, "host", h.Host, "deployment", h.DeploymentID, "wait", lockWait.String())
}
