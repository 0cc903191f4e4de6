package storage

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/classify"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// lockedFolder is exclusive access to the store in a folder.
type lockedFolder struct {
	s    config.Settings
	lock *sqlite.Lock
}

func (f lockedFolder) target() restore.Target {
	return restore.Target{Lock: f.lock, HadLock: !f.lock.CreatedFile()}
}

func (f lockedFolder) restoredPaths(context.Context) (map[string]time.Time, error) {
	return sqlite.RestoredPaths(f.s.StoreDir)
}

// lockStore locks the store in o.Dir and cleans up after a crashed restore. If an
// interrupted import or restore left no store, it fails, because a new empty store would
// replace the one that hosts know. It also fails, and changes nothing, for a file that
// this version cannot serve. With willRestore, it tolerates a damaged file and an interrupted
// restore, because the caller is about to replace them.
func lockStore(ctx context.Context, o sqlite.Options, willRestore bool) (_ *sqlite.Lock, err error) {
	lock, err := sqlite.AcquireLock(ctx, o.Dir, o.LockWait, o.Waiting)
	if err != nil {
		return nil, err
	}
	if err = sqlite.CheckFolder(o.Dir); willRestore && sqlite.Damaged(err) {
		err = nil
	}
	if err == nil {
		err = sqlite.CheckInterruptedImport(o.Dir)
	}
	if err == nil {
		// Without a store, keep the interrupted restore's files until a restore succeeds.
		if err = restore.CheckInterrupted(o.Dir); err == nil {
			err = errors.Join(restore.Sweep(o.Dir), os.RemoveAll(filepath.Join(o.Dir, restore.DownloadFolder)))
		} else if willRestore && errors.Is(err, sqlite.ErrInterrupted) {
			err = nil
		}
	}
	if err != nil {
		return nil, errors.Join(err, lock.Undo())
	}
	return lock, nil
}

// lockStoppedStore locks a store. It fails if a relay is running on it.
func lockStoppedStore(ctx context.Context, dir string) (*sqlite.Lock, error) {
	lock, err := sqlite.AcquireLock(ctx, dir, time.Second, nil)
	if _, ok := errors.AsType[*sqlite.LockedError](err); ok {
		return nil, errkind.Refused(fmt.Errorf("RELAY_RUNNING: %w", err))
	}
	if err != nil && ctx.Err() != nil {
		return nil, errors.New("interrupted; the store was not changed")
	}
	if err != nil {
		return nil, classify.Store(err)
	}
	if IsListening(ctx, dir) {
		return nil, errors.Join(errkind.Refused(fmt.Errorf("RELAY_RUNNING: a relay is listening on the admin socket in %s: %s", dir,
			display.Advice("stop it first", "see docs/troubleshoot/README.md#on-railway"))), lock.Undo())
	}
	return lock, nil
}

// releaseLock releases lock after a failed restore or a dry run, and leaves the lock file
// as it was. If err shows that the store was replaced anyway, the file stays, because
// the undo command that err suggests needs it.
func releaseLock(lock *sqlite.Lock, err error) error {
	if errors.Is(err, restore.ErrRestored) || errors.Is(err, ErrConfigRestored) {
		return lock.Release()
	}
	return lock.Undo()
}

// makeFolder creates dir and its parents. undo removes the folders that it created, if they
// are still empty.
func makeFolder(dir string) (undo func() error, err error) {
	var created []string
	for d := dir; ; d = filepath.Dir(d) {
		if _, err := os.Lstat(d); !errors.Is(err, fs.ErrNotExist) {
			break
		}
		created = append(created, d)
	}
	return func() error {
		for _, d := range created {
			if os.Remove(d) != nil { // not empty
				break
			}
		}
		return nil
	}, sqlite.MakeFolder(dir)
}
