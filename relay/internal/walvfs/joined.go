package walvfs

import (
	"encoding/binary"
	"unsafe"

	"modernc.org/libc"
	sqlite3 "modernc.org/sqlite/lib"

	"github.com/agentmbx/agentmbx/relay/internal/sqlitec"
)

const frameHeaderSize = 24

// walFile is the state of one open WAL. It is in SQLite's memory. The method pointers of
// the WAL and of its database point into it.
type walFile struct {
	methods, parent     sqlite3.Tsqlite3_io_methods // methods must be the first field
	dbMethods, dbParent sqlite3.Tsqlite3_io_methods
	db, dbOriginal      uintptr // the database file and its own method pointer

	committing bool  // the last frame header was that of a commit
	offset     int64 // of buf in the file
	n          int32
	buf        [127 << 10]byte // the unix VFS writes less than 128 KiB at a time
}

func walOf(file uintptr) *walFile { return sqlitec.At[walFile](*methodsOf(file)) }

func openJoined(tls *libc.TLS, vfs, name, file uintptr, flags int32, outFlags uintptr) int32 {
	rc := openDurable(tls, vfs, name, file, flags, outFlags)
	if rc != sqlite3.SQLITE_OK || flags&sqlite3.SQLITE_OPEN_WAL == 0 {
		return rc
	}
	p := sqlite3.Xsqlite3_malloc(tls, int32(unsafe.Sizeof(walFile{})))
	if p == 0 {
		return rc // the file works without a buffer
	}
	w, m := sqlitec.At[walFile](p), *sqlitec.At[sqlite3.Tsqlite3_io_methods](*methodsOf(file))
	*w = walFile{parent: m}
	m.FxWrite, m.FxRead, m.FxSync = sqlitec.ToC[ioFunc](joinedWrite), sqlitec.ToC[ioFunc](joinedRead), sqlitec.ToC[syncFunc](joinedSync)
	m.FxTruncate, m.FxFileSize, m.FxClose = sqlitec.ToC[truncateFunc](joinedTruncate), sqlitec.ToC[sizeFunc](joinedFileSize), sqlitec.ToC[closeFunc](joinedClose)
	w.methods, *methodsOf(file) = m, p

	w.db = sqlite3.Xsqlite3_database_file_object(tls, name)
	w.dbOriginal = *methodsOf(w.db)
	w.dbParent = *sqlitec.At[sqlite3.Tsqlite3_io_methods](w.dbOriginal)
	w.dbMethods = w.dbParent
	w.dbMethods.FxShmLock = sqlitec.ToC[lockFunc](joinedShmLock)
	*methodsOf(w.db) = p + unsafe.Offsetof(w.dbMethods)
	return rc
}

// joinedShmLock is a method of the database file.
func joinedShmLock(tls *libc.TLS, db uintptr, first, n, flags int32) int32 {
	w := sqlitec.At[walFile](*methodsOf(db) - unsafe.Offsetof(walFile{}.dbMethods))
	if first == writeLock && flags&sqlite3.SQLITE_SHM_UNLOCK != 0 {
		w.n = 0
	}
	return sqlitec.ToGo[lockFunc](w.dbParent.FxShmLock)(tls, db, first, n, flags)
}

// flushBuffer writes the buffer. After an error its frames are lost; see the package comment.
func (w *walFile) flushBuffer(tls *libc.TLS, file uintptr) int32 {
	n := w.n
	w.n = 0
	if n == 0 {
		return sqlite3.SQLITE_OK
	}
	return sqlitec.ToGo[ioFunc](w.parent.FxWrite)(tls, file, uintptr(unsafe.Pointer(&w.buf)), n, w.offset)
}

// joinedWrite receives a header or a page, which is at most 64 KiB.
func joinedWrite(tls *libc.TLS, file, data uintptr, n int32, offset int64) int32 {
	w, b := walOf(file), unsafe.Slice(sqlitec.At[byte](data), n)
	if offset != w.offset+int64(w.n) || len(b) > len(w.buf[w.n:]) {
		if rc := w.flushBuffer(tls, file); rc != sqlite3.SQLITE_OK {
			return rc
		}
	}
	if w.n == 0 {
		w.offset = offset
	}
	w.n += int32(copy(w.buf[w.n:], b))
	if n == frameHeaderSize {
		w.committing = binary.BigEndian.Uint32(b[4:]) != 0 // the database size after a commit
	}
	if w.committing {
		return w.flushBuffer(tls, file)
	}
	return sqlite3.SQLITE_OK
}

func joinedRead(tls *libc.TLS, file, data uintptr, n int32, offset int64) int32 {
	w := walOf(file)
	if rc := w.flushBuffer(tls, file); rc != sqlite3.SQLITE_OK {
		return rc
	}
	return sqlitec.ToGo[ioFunc](w.parent.FxRead)(tls, file, data, n, offset)
}

func joinedSync(tls *libc.TLS, file uintptr, flags int32) int32 {
	w := walOf(file)
	if rc := w.flushBuffer(tls, file); rc != sqlite3.SQLITE_OK {
		return rc
	}
	return sqlitec.ToGo[syncFunc](w.parent.FxSync)(tls, file, flags)
}

func joinedTruncate(tls *libc.TLS, file uintptr, size int64) int32 {
	w := walOf(file)
	if rc := w.flushBuffer(tls, file); rc != sqlite3.SQLITE_OK {
		return rc
	}
	return sqlitec.ToGo[truncateFunc](w.parent.FxTruncate)(tls, file, size)
}

func joinedFileSize(tls *libc.TLS, file, outSize uintptr) int32 {
	w := walOf(file)
	if rc := w.flushBuffer(tls, file); rc != sqlite3.SQLITE_OK {
		return rc
	}
	return sqlitec.ToGo[sizeFunc](w.parent.FxFileSize)(tls, file, outSize)
}

// joinedClose closes the WAL, which SQLite does before it closes the database.
func joinedClose(tls *libc.TLS, file uintptr) int32 {
	p, w := *methodsOf(file), walOf(file)
	rc := sqlitec.ToGo[closeFunc](w.parent.FxClose)(tls, file)
	*methodsOf(file), *methodsOf(w.db) = 0, w.dbOriginal
	sqlite3.Xsqlite3_free(tls, p)
	return rc
}
