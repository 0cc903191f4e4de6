package storage

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/safefile"
	"github.com/agentmbx/agentmbx/relay/store/owner"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
)

// A file and a database cannot change atomically. So the file has a name that no relay
// serves while the database commits, and the next run asks the database what happened.
const (
	outgoingFile = sqlite.FileName + ".to-postgres" // was relay.db, and becomes migratedFile
	migratedFile = sqlite.FileName + ".migrated"
	incomingFile = sqlite.FileName + ".from-postgres" // becomes relay.db
)

// checkInterrupted refuses a folder that has the file of an unfinished migration, except
// one to the given backend.
func checkInterrupted(dir, except string) error {
	for to, name := range map[string]string{ToPostgres: outgoingFile, ToSQLite: incomingFile} {
		if path := filepath.Join(dir, name); to != except && present(path) {
			return cmdutil.Refused(fmt.Errorf("a migration was interrupted and left %s: set %s and run agentmbx relay migrate --to %s again", path, config.EnvDatabaseURL, to))
		}
	}
	return nil
}

// checkMigrated refuses to create an SQLite store in a folder whose store was migrated.
func checkMigrated(dir string) error {
	if path := filepath.Join(dir, migratedFile); present(path) {
		return cmdutil.Refused(fmt.Errorf("the store in %s was migrated to PostgreSQL: set %s, or bring it back with agentmbx relay migrate --to sqlite; to start another relay here, move %s away",
			dir, config.EnvDatabaseURL, path))
	}
	return checkInterrupted(dir, "")
}

// checkEmptyDatabase refuses to create a store in PostgreSQL if the relay may have one
// elsewhere.
func checkEmptyDatabase(ctx context.Context, s config.Settings, db *database) error {
	if exists, err := sqlite.Exists(s.StoreDir); err != nil {
		return err
	} else if exists {
		return cmdutil.Refused(fmt.Errorf("the PostgreSQL database has no store, but %s has one: move it with agentmbx relay migrate --to postgres, or unset %s", s.StoreDir, config.EnvDatabaseURL))
	}
	if schema, err := db.SetAsideSchema(ctx); err != nil {
		return err
	} else if schema != "" {
		return cmdutil.Refused(fmt.Errorf("the store in PostgreSQL was migrated to SQLite: unset %s, or bring it back with agentmbx relay migrate --to postgres; to start another relay here, drop the schema %s",
			config.EnvDatabaseURL, schema))
	}
	if err := checkInterrupted(s.StoreDir, ""); err != nil || s.Platform.Init || s.RestoreIfEmpty || s.RestoreFrom != "" {
		return err
	}
	const next = "check " + config.EnvDatabaseURL + " or restore a backup"
	if present(filepath.Join(s.StoreDir, migratedFile)) {
		return refuseEmpty(s, "the store in "+s.StoreDir+" was migrated to a database", next)
	}
	if _, onPlatform := config.Platform(); onPlatform {
		return cmdutil.Refused(errors.New("there is no store in the PostgreSQL database: if this is the first start, set MBX_RELAY_INIT=1; if not, " + next))
	}
	return nil
}

// rename durably moves a file within the store's folder.
func (m *migration) rename(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return errors.Join(safefile.Sync(filepath.Dir(to)), safefile.Sync(m.s.StoreDir))
}

// archiveMigrated moves the source of an earlier migration to the rollback folder.
func (m *migration) archiveMigrated() error {
	if !m.has(migratedFile) {
		return nil
	}
	if err := owner.Mkdir(m.path("rollback"), 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	to := filepath.Join(m.path("rollback"), "migrated-"+time.Now().UTC().Format("20060102T150405.000Z")+".db")
	m.warn("the source of an earlier migration is now %s: delete it when you no longer need it", to)
	return m.rename(m.path(migratedFile), to)
}
