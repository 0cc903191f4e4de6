package storage

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/errkind"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/owner"
	"github.com/agentmbx/agentmbx/relay/store/postgres"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
)

// scratchFolder, in the store's folder, holds temporary SQLite copies of the store.
const scratchFolder = "transfer.partial"

// lockedDatabase is exclusive access to the store in PostgreSQL. Restores, rekeys and migrations
// export it to the scratch folder, work on that file, and load the result.
type lockedDatabase struct {
	*postgres.Transfer
	scratch string
	lock    *sqlite.Lock // of the scratch folder
}

// inDatabase runs fn in one transaction while no replica is live. The store's folder
// must exist. The transaction's lock also guards the scratch folder.
func inDatabase(ctx context.Context, s config.Settings, fn func(*lockedDatabase) error) error {
	return transferDatabase(ctx, s, false, fn)
}

// transferDatabase is inDatabase. If mayCreate is set, no replica creates an empty store after
// an interrupted run.
func transferDatabase(ctx context.Context, s config.Settings, mayCreate bool, fn func(*lockedDatabase) error) error {
	exclusive := postgres.Exclusive
	if mayCreate {
		exclusive = postgres.ExclusiveLoad
	}
	err := exclusive(ctx, s.DatabaseURL, func(t *postgres.Transfer) (err error) {
		// A frozen run loses the lock and may resume later, so each run has its own subfolder.
		parent := filepath.Join(s.StoreDir, scratchFolder)
		db := &lockedDatabase{Transfer: t, scratch: filepath.Join(parent, rand.Text())}
		if err := errors.Join(os.RemoveAll(parent), owner.Mkdir(parent, 0o700), owner.Mkdir(db.scratch, 0o700)); err != nil {
			return err
		}
		defer os.Remove(parent)
		defer os.RemoveAll(db.scratch) // the next run removes what is left
		if db.lock, err = sqlite.AcquireLock(ctx, db.scratch, 0, nil); err != nil {
			return err
		}
		defer func() { _ = db.lock.Release() }() // its file is removed anyway
		return fn(db)
	})
	switch {
	case errors.Is(err, postgres.ErrLive):
		return errkind.Refused(fmt.Errorf("RELAY_RUNNING: %w", err))
	case errors.Is(err, postgres.ErrUnfinished):
		return errkind.Refused(err)
	case errors.Is(err, store.ErrUnknownOutcome):
		return fmt.Errorf("%w; the change was made in full or not at all: run the command again", err)
	}
	return err
}

// copyPath is the path of the copy in the scratch folder.
func (db *lockedDatabase) copyPath() string { return filepath.Join(db.scratch, sqlite.FileName) }

// exportCopy writes the store to db.file.
func (db *lockedDatabase) exportCopy(ctx context.Context, show progressFunc) error {
	if err := os.Remove(db.copyPath()); err != nil && !isMissing(err) {
		return err
	}
	return db.Export(ctx, db.copyPath(), show.forStage("export"))
}

// editCopy runs fn on the copy in the scratch folder.
func (db *lockedDatabase) editCopy(ctx context.Context, fn func(*sqlite.Store) error) error {
	// Closing the store releases the lock. A restore, which needs it, does not follow.
	st, err := sqlite.Open(ctx, sqlite.Options{Dir: db.scratch, Lock: db.lock})
	if err != nil {
		return err
	}
	if err := errors.Join(fn(st), st.Close()); err != nil {
		return err
	}
	return sqlite.Checkpoint(db.copyPath())
}

// replaceStore loads a store that has a new epoch, which the next start must keep.
func (db *lockedDatabase) replaceStore(ctx context.Context, path string, show progressFunc) error {
	if err := db.Load(ctx, path, show.forStage("load")); err != nil {
		return err
	}
	return db.Beat(ctx)
}

// prepareRestore makes o replace the store in the database.
func (db *lockedDatabase) prepareRestore(ctx context.Context, o *backup.RestoreOptions) error {
	if db.Exists() {
		in, err := db.Info(ctx)
		if err == nil && !o.Key.IsZero() {
			err = checkKey(in.RelayKey, o.Key)
		}
		if err == nil {
			err = db.exportCopy(ctx, o.Progress)
		}
		if sqlite.Damaged(err) {
			return errkind.Refused(fmt.Errorf("the store in PostgreSQL cannot be read, so nothing was restored: %w; to restore without merging from it, set MBX_RELAY_DATABASE_URL to a new, empty database", err))
		} else if err != nil {
			return err
		}
	}
	o.Lock, o.HadLock = db.lock, true
	o.Remote = &backup.Remote{Dir: db.scratch, Load: func(ctx context.Context, path string) error { return db.replaceStore(ctx, path, o.Progress) }}
	return nil
}

// progressFunc updates a progress bar.
type progressFunc func(stage string, done, total int64)

func (show progressFunc) forStage(name string) func(done, total int64) {
	return func(done, total int64) { show(name, done, total) }
}
