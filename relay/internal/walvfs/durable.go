package walvfs

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"

	"modernc.org/libc"
	sqlite3 "modernc.org/sqlite/lib"

	"github.com/agentmbx/agentmbx/relay/internal/sqlitec"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// ownSync is the flag for a sync that SQLite did not ask for. On macOS, only this one flushes the drive.
const ownSync = sqlite3.SQLITE_SYNC_FULL

// durableFile is a database, WAL or rollback journal that one connection has open.
type durableFile struct {
	methods, parent sqlite3.Tsqlite3_io_methods
	handle          uintptr // SQLite's file
	path            string
	guard           *Guard
	readOnly        bool
	unsynced        bool // written since the last sync

	db           *durableFile // nil in a database
	folderSynced bool         // in a WAL or journal
	wal          *durableFile // in a database in WAL mode
	usesShm      bool         // false in exclusive locking mode, which has no shared memory
}

// durableFiles maps SQLite's files to *durableFile, and keeps their methods in memory.
var durableFiles sync.Map

func durableOf(file uintptr) *durableFile {
	f, _ := durableFiles.Load(file)
	return f.(*durableFile)
}

func openDurable(tls *libc.TLS, vfs, name, file uintptr, flags int32, outFlags uintptr) int32 {
	const kinds = sqlite3.SQLITE_OPEN_MAIN_DB | sqlite3.SQLITE_OPEN_MAIN_JOURNAL | sqlite3.SQLITE_OPEN_WAL
	rc := sqlitec.ToGo[openFunc](parent.FxOpen)(tls, vfs, name, file, flags, outFlags)
	if rc != sqlite3.SQLITE_OK || flags&kinds == 0 || name == 0 { // temporary files are never synced
		return rc
	}
	f := &durableFile{handle: file, path: libc.GoString(name), parent: *sqlitec.At[sqlite3.Tsqlite3_io_methods](*methodsOf(file))}
	f.readOnly = outFlags != 0 && *sqlitec.At[int32](outFlags)&sqlite3.SQLITE_OPEN_READONLY != 0
	if flags&sqlite3.SQLITE_OPEN_MAIN_DB == 0 {
		f.db = durableOf(sqlite3.Xsqlite3_database_file_object(tls, name))
		f.guard = f.db.guard
	} else if f.guard, _ = Watch(f.path); f.guard == nil { // it was removed just now
		sqlitec.ToGo[closeFunc](f.parent.FxClose)(tls, file)
		return sqlite3.SQLITE_CANTOPEN
	} else if f.guard.claimLost() { // a new connection would reset the other machine's WAL index
		sqlitec.ToGo[closeFunc](f.parent.FxClose)(tls, file)
		_ = f.guard.Release() // a caller of Watch reports the failure
		return sqlite3.SQLITE_CANTOPEN
	}
	if flags&sqlite3.SQLITE_OPEN_WAL != 0 {
		f.db.wal = f
	}
	f.methods = f.parent
	f.methods.FxWrite, f.methods.FxTruncate = sqlitec.ToC[ioFunc](durableWrite), sqlitec.ToC[truncateFunc](durableTruncate)
	f.methods.FxSync, f.methods.FxClose = sqlitec.ToC[syncFunc](durableSync), sqlitec.ToC[closeFunc](durableClose)
	f.methods.FxShmLock, f.methods.FxShmUnmap = sqlitec.ToC[lockFunc](durableShmLock), sqlitec.ToC[unmapFunc](durableShmUnmap)
	durableFiles.Store(file, f)
	*methodsOf(file) = uintptr(unsafe.Pointer(&f.methods))
	return rc
}

func durableClose(tls *libc.TLS, file uintptr) int32 {
	f := durableOf(file)
	rc := sqlitec.ToGo[closeFunc](f.parent.FxClose)(tls, file)
	*methodsOf(file) = 0
	durableFiles.Delete(file)
	if f.db == nil {
		_ = f.guard.Release() // a caller of Watch reports the failure
	} else if f.db.wal == f {
		f.db.wal, f.db.usesShm = nil, false
	}
	return rc
}

