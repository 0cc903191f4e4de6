package sqlitefile

import (
	"context"
	"database/sql"
	"fmt"
	"strings"

	sqlite3 "modernc.org/sqlite/lib"
)

// Schema identifies one kind of database.
type Schema struct {
	ID      int    // its application_id
	Shared  string // SQL list of the tables that a file without an ID may already have
	Foreign error  // returned for another program's database
}

// Evidence is the schema of an outbox ("MBXE"). A sink may share the file, and sets no ID.
func Evidence(foreign error) Schema { return Schema{0x4d425845, "'projected', 'buried'", foreign} }

// Version returns the schema version, 0 for a new database. query is the
// QueryRowContext method of a transaction or connection.
func (s Schema) Version(ctx context.Context, query func(context.Context, string, ...any) *sql.Row) (int, error) {
	var id, version, tables int
	err := query(ctx, `SELECT application_id, user_version,
		(SELECT count(*) FROM sqlite_schema WHERE tbl_name NOT IN (`+s.Shared+`) AND name NOT LIKE 'sqlite_%')
		FROM pragma_application_id, pragma_user_version`).Scan(&id, &version, &tables)
	if err != nil {
		return version, err
	}
	isNew := id == 0 && version == 0 && tables == 0
	isOurs := id == s.ID && version >= 0
	if !isNew && !isOurs {
		return version, s.Foreign
	}
	return version, nil
}

// Stamp returns the SQL that marks a database as being at version.
func (s Schema) Stamp(version int) string {
	return fmt.Sprintf("\nPRAGMA application_id = %d; %s%d", s.ID, setVersion, version)
}

const setVersion = "PRAGMA user_version = "

// Migrate reads the version and runs the script that plan returns for it, if any, in one
// transaction. Only then does it enable WAL mode, so a refused file is left unchanged.
// Before a script stamps an existing database with a new version, Migrate saves a copy.
func (s Schema) Migrate(ctx context.Context, db *DB, plan func(version int) (script string, err error)) error {
	if err := Write(ctx, db, func(t *sql.Tx) error {
		version, err := s.Version(ctx, t.QueryRowContext)
		if err != nil {
			return err
		}
		script, err := plan(version)
		if err != nil || script == "" {
			return err
		}
		if version > 0 && strings.Contains(script, setVersion) {
			if err := saveCopy(ctx, db, version); err != nil {
				return fmt.Errorf("save a copy before migrating from schema %d, which the previous release can still open: %w", version, err)
			}
		}
		_, err = t.ExecContext(ctx, script)
		return err
	}); err != nil {
		return err
	}
	// This pragma does not wait for other users of the file. The next open tries again.
	if _, err := db.ExecContext(ctx, "PRAGMA journal_mode = wal"); Code(err) != sqlite3.SQLITE_BUSY {
		return err
	}
	return nil
}
