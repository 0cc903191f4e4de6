package sink

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	sqlite3 "modernc.org/sqlite/lib"

	"github.com/agentmbx/agentmbx/relay/internal/sqlitefile"
)

//go:embed sqlite.sql
var sqliteTables string

// OpenSQLite opens the sink at path, creating the file and its tables if necessary. If an
// outbox shares the file, open the outbox first. A file that other users can read, or
// another program's database, is rejected.
func OpenSQLite(ctx context.Context, path string) (*SQLite, error) {
	path, err := filepath.Abs(path)
	if err != nil {
		return nil, err
	}
	s := &SQLite{path: path}
	if err := s.open(ctx); err != nil {
		return nil, err
	}
	return s, nil
}

// ErrNoSink is returned when a file is missing or has never been used as a sink.
var ErrNoSink = errors.New("no events have been delivered to this file")

// ReadSQLite opens the sink at path read-only. It returns ErrNoSink if there is none.
func ReadSQLite(ctx context.Context, path string) (*SQLite, error) {
	path, err := filepath.Abs(path)
	if err != nil {
		return nil, err
	}
	if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%s: %w: it does not exist; check the path", path, ErrNoSink)
	}
	db, err := connect(path, "ro")
	if err != nil {
		return nil, err
	}
	s := &SQLite{path: path, db: db, noReopen: true}
	tables := 0
	err = db.QueryRowContext(ctx, "SELECT count(*) FROM sqlite_schema WHERE name = 'projected'").Scan(&tables)
	if err == nil && tables == 0 {
		err = fmt.Errorf("%s: %w", path, ErrNoSink)
	}
	if err != nil {
		return nil, errors.Join(s.translateError(err), db.Close())
	}
	return s, nil
}

func connect(path, mode string) (*sqlitefile.DB, error) {
	db, err := sqlitefile.Open(path, mode, "secure_delete(on)")
	if err != nil {
		return nil, err
	}
	db.SetMaxOpenConns(2)
	return db, nil
}

// open opens the file for writing.
func (s *SQLite) open(ctx context.Context) error {
	file, err := sqlitefile.Create(s.path)
	if err != nil {
		return err
	}
	db, err := connect(s.path, "rw")
	if err != nil {
		return err
	}
	kind := sqlitefile.Evidence(fmt.Errorf("%s is another program's database: choose another path", s.path))
	if err := kind.Migrate(ctx, db, func(int) (string, error) { return sqliteTables, nil }); err != nil {
		return errors.Join(s.translateError(err), db.Close())
	}
	s.db, s.file = db, file
	return nil
}

// withDB runs fn on the database. If the file was moved or removed, it first reopens the
// path, because writes to an unlinked file would be lost.
func (s *SQLite) withDB(ctx context.Context, fn func(db *sqlitefile.DB) error) error {
	s.mu.RLock()
	for s.wasReplaced() {
		s.mu.RUnlock()
		if err := s.reopen(ctx); err != nil {
			return err
		}
		s.mu.RLock()
	}
	defer s.mu.RUnlock()
	if err := s.db.Guard.Err(); err != nil {
		return err
	}
	return s.translateError(fn(s.db))
}

// wasReplaced reports whether the path no longer leads to the open file.
func (s *SQLite) wasReplaced() bool {
	if s.noReopen {
		return false
	}
	onDisk, _ := os.Stat(s.path) // nil if the file is missing
	return !os.SameFile(onDisk, s.file)
}

func (s *SQLite) reopen(ctx context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.wasReplaced() { // another call has reopened it
		return nil
	}
	if s.shared {
		return fmt.Errorf("%s was moved or deleted, and it also holds the outbox: put it back, or restart with an empty outbox", s.path)
	}
	// Close the old file first, because both would use the same -wal and -shm paths. An
	// error about the abandoned file does not matter.
	_ = s.db.Close()
	s.file = nil
	return s.open(ctx)
}

// Close closes the file.
func (s *SQLite) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.noReopen = true
	return s.db.Close()
}

// translateError adds the file's path and advice to an SQLite error.
func (s *SQLite) translateError(err error) error {
	if sqlitefile.Code(err) == sqlite3.SQLITE_NOTADB {
		return fmt.Errorf("%s is not an SQLite database: choose another path", s.path)
	}
	return sqlitefile.Explain(s.path, err)
}
