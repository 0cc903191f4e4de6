package dbfile

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"syscall"

	driverpkg "modernc.org/sqlite"
	sqlite3 "modernc.org/sqlite/lib"

	"github.com/agentmbx/agentmbx/relay/internal/sqlitefile"
	"github.com/agentmbx/agentmbx/relay/internal/sqliteos"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// TranslateError rewrites a driver error to name the file, its owner and what to check.
// SQLite's own messages can mislead: for a missing folder it says "out of memory".
func TranslateError(err error, path string) error {
	if err == nil {
		return nil
	}
	if sqlitefile.IsFull(err) {
		return fmt.Errorf("%s: %w", path, store.ErrFull)
	}
	what := ""
	switch sqlitefile.Code(err) {
	case sqlite3.SQLITE_CANTOPEN, sqlite3.SQLITE_PERM, sqlite3.SQLITE_READONLY, sqlite3.SQLITE_NOMEM, sqlite3.SQLITE_AUTH:
		what = "cannot be opened for writing" + safefile.DescribeOwner(path)
	case sqlite3.SQLITE_NOTADB:
		return fmt.Errorf("%s: %w: not an SQLite database", path, store.ErrNotAStore)
	case sqlite3.SQLITE_CORRUPT:
		return fmt.Errorf("%s: %w: %w", path, store.ErrDamaged, err)
	case sqlite3.SQLITE_IOERR:
		what = "I/O error, check whether the disk is failing or full"
		if e, _ := errors.AsType[*driverpkg.Error](err); e.Code() == sqlite3.SQLITE_IOERR_GETTEMPPATH {
			what = sqliteos.ErrNoTempDir.Error()
		}
	case sqlite3.SQLITE_BUSY, sqlite3.SQLITE_LOCKED:
		return fmt.Errorf("%s: %w: %w", path, store.ErrBusy, err)
	default:
		return fmt.Errorf("%s: %w", path, err)
	}
	return fmt.Errorf("%s: %s: %w", path, what, err)
}

// ErrNotCheckpointed means that the WAL could not be copied into the database and removed.
var ErrNotCheckpointed = errors.New("cannot checkpoint the write-ahead log")

// Damaged reports whether err shows that a file is damaged or is not a store of any relay.
func Damaged(err error) bool {
	if errors.Is(err, store.ErrNeedsImport) {
		return false
	}
	switch sqlitefile.Code(err) {
	case sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB:
		return true
	}
	return errors.Is(err, store.ErrDamaged) || errors.Is(err, store.ErrNotAStore)
}

// Unwritable reports whether err comes from the disk or from a file's permissions.
func Unwritable(err error) bool {
	switch sqlitefile.Code(err) {
	case sqlite3.SQLITE_READONLY, sqlite3.SQLITE_PERM, sqlite3.SQLITE_AUTH, sqlite3.SQLITE_CANTOPEN, sqlite3.SQLITE_IOERR, sqlite3.SQLITE_FULL:
		return true
	}
	causes := []error{fs.ErrPermission, syscall.EROFS, syscall.EIO, syscall.ENOSPC, syscall.EDQUOT, store.ErrFull, ErrNotCheckpointed, sqliteos.ErrNoTempDir}
	return slices.ContainsFunc(causes, func(cause error) bool { return errors.Is(err, cause) })
}
