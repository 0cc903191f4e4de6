package sqliteos

import (
	"sync/atomic"
	"syscall"

	"modernc.org/libc"
	sqlite3 "modernc.org/sqlite/lib"

	"github.com/agentmbx/agentmbx/relay/internal/sqlitec"
)

var failedReads atomic.Int64

// FailedReads counts the reads of all connections that the system has refused. SQLite's
// integrity check lists such a page as a fault, so its result counts only if this number
// has not changed.
func FailedReads() int64 { return failedReads.Load() }

// SQLite's table of system calls is global, and may be changed only while no
// connection is open.
func init() {
	tls := libc.NewTLS()
	defer tls.Close()
	name, err := libc.CString("pread")
	unix := sqlite3.Xsqlite3_vfs_find(tls, 0)
	if err != nil || unix == 0 {
		panic("initialise SQLite: out of memory")
	}
	defer libc.Xfree(tls, name)
	sqlitec.ToGo[func(*libc.TLS, uintptr, uintptr, uintptr) int32](sqlitec.At[sqlite3.Tsqlite3_vfs](unix).FxSetSystemCall)(tls, unix, name, sqlitec.ToC(pread))
}

// pread keeps a failed read an I/O error. SQLite would report EIO, ENXIO and ERANGE as a
// malformed database, although it has seen no byte.
func pread(tls *libc.TLS, fd int32, data uintptr, n sqlite3.Tsize_t, offset sqlite3.Toff_t) sqlite3.Tssize_t {
	got := libc.Xpread(tls, fd, data, n, offset)
	if errno := sqlitec.At[int32](errnoLocation(tls)); got < 0 && *errno != int32(syscall.EINTR) {
		failedReads.Add(1)
		*errno = int32(syscall.ECANCELED)
	}
	return got
}
