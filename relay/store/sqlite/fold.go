package sqlite

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	sqlite3 "modernc.org/sqlite/lib"

	"github.com/agentmbx/agentmbx/relay/internal/sqlitefile"
	"github.com/agentmbx/agentmbx/relay/internal/walvfs"
	"github.com/agentmbx/agentmbx/relay/safefile"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/owner"
)

// Fold makes the database at path, which no process has open, one finished file:
// what its log or journal holds goes into it, and nothing stands beside it.
// A crash leaves the same store, folded or not, and so does an error that is
// Unwritable.
func Fold(path string) (err error) {
	if _, err := refuseFormat(path); err != nil {
		return err
	}
	c, err := openConn(path, "rw", []string{"synchronous(full)", "busy_timeout(5000)", "trusted_schema(off)"})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(plain(err, path), c.Close()) }()
	if err := c.Query(func(r row) error {
		if r.Int(0) != 0 {
			return ErrBusy
		}
		return nil
	}, "PRAGMA wal_checkpoint(TRUNCATE)"); err != nil {
		return err
	}
	mode := ""
	// The change is committed after its row is returned, so One would miss a failure.
	if err := c.Query(func(r row) error { mode = r.Text(0); return nil }, "PRAGMA journal_mode = delete"); err != nil {
		return err
	}
	if mode != "delete" {
		return fmt.Errorf("%w: its journal mode is %q", errNotFolded, mode)
	}
	return nil
}

var errNotFolded = errors.New("cannot checkpoint the write-ahead log")

// refuseFormat is like readHeader, but also refuses a file format that this SQLite does
// not know. SQLite would report such a file as read-only.
func refuseFormat(path string) (h [100]byte, err error) {
	h, err = readHeader(path)
	if err == nil && (h[18] > 2 || h[19] > 2 || h[47] > 4) { // write, read and schema format
		return h, fmt.Errorf("%s: %w: its header has an unknown file format", path, ErrDamaged)
	}
	return h, err
}

// Damaged reports whether err shows that what a file holds is at fault: it is
// damaged, or no store of ours. An error of the device, of an owner or of room
// tells nothing of that.
func Damaged(err error) bool {
	switch sqlitefile.Code(err) {
	case sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB:
		return true
	}
	return errors.Is(err, ErrDamaged) || errors.Is(err, ErrNotAStore)
}

// Unwritable reports whether err is one of reaching a file, and not of what it
// holds: a device that fails or is full, a file or a folder of somebody else.
func Unwritable(err error) bool {
	switch sqlitefile.Code(err) {
	case sqlite3.SQLITE_READONLY, sqlite3.SQLITE_PERM, sqlite3.SQLITE_AUTH, sqlite3.SQLITE_CANTOPEN, sqlite3.SQLITE_IOERR, sqlite3.SQLITE_FULL:
		return true
	}
	causes := []error{fs.ErrPermission, syscall.EROFS, syscall.EIO, syscall.ENOSPC, syscall.EDQUOT, store.ErrFull, errNotFolded}
	return slices.ContainsFunc(causes, func(cause error) bool { return errors.Is(err, cause) })
}

// RestoredPaths are the paths that MBX_RELAY_RESTORE_FROM restored into the
// store in dir, and when. The caller holds the store's lock, and nobody has the
// store open. Where there is no store there are none.
func RestoredPaths(dir string) (paths map[string]time.Time, err error) {
	exists, err := Exists(dir)
	if err != nil || !exists {
		return nil, err
	}
	err = stopped(dir, func(r reader) error {
		in, err := r.Info()
		if err != nil || in.Schema < 2 {
			return err
		}
		paths, err = restoredPaths(r)
		return err
	})
	return paths, err
}

// InfoAtRest is what the store in dir knows of itself, whatever its key and its
// schema. The caller holds the store's lock, and nobody has the store open.
func InfoAtRest(dir string) (in store.Info, err error) {
	err = stopped(dir, func(r reader) (err error) { in, err = r.Info(); return err })
	return in, err
}

// LookAtRest is InfoAtRest of a store that this version is to serve: it answers
// ErrNewerSchema for one that it cannot.
func LookAtRest(dir string) (store.Info, error) {
	in, err := InfoAtRest(dir)
	if err != nil {
		return in, err
	}
	return in, plain(refuseNewer(in.Schema), filepath.Join(dir, FileName))
}

// stopped reads a store that nobody has open, with what its log holds.
func stopped(dir string, fn func(reader) error) (err error) {
	path := filepath.Join(dir, FileName)
	if err := refuseForeign(path); err != nil {
		return err
	}
	guard, err := walvfs.Watch(path)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, guard.Release()) }()                                              // closing checkpoints the WAL
	c, err := openConn(path, "rw", []string{"query_only(on)", "busy_timeout(5000)", "trusted_schema(off)"}) // rw: a log is read only with an index beside it
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(plain(err, path), c.Close()) }()
	return fn(reader{Conn: c})
}

// MakeFolder creates a store's folder and its missing parents, and makes them durable. A
// store is lost with its folder if a power cut undoes the mkdir.
func MakeFolder(dir string) error {
	if err := owner.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	return safefile.SyncParents(dir)
}

// Sidecars are the files that may stand beside a database and belong to it.
func Sidecars(path string) (list []string, err error) {
	for _, suffix := range []string{"-wal", "-shm", "-journal"} {
		switch _, err := os.Lstat(path + suffix); {
		case err == nil:
			list = append(list, path+suffix)
		case !errors.Is(err, os.ErrNotExist):
			return nil, err
		}
	}
	return list, nil
}