func durableWrite(tls *libc.TLS, file, data uintptr, n int32, offset int64) int32 {
	f := durableOf(file)
	if f.guard.Err() != nil {
		return sqlite3.SQLITE_IOERR_FSYNC
	}
	f.unsynced = true
	return sqlitec.ToGo[ioFunc](f.parent.FxWrite)(tls, file, data, n, offset)
}

func durableTruncate(tls *libc.TLS, file uintptr, size int64) int32 {
	f := durableOf(file)
	if f.guard.Err() != nil {
		return sqlite3.SQLITE_IOERR_FSYNC
	}
	return sqlitec.ToGo[truncateFunc](f.parent.FxTruncate)(tls, file, size)
}

func durableSync(tls *libc.TLS, file uintptr, flags int32) int32 {
	f := durableOf(file)
	if f.db != nil && !f.folderSynced {
		if rc := syncFolder(f.guard, f.path); rc != sqlite3.SQLITE_OK {
			return rc
		}
		f.folderSynced = true
	}
	// Until the sync succeeds, no frame counts as checkpointed. That also holds if this
	// process is killed before it learns the result.
	checkpointed := f.checkpointedFrames(tls)
	frames := atomic.SwapUint32(checkpointed, 0)
	if f.guard.Err() == nil && sqlitec.ToGo[syncFunc](f.parent.FxSync)(tls, file, flags) != sqlite3.SQLITE_OK {
		f.guard.Fail(f.path, f.lastError(tls))
	}
	f.unsynced = false
	if f.guard.Err() != nil {
		return sqlite3.SQLITE_IOERR_FSYNC
	}
	atomic.StoreUint32(checkpointed, frames)
	return sqlite3.SQLITE_OK
}

// checkpointedFrames returns nBackfill in a database's shared memory, or an unused
// variable if f has none. Only the holder of copyLock may change it.
func (f *durableFile) checkpointedFrames(tls *libc.TLS) *uint32 {
	const regionSize, offset = 32 << 10, 96
	out := tls.Alloc(8)
	defer tls.Free(8)
	if !f.usesShm || sqlitec.ToGo[mapFunc](f.parent.FxShmMap)(tls, f.handle, 0, regionSize, 0, out) != sqlite3.SQLITE_OK || *sqlitec.At[uintptr](out) == 0 {
		return new(uint32)
	}
	return sqlitec.At[uint32](*sqlitec.At[uintptr](out) + offset)
}

// lastError returns the operating system's error for the call on f that just failed.
func (f *durableFile) lastError(tls *libc.TLS) error {
	out := tls.Alloc(4)
	defer tls.Free(4)
	if sqlitec.ToGo[controlFunc](f.parent.FxFileControl)(tls, f.handle, sqlite3.SQLITE_FCNTL_LAST_ERRNO, out) != sqlite3.SQLITE_OK || *sqlitec.At[int32](out) == 0 {
		return syscall.EIO
	}
	return syscall.Errno(*sqlitec.At[int32](out))
}

// durableShmLock learns from SQLite's locks when a checkpoint has copied its frames and
// when recovery begins.
func durableShmLock(tls *libc.TLS, db uintptr, first, n, flags int32) int32 {
	const lock, unlock = sqlite3.SQLITE_SHM_EXCLUSIVE | sqlite3.SQLITE_SHM_LOCK, sqlite3.SQLITE_SHM_EXCLUSIVE | sqlite3.SQLITE_SHM_UNLOCK
	f := durableOf(db)
	if flags&sqlite3.SQLITE_SHM_LOCK != 0 && f.guard.claimLost() { // even a read would use an outdated index
		return sqlite3.SQLITE_IOERR_SHMLOCK
	}
	f.usesShm = true
	parentLock := sqlitec.ToGo[lockFunc](f.parent.FxShmLock)
	if flags == unlock && first == copyLock && f.unsynced {
		// SQLite does not sync a partial checkpoint, but reads its pages from the database
		// from now on. If their writeback failed later, it could read the old ones.
		durableSync(tls, db, ownSync) // the guard has the result
	}
	rc := parentLock(tls, db, first, n, flags)
	if rc == sqlite3.SQLITE_OK && flags == lock && first <= recoverLock && recoverLock < first+n {
		if rc = f.wal.rewriteWAL(tls); rc != sqlite3.SQLITE_OK {
			parentLock(tls, db, first, n, unlock)
		}
	}
	return rc
}

