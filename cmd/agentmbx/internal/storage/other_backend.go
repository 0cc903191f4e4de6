package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/classify"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/store/postgres"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// checkInterrupted refuses a folder in which a migration was interrupted. A migration that is
// about to resume passes its destination as resuming, and other callers pass "".
func checkInterrupted(dir, resuming string) error {
	for to, name := range map[string]string{ToPostgres: outgoingFile, ToSQLite: incomingFile} {
		if path := filepath.Join(dir, name); to != resuming && mayExist(path) {
			return errkind.Refused(fmt.Errorf("a migration was interrupted and left %s: set %s and run agentmbx relay migrate --to %s again", path, config.EnvDatabaseURL, to))
		}
	}
	return nil
}

// checkMigrated refuses to create an SQLite store in a folder whose store was migrated.
func checkMigrated(dir string) error {
	if path := filepath.Join(dir, migratedFile); mayExist(path) {
		return errkind.Refused(fmt.Errorf("the store in %s was migrated to PostgreSQL: set %s, or bring it back with agentmbx relay migrate --to sqlite; to start another relay here, move %s away",
			dir, config.EnvDatabaseURL, path))
	}
	return checkInterrupted(dir, "")
}

// checkEmpty refuses to create a store in an empty database if the relay may have one elsewhere.
func (db *lockedDatabase) checkEmpty(ctx context.Context) error {
	if err := db.checkOtherBackend(ctx); err != nil || db.s.RestoresAtStart() {
		return err
	}
	return checkFirstStart(db.s)
}

// CheckUnwritableFolder refuses to fill an empty database if the store's folder shows that
// the relay has had a store. It is for a replica that passes another folder to [Location.Open].
func CheckUnwritableFolder(ctx context.Context, s config.Settings) error {
	if info, err := os.Stat(s.StoreDir); err != nil || !info.IsDir() {
		return nil
	}
	if exists, err := postgres.Exists(ctx, s.DatabaseURL); err != nil {
		return databaseError(err)
	} else if exists {
		return nil
	}
	if err := checkNoStoreFile(s); errors.Is(err, fs.ErrPermission) {
		return errkind.Refused(fmt.Errorf("the PostgreSQL database has no store, and %s may have one: %w: give this user access to the folder, or set MBX_RELAY_DIR to another", s.StoreDir, err))
	} else if err != nil || s.RestoresAtStart() {
		return err
	}
	key, _, err := ReadKey(s, KeyReadOnly)
	if err != nil {
		return classify.Store(err)
	}
	firstStartErr := checkFirstStart(s)
	lostStoreErr := checkLostStore(ctx, s, key.Public())
	return cmp.Or(firstStartErr, lostStoreErr)
}

func (f lockedFolder) checkOtherBackend(context.Context) error {
	if exists, err := sqlite.Exists(f.s.StoreDir); exists || err != nil {
		return nil // the caller reports a store that cannot be examined
	}
	return checkMigrated(f.s.StoreDir)
}

func (db *lockedDatabase) checkOtherBackend(ctx context.Context) error {
	if db.Exists() {
		return nil
	}
	if err := checkNoStoreFile(db.s); err != nil {
		return err
	}
	schema, err := db.SetAsideSchema(ctx)
	if err != nil || schema == "" {
		return err
	}
	return errkind.Refused(fmt.Errorf("the store in PostgreSQL was migrated to SQLite: unset %s, or bring it back with agentmbx relay migrate --to postgres; to start another relay here, drop the schema %s",
		config.EnvDatabaseURL, schema))
}

// checkNoStoreFile refuses an empty database if the folder has a store.
func checkNoStoreFile(s config.Settings) error {
	if exists, err := sqlite.Exists(s.StoreDir); err != nil {
		return err
	} else if exists {
		if err := sqlite.CheckNotTypeScript(filepath.Join(s.StoreDir, sqlite.FileName)); err != nil {
			return errkind.Refused(err)
		}
		return errkind.Refused(fmt.Errorf("the PostgreSQL database has no store, but %s has one: move it with agentmbx relay migrate --to postgres, or unset %s", s.StoreDir, config.EnvDatabaseURL))
	}
	return checkInterrupted(s.StoreDir, "")
}

// checkFirstStart requires MBX_RELAY_INIT where an empty database may be a lost one.
func checkFirstStart(s config.Settings) error {
	if s.Platform.Init {
		return nil
	}
	const next = "check " + config.EnvDatabaseURL + " or restore a backup with MBX_RELAY_RESTORE_FROM"
	if mayExist(filepath.Join(s.StoreDir, migratedFile)) {
		return refuseEmpty(s, "the store in "+s.StoreDir+" was migrated to a database", next)
	}
	if _, onPlatform := config.Platform(); onPlatform {
		return errkind.Refused(errors.New("there is no store in the PostgreSQL database: if this is the first start, set MBX_RELAY_INIT=1; if not, " + next))
	}
	return nil
}
