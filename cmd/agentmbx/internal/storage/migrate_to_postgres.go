package storage

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// toPostgres moves the store in the folder into an empty database.
func (m *migration) toPostgres(ctx context.Context) error {
	source, err := m.findSource()
	if err != nil {
		return err
	}
	began := time.Now()
	if err := m.database.withLock(ctx, loadUnless(m.DryRun), func(db *lockedDatabase) error { return m.loadDatabase(ctx, db, source, began) }); err != nil {
		return err
	}
	if m.hasFile(backup.ConfigFile) {
		m.addWarning("the settings in %s are not in the database: give them to every replica", m.path(backup.ConfigFile))
	}
	if m.DryRun {
		return nil
	}
	if err := m.archiveMigrated(); err != nil {
		return err
	}
	m.result.SetAside = m.path(migratedFile)
	return m.renameDurably(m.path(outgoingFile), m.result.SetAside)
}

// findSource returns the path of the store, which an interrupted run may have renamed.
func (m *migration) findSource() (string, error) {
	dir := m.s.StoreDir
	if err := checkInterrupted(dir, ToPostgres); err != nil {
		return "", err
	}
	exists, err := sqlite.Exists(dir)
	switch {
	case err != nil:
		return "", err
	case exists && m.hasFile(outgoingFile):
		return "", errkind.Refused(fmt.Errorf("%s has a store, and an interrupted migration left another in %s: move one of them away", dir, outgoingFile))
	case m.hasFile(outgoingFile):
		return m.path(outgoingFile), nil
	case !exists && m.hasFile(migratedFile):
		return "", errkind.Refused(fmt.Errorf("the store in %s was already migrated to PostgreSQL: start the relay with %s", dir, config.EnvDatabaseURL))
	case !exists:
		return "", fmt.Errorf("%s: %w: check --store-dir", dir, store.ErrNoStore)
	case m.DryRun:
		return m.path(sqlite.FileName), nil
	}
	return m.path(sqlite.FileName), restore.Sweep(dir)
}

// loadDatabase copies source into the database and renames it. The caller commits.
func (m *migration) loadDatabase(ctx context.Context, db *lockedDatabase, source string, began time.Time) error {
	if db.Exists() && source != m.path(outgoingFile) {
		return errkind.Refused(fmt.Errorf("the PostgreSQL database already has a store: to migrate %s, set %s to an empty database; a replica creates a store when it starts, so migrate first", source, config.EnvDatabaseURL))
	}
	path, err := m.readableSource(db, source)
	if sqlite.Damaged(err) {
		return damagedSource(source, err.Error())
	} else if err != nil {
		return err
	}
	in, err := m.verifySource(ctx, path, source)
	if err != nil {
		return err
	}
	if db.Exists() {
		loaded, err := db.Info(ctx)
		if err == nil && loaded.Epoch != in.Epoch {
			return errkind.Refused(fmt.Errorf("the store in PostgreSQL has a different epoch from %s, left by an interrupted migration: if the relay has run on PostgreSQL since, move that file away; if not, check %s",
				source, config.EnvDatabaseURL))
		}
		m.result.Resumed, m.result.KeepsEpoch = true, relay.KeepsEpoch(loaded.Heartbeat, began)
		return err
	}
	if err := db.Load(ctx, path, m.progress.forStage("load")); err != nil {
		return err
	}
	if err := m.Step("copied"); err != nil {
		return err
	}
	if m.result.Rows, err = db.Compare(ctx, path, m.progress.forStage("compare")); err != nil {
		return err
	}
	m.result.KeepsEpoch = relay.KeepsEpoch(in.Heartbeat, began)
	if m.result.KeepsEpoch {
		if err := db.Beat(ctx); err != nil {
			return err
		}
	}
	if m.DryRun {
		db.Discard()
		return nil
	}
	if err := m.renameDurably(source, m.path(outgoingFile)); err != nil {
		return err
	}
	return m.Step("renamed")
}

// readableSource returns a file of the newest schema, without a WAL, that has the rows of
// source. That is a temporary copy if source would have to change for it, except that a
// real run checkpoints the WAL in place.
func (m *migration) readableSource(db *lockedDatabase, source string) (string, error) {
	sidecars, err := sqlite.Sidecars(source)
	if err == nil && len(sidecars) > 0 && !m.DryRun {
		sidecars, err = nil, sqlite.Checkpoint(source)
	}
	if err != nil {
		return "", err
	}
	if len(sidecars) == 0 {
		if newest, err := hasNewestSchema(source); newest || err != nil {
			return source, err
		}
	}
	m.progress("upgrade a copy", 0, 0)
	for _, suffix := range []string{"", "-wal", "-journal"} {
		if err := copyFile(source+suffix, db.copyPath()+suffix); err != nil && !isMissing(err) {
			return "", fmt.Errorf("make a temporary copy of the store: %w", err)
		}
	}
	return db.copyPath(), sqlite.Upgrade(db.copyPath())
}

func hasNewestSchema(path string) (bool, error) {
	f, err := sqlite.OpenFile(path, "")
	if err != nil {
		return false, err
	}
	newest, err := sqlite.NewestSchema()
	return f.Info().Schema == newest, errors.Join(err, f.Close())
}

func copyFile(from, to string) error {
	in, err := os.Open(from)
	if err != nil {
		return err
	}
	defer in.Close()
	out, err := safefile.OpenOwned(to, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(out, in)
	return errors.Join(err, out.Close())
}