// durableShmUnmap keeps the shared memory's file if it now belongs to another machine.
func durableShmUnmap(tls *libc.TLS, db uintptr, remove int32) int32 {
	f := durableOf(db)
	if f.guard.claimLost() {
		remove = 0
	}
	return sqlitec.ToGo[unmapFunc](f.parent.FxShmUnmap)(tls, db, remove)
}

// rewriteWAL writes a WAL's bytes over themselves and syncs them. A sync alone would skip
// pages whose writeback failed. A checkpoint is no substitute: it needs free space, and a
// power cut during it would leave half of a transaction that the WAL on disk lacks.
func (f *durableFile) rewriteWAL(tls *libc.TLS) int32 {
	const block = 64 << 10
	buf := tls.Alloc(block)
	defer tls.Free(block)
	rc := sqlitec.ToGo[sizeFunc](f.parent.FxFileSize)(tls, f.handle, buf)
	size := *sqlitec.At[int64](buf)
	if rc != sqlite3.SQLITE_OK || size == 0 || f.readOnly {
		return rc
	}
	if st, err := os.Stat(f.path); err == nil {
		defer os.Chtimes(f.path, time.Time{}, st.ModTime()) // no byte changes; only the owner may keep the time
	}
	for offset := int64(0); offset < size; offset += block {
		n := int32(min(block, size-offset))
		if rc := sqlitec.ToGo[ioFunc](f.parent.FxRead)(tls, f.handle, buf, n, offset); rc != sqlite3.SQLITE_OK {
			return rc
		}
		if rc := durableWrite(tls, f.handle, buf, n, offset); rc != sqlite3.SQLITE_OK {
			return rc
		}
	}
	return durableSync(tls, f.handle, ownSync)
}

// deleteDurably deletes a WAL or a journal. A journal that came back after a power cut
// would undo a commit, or damage a database that has replaced its own. A WAL that comes
// back only repeats its last checkpoint, so code that replaces a database syncs the folder
// first, and every other command saves that sync.
func deleteDurably(tls *libc.TLS, vfs, name uintptr, _ int32) int32 {
	path := libc.GoString(name)
	db, isWAL := strings.CutSuffix(path, "-wal")
	if !isWAL {
		db = strings.TrimSuffix(path, "-journal")
	}
	g, err := Watch(db)
	if err != nil { // without its database, the file protects nothing
		return sqlitec.ToGo[deleteFunc](parent.FxDelete)(tls, vfs, name, 0)
	}
	defer g.Release()
	if g.Err() != nil {
		return sqlite3.SQLITE_IOERR_FSYNC
	}
	if rc := sqlitec.ToGo[deleteFunc](parent.FxDelete)(tls, vfs, name, 0); rc != sqlite3.SQLITE_OK || isWAL {
		return rc
	}
	return syncFolder(g, path)
}

// syncFolder syncs the folder of the file at path. SQLite does so too for a new file, but
// ignores the result.
func syncFolder(g *Guard, path string) int32 {
	err := safefile.Sync(filepath.Dir(path))
	if err == nil || errors.Is(err, fs.ErrPermission) { // a folder that we may write but not read
		return sqlite3.SQLITE_OK
	}
	if e, ok := errors.AsType[*fs.PathError](err); ok && e.Op == "sync" {
		g.Fail(e.Path, e.Err)
	}
	return sqlite3.SQLITE_IOERR_DIR_FSYNC
}
