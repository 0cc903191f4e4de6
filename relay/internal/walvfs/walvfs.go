// Package walvfs registers the SQLite VFSs through which every database is opened.
// Neither changes the format of any file.
//
// # Durable
//
// When fsync fails, Linux marks the unwritten pages as clean. They can still be read
// for a while, and the next fsync succeeds without writing them. SQLite does not allow
// for that, so [Durable] adds these rules to the default VFS:
//
//   - After a failed sync, this process writes nothing more to the database and keeps
//     its WAL. A [Guard] reports the failure. It lasts until every connection and Guard
//     of the database is closed.
//   - A WAL frame counts as checkpointed only once the database is synced. That record
//     is in shared memory, so other processes also copy the frame again.
//   - Before recovery reads a WAL, the WAL is written again and synced. Otherwise new
//     commits could follow frames that never reach the disk, and be lost with them.
//   - The folder is synced before a journal or WAL is relied on and after a journal is
//     deleted, and an error there is a failed sync.
//   - A process whose claim on a network share was taken over stops as after a failed
//     sync, and reads nothing more either.
//
// # Joined
//
// SQLite writes each WAL frame with two system calls, one for its header and one for
// its page. [Joined] is Durable with adjacent writes joined into large blocks.
//
// Only frames of an unfinished transaction are ever buffered. The commit frame, and
// everything before it, is written before SQLite's write of it returns. Another
// connection therefore never misses a committed frame, and a full disk still fails
// the commit before its sync. Frames that were rolled back are dropped with the write
// lock, so they cannot overwrite those of another writer.
//
// After any I/O error the caller must roll back the whole transaction, even if SQLite
// undid only the statement. Exclusive locking mode, which has no write lock, is not
// supported.
package walvfs

import (
	"errors"
	"sync"

	"modernc.org/libc"
	"modernc.org/sqlite"
	sqlite3 "modernc.org/sqlite/lib"

	"github.com/agentmbx/agentmbx/relay/internal/sqlitec"
)

// Values of the vfs parameter in a database URI.
const (
	Durable = "durable"
	Joined  = "joined-wal"
)

// The locks in a database's shared memory: https://sqlite.org/walformat.html.
const (
	writeLock   = 0
	recoverLock = 2
	copyLock    = 3 // WAL_READ_LOCK(0), which a checkpoint holds while it copies frames
)

// parent is the default VFS.
var parent *sqlite3.Tsqlite3_vfs

// Register makes both VFSs available, and makes SQLite sync with fdatasync. It may be called more than once.
func Register() error { return registerOnce() }

var registerOnce = sync.OnceValue(func() error {
	tls := libc.NewTLS()
	defer tls.Close()
	if parent = sqlitec.At[sqlite3.Tsqlite3_vfs](sqlite3.Xsqlite3_vfs_find(tls, 0)); parent == nil {
		return errors.New("register the SQLite VFS: SQLite could not be initialised")
	}
	// fdatasync makes a commit as durable as fsync does, without writing the file's
	// timestamps. Systems that lack it keep using fsync.
	if _, err := sqlite.Fdatasync(true); err != nil && !errors.Is(err, sqlite.ErrFdatasyncUnavailable) {
		return err
	}
	return errors.Join(registerVFS(tls, Durable, openDurable), registerVFS(tls, Joined, openJoined))
})

func registerVFS(tls *libc.TLS, name string, open openFunc) error {
	cName, err := libc.CString(name)
	vfs := *parent
	vfs.FzName, vfs.FxOpen, vfs.FxDelete = cName, sqlitec.ToC(open), sqlitec.ToC[deleteFunc](deleteDurably)
	p := sqlitec.Alloc(tls, vfs)
	if err != nil || p == 0 {
		return errors.New("register the SQLite VFS: out of memory")
	}
	if sqlite3.Xsqlite3_vfs_register(tls, p, 0) != sqlite3.SQLITE_OK {
		return errors.New("register the SQLite VFS: SQLite refused it")
	}
	return nil
}

// The signatures of the methods that are wrapped or called.
type (
	openFunc     func(tls *libc.TLS, vfs, name, file uintptr, flags int32, outFlags uintptr) int32
	deleteFunc   func(tls *libc.TLS, vfs, name uintptr, syncFolder int32) int32
	ioFunc       func(tls *libc.TLS, file, data uintptr, n int32, offset int64) int32
	syncFunc     func(tls *libc.TLS, file uintptr, flags int32) int32
	truncateFunc func(tls *libc.TLS, file uintptr, size int64) int32
	sizeFunc     func(tls *libc.TLS, file, outSize uintptr) int32
	controlFunc  func(tls *libc.TLS, file uintptr, op int32, arg uintptr) int32
	lockFunc     func(tls *libc.TLS, file uintptr, first, n, flags int32) int32
	mapFunc      func(tls *libc.TLS, file uintptr, region, size, extend int32, out uintptr) int32
	unmapFunc    func(tls *libc.TLS, file uintptr, remove int32) int32
	closeFunc    func(tls *libc.TLS, file uintptr) int32
)

func methodsOf(file uintptr) *uintptr { return &sqlitec.At[sqlite3.Tsqlite3_file](file).FpMethods }
