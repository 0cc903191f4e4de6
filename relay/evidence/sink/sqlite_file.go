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

// OpenSQLite opens the sink in the file at path, and makes file and tables where they are
// missing. An outbox may stand in the same file: it is opened first then. A file that
// others can read, or that is another program's database, is refused.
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

// ReadSQLite opens the sink in the file at path to be read. ErrNoSink.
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

// open opens the file to be written to.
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

// withDB runs fn on the database. A file that was moved away or removed is begun anew before:
// what is written to one without a name is lost.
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

// wasReplaced reports whether what stands at the path is not what db has open.
func (s *SQLite) wasReplaced() bool {
	if s.noReopen {
		return false
	}
	onDisk, _ := os.Stat(s.path) // nil is no file
	return !os.SameFile(onDisk, s.file)
}

func (s *SQLite) reopen(ctx context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.wasReplaced() { // somebody else came first
		return nil
	}
	if s.shared {
		return fmt.Errorf("%s was moved or deleted, and it also holds the outbox: put it back, or restart with an empty outbox", s.path)
	}
	// First the old one: both would use the files -wal and -shm beside the path. What an
	// error of its says is of no use to anybody.
	_ = s.db.Close()
	s.file = nil
	return s.open(ctx)
}

// Close lets the file go.
func (s *SQLite) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.noReopen = true
	return s.db.Close()
}

// translateError names the file, and says what to do about the usual.
func (s *SQLite) translateError(err error) error {
	if sqlitefile.Code(err) == sqlite3.SQLITE_NOTADB {
		return fmt.Errorf("%s is not an SQLite database: choose another path", s.path)
	}
	return sqlitefile.Explain(s.path, err)
}
