// Package sqlitefile opens and migrates the SQLite files that several processes
// share: host.db, the evidence outbox and the evidence sink.
package sqlitefile

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"sync"
	"syscall"

	"modernc.org/sqlite"
	sqlite3 "modernc.org/sqlite/lib"

	"github.com/agentmbx/agentmbx/relay/internal/claim"
	"github.com/agentmbx/agentmbx/relay/internal/sqliteos"
	"github.com/agentmbx/agentmbx/relay/internal/walvfs"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// Create makes an empty private file, or checks that the existing one is private. It
// does not open an existing file: closing it would drop this process's SQLite locks.
func Create(path string) (fs.FileInfo, error) {
	f, err := safefile.OpenOwned(path, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	if err == nil {
		err = f.Close()
	}
	if err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, err
	}
	fi, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	return fi, safefile.Check(fi, path, path)
}

// DB is an open file. After a failed sync it refuses writes until it is opened again.
type DB struct {
	*sql.DB
	Guard   *walvfs.Guard
	release func() error
}

// WALSizeLimit is the size in bytes to which a larger WAL is cut after a checkpoint.
const WALSizeLimit = 16 << 20

// Open opens an existing file in mode "ro" or "rw". Pragmas apply to every connection.
// It returns claim.ErrInUse if another machine has the file open, which can take a few
// seconds to find out.
func Open(path, mode string, pragmas ...string) (*DB, error) {
	return OpenURI(path, url.Values{"mode": {mode}, "_txlock": {"immediate"}, "_pragma": append([]string{
		"busy_timeout(10000)", "synchronous(full)", "foreign_keys(on)", "trusted_schema(off)", "temp_store(memory)",
		fmt.Sprintf("journal_size_limit(%d)", WALSizeLimit),
	}, pragmas...)})
}

// OpenURI is Open with the caller's URI parameters.
func OpenURI(path string, q url.Values) (*DB, error) {
	if err := walvfs.Register(); err != nil {
		return nil, err
	}
	path, err := filepath.Abs(path) // a URI has no relative form
	if err != nil {
		return nil, err
	}
	uri, err := sqliteos.Configure((&url.URL{Scheme: "file", Path: path, RawQuery: q.Encode() + "&vfs=" + walvfs.Durable}).String())
	if err != nil {
		return nil, err
	}
	var claimed *claim.Claim
	if !q.Has("immutable") { // which uses neither locks nor the WAL
		if claimed, err = claim.Acquire(context.Background(), path); err != nil {
			return nil, err
		}
	}
	guard, err := walvfs.Watch(path)
	if err != nil {
		return nil, errors.Join(err, claimed.Release())
	}
	live, err := safefile.MarkLive(path)
	if err != nil {
		return nil, errors.Join(err, guard.Release(), claimed.Release())
	}
	forget := guard.Require(claimed)
	release := sync.OnceValue(func() error {
		defer forget()
		live.Unmark()
		return errors.Join(guard.Release(), claimed.Release())
	})
	db, err := sql.Open("sqlite", uri)
	if err != nil {
		return nil, errors.Join(err, release())
	}
	return &DB{DB: db, Guard: guard, release: release}, nil
}

// Close closes the file. It returns an error if any sync failed while the file was open.
func (db *DB) Close() error { return errors.Join(db.DB.Close(), db.release()) }

// Write runs fn in a transaction and commits it if fn returns nil.
func Write(ctx context.Context, db *DB, fn func(*sql.Tx) error) error {
	if err := db.Guard.Err(); err != nil {
		return err
	}
	t, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	if err := fn(t); err != nil {
		_ = t.Rollback() // SQLite may have rolled back already
		return err
	}
	return db.Guard.Explain(t.Commit())
}

// Code returns the primary SQLite result code in err, or 0 if it has none.
func Code(err error) int {
	if e, ok := errors.AsType[*sqlite.Error](err); ok {
		return e.Code() & 0xff
	}
	return 0
}

// IsFull reports whether a write failed because the disk is full. That includes growing the
// WAL index, which SQLite reports as an I/O error.
func IsFull(err error) bool {
	if e, ok := errors.AsType[*sqlite.Error](err); ok && e.Code() == sqlite3.SQLITE_IOERR_SHMSIZE {
		return true
	}
	return Code(err) == sqlite3.SQLITE_FULL || errors.Is(err, syscall.ENOSPC)
}

// Explain adds the file's name and the likely cause to a SQLite error.
func Explain(name string, err error) error {
	switch Code(err) {
	case 0:
		return err
	case sqlite3.SQLITE_BUSY, sqlite3.SQLITE_LOCKED:
		return fmt.Errorf("%s is busy: another process has been writing for ten seconds: %w", name, err)
	case sqlite3.SQLITE_READONLY, sqlite3.SQLITE_CANTOPEN, sqlite3.SQLITE_PERM:
		return fmt.Errorf("%s cannot be opened for writing by uid %d: check the owner of the file and its folder: %w", name, os.Getuid(), err)
	case sqlite3.SQLITE_FULL:
		return fmt.Errorf("%s: the disk is full, nothing was stored: %w", name, err)
	case sqlite3.SQLITE_IOERR:
		return fmt.Errorf("%s: I/O error, check the disk: %w", name, err)
	}
	return fmt.Errorf("%s: %w", name, err)
}

// Pool holds idle connections and hands out the most recently used one, whose pages
// and prepared statements are most likely to be cached. It is safe for concurrent use.
type Pool[C any] struct {
	ready chan struct{}
	mu    sync.Mutex
	idle  []C
}

// NewPool returns an empty pool for at most size connections.
func NewPool[C any](size int) *Pool[C] {
	return &Pool[C]{ready: make(chan struct{}, size)}
}

// Put adds an idle connection.
func (p *Pool[C]) Put(c C) {
	p.mu.Lock()
	p.idle = append(p.idle, c)
	p.mu.Unlock()
	p.ready <- struct{}{}
}

// Ready reserves one connection per receive. The receiver must call Take.
func (p *Pool[C]) Ready() <-chan struct{} { return p.ready }

// Take removes a connection that was reserved with Ready.
func (p *Pool[C]) Take() C {
	p.mu.Lock()
	defer p.mu.Unlock()
	c := p.idle[len(p.idle)-1]
	p.idle = p.idle[:len(p.idle)-1]
	return c
}
