package storage

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/postgres"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// scratchFolder, in the store's folder, holds temporary SQLite copies of the store.
const scratchFolder = "transfer.partial"

// lockedDatabase is exclusive access to the store in PostgreSQL. Restores, rekeys and migrations
// export it to the scratch folder, work on that file, and load the result.
type lockedDatabase struct {
	*postgres.Transfer
	s       config.Settings
	scratch string
	lock    *sqlite.Lock // of the scratch folder
}

// lockPurpose says whether the holder of a database's lock may fill an empty database.
type lockPurpose int

const (
	forChange lockPurpose = iota
	// forLoad marks an empty database first. If the run is interrupted, the mark keeps replicas
	// from creating an empty store there.
	forLoad
)

// loadUnless returns forLoad, except for a dry run, which must leave no mark.
func loadUnless(dryRun bool) lockPurpose {
	if dryRun {
		return forChange
	}
	return forLoad
}

// withLock runs fn in one transaction while no replica is live. The store's folder must exist.
// The transaction's lock also guards the scratch folder.
func (l databaseLocation) withLock(ctx context.Context, purpose lockPurpose, fn func(*lockedDatabase) error) error {
	exclusive := postgres.Exclusive
	if purpose == forLoad {
		exclusive = postgres.ExclusiveLoad
	}
	err := exclusive(ctx, l.s.DatabaseURL, func(t *postgres.Transfer) (err error) {
		// A frozen run loses the lock and may resume later, so each run has its own subfolder.
		parent := filepath.Join(l.s.StoreDir, scratchFolder)
		db := &lockedDatabase{Transfer: t, s: l.s, scratch: filepath.Join(parent, rand.Text())}
		if err := errors.Join(os.RemoveAll(parent), safefile.Mkdir(parent, 0o700), safefile.Mkdir(db.scratch, 0o700)); err != nil {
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

// exportCopy writes the store to copyPath.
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

// ReplaceStore loads a store that has a new epoch, which the next start must keep.
func (db *lockedDatabase) ReplaceStore(ctx context.Context, path string, show func(string, int64, int64)) error {
	if err := db.Load(ctx, path, progressFunc(show).forStage("load")); err != nil {
		return err
	}
	return db.Beat(ctx)
}

func (db *lockedDatabase) target() restore.Target {
	return restore.Target{Lock: db.lock, HadLock: true, Database: db}
}

// Folder implements restore.Database.
func (db *lockedDatabase) Folder() string { return db.scratch }

func (db *lockedDatabase) restoredPaths(ctx context.Context) (map[string]time.Time, error) {
	if !db.Exists() {
		return nil, nil
	}
	return db.RestoredPaths(ctx)
}

// ExportStore implements restore.Database.
func (db *lockedDatabase) ExportStore(ctx context.Context, key wire.PublicKey, show func(string, int64, int64)) error {
	in, err := db.Info(ctx)
	if err == nil && !key.IsZero() {
		err = checkKey(in.RelayKey, key)
	}
	if err == nil {
		err = db.exportCopy(ctx, show)
	}
	if sqlite.Damaged(err) {
		return errkind.Refused(fmt.Errorf("the store in PostgreSQL cannot be read, so nothing was restored: %w; to restore without merging from it, set MBX_RELAY_DATABASE_URL to a new, empty database", err))
	}
	return err
}

// progressFunc updates a progress bar.
type progressFunc func(stage string, done, total int64)

func (show progressFunc) forStage(name string) func(done, total int64) {
	return func(done, total int64) { show(name, done, total) }
}
