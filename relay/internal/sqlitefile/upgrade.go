package sqlitefile

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/agentmbx/agentmbx/relay/internal/migration"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// saveCopy stores a private, verified copy of db beside it, and reports that on standard
// error. The caller holds the write lock and has changed nothing yet, so the copy may
// replace that of an interrupted attempt.
func saveCopy(ctx context.Context, db *DB, version int) error {
	var file string
	if err := db.QueryRowContext(ctx, "SELECT file FROM pragma_database_list WHERE name = 'main'").Scan(&file); err != nil {
		return err
	}
	path := filepath.Join(filepath.Dir(file), fmt.Sprintf("before-upgrade-schema%d-%s", version, filepath.Base(file)))
	partial := path + ".partial"
	for _, name := range []string{path, partial, partial + "-journal"} {
		if err := os.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	defer os.Remove(partial)
	if _, err := Create(partial); err != nil {
		return err
	}
	if _, err := db.ExecContext(ctx, "VACUUM INTO ?", partial); err != nil {
		return err
	}
	if err := errors.Join(safefile.Sync(partial), checkIntegrity(ctx, partial)); err != nil {
		return err
	}
	if err := errors.Join(os.Rename(partial, path), safefile.Sync(filepath.Dir(path))); err != nil {
		return err
	}
	migration.Log(nil).Warn("saved a verified copy of the database before migrating it; to roll back, move the database and its -wal and -shm files away and give the copy its name (see docs/deploy/upgrade.md)",
		"database", file, "copy", path, "from_schema", version)
	return nil
}

func checkIntegrity(ctx context.Context, path string) error {
	db, err := Open(path, "ro")
	if err != nil {
		return err
	}
	var result string
	if err = db.QueryRowContext(ctx, "PRAGMA integrity_check(1)").Scan(&result); err == nil && result != "ok" {
		err = fmt.Errorf("the copy is damaged: %s", result)
	}
	return errors.Join(err, db.Close())
}
