package sqlite

import (
	"errors"
	"fmt"
	"syscall"

	driverpkg "modernc.org/sqlite"
	sqlite3 "modernc.org/sqlite/lib"

	"github.com/agentmbx/agentmbx/relay/internal/sqlitefile"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/owner"
)

// Errors of opening a store that a command may test for.
var (
	ErrOtherKey    = errors.New("the store belongs to another relay key")
	ErrNewerSchema = errors.New("the store was written by a newer agentmbx")
	ErrNotAStore   = errors.New("not an agentmbx relay store")
	ErrNoStore     = errors.New("there is no store")
	ErrNotAtRest   = errors.New("not a self-contained database file")
	ErrDamaged     = tables.ErrDamaged
	ErrBusy        = errors.New("another program has locked it for writing")
)

// isFull reports whether a write found no room: in the database or its log, or
// in the log's index, which SQLite calls an I/O error.
func isFull(err error) bool {
	var e *driverpkg.Error
	return sqlitefile.Code(err) == sqlite3.SQLITE_FULL || errors.Is(err, syscall.ENOSPC) ||
		errors.As(err, &e) && e.Code() == sqlite3.SQLITE_IOERR_SHMSIZE
}

// plain turns a driver error into words that name the file, its owner and what
// to look at. SQLite's own text for a missing folder is "out of memory".
func plain(err error, path string) error {
	if err == nil {
		return nil
	}
	if isFull(err) {
		return fmt.Errorf("%s: %w", path, store.ErrFull)
	}
	what := ""
	switch sqlitefile.Code(err) {
	case sqlite3.SQLITE_CANTOPEN, sqlite3.SQLITE_PERM, sqlite3.SQLITE_READONLY, sqlite3.SQLITE_NOMEM, sqlite3.SQLITE_AUTH:
		what = "cannot be opened for writing" + owner.Whose(path)
	case sqlite3.SQLITE_NOTADB:
		return fmt.Errorf("%s: %w: not an SQLite database", path, ErrNotAStore)
	case sqlite3.SQLITE_CORRUPT:
		return fmt.Errorf("%s: %w: %w", path, ErrDamaged, err)
	case sqlite3.SQLITE_IOERR:
		what = "I/O error, check whether the disk is failing or full"
		if e, _ := errors.AsType[*driverpkg.Error](err); e.Code() == sqlite3.SQLITE_IOERR_GETTEMPPATH {
			what = "no folder for temporary files is writable; set TMPDIR to one that is"
		}
	case sqlite3.SQLITE_BUSY, sqlite3.SQLITE_LOCKED:
		return fmt.Errorf("%s: %w: %w", path, ErrBusy, err)
	default:
		return fmt.Errorf("%s: %w", path, err)
	}
	return fmt.Errorf("%s: %s: %w", path, what, err)
}
