package walvfs

import (
	"os"
	"path/filepath"
	"sync"
	"testing"
	"unsafe"

	"modernc.org/libc"
	sqlite3 "modernc.org/sqlite/lib"

	"github.com/agentmbx/agentmbx/relay/internal/sqlitec"
)

// lossyDisk models Linux below the files of one folder. The real files are its page cache.
// A failed sync forgets which blocks were written, so no later sync stores them.
type lossyDisk struct {
	dir       string
	files     map[string]*storedFile // by name
	failNext  string                 // the name of the file whose next sync fails
	syncFlags []int32                // of every sync
}

type storedFile struct {
	data  []byte
	dirty map[int64]bool
}

// lossyFile is an open file on the lossy disk.
type lossyFile struct {
	name   string
	parent sqlite3.Tsqlite3_io_methods
}

const diskBlock = 4096

var (
	disk       *lossyDisk // nil in tests that do not use one
	unixVFS    sqlite3.Tsqlite3_vfs
	lossyFiles sync.Map // SQLite's file to *lossyFile
)

// TestMain makes the lossy disk the default VFS, which the package then builds on.
func TestMain(m *testing.M) {
	tls := libc.NewTLS()
	unixVFS = *sqlitec.At[sqlite3.Tsqlite3_vfs](sqlite3.Xsqlite3_vfs_find(tls, 0))
	p := sqlite3.Xsqlite3_malloc(tls, int32(unsafe.Sizeof(unixVFS)))
	vfs := sqlitec.At[sqlite3.Tsqlite3_vfs](p)
	*vfs = unixVFS
	vfs.FzName, _ = libc.CString("lossy")
	vfs.FxOpen, vfs.FxDelete = sqlitec.ToC[openFunc](lossyOpen), sqlitec.ToC[deleteFunc](lossyDelete)
	sqlite3.Xsqlite3_vfs_register(tls, p, 1)
	os.Exit(m.Run())
}

func newLossyDisk(t *testing.T) *lossyDisk {
	dir, err := filepath.EvalSymlinks(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	disk = &lossyDisk{dir: dir, files: map[string]*storedFile{}}
	t.Cleanup(func() { disk = nil })
	return disk
}

// nameOf returns the name of a file on d, or "" for any other file.
func (d *lossyDisk) nameOf(cPath uintptr) string {
	if path := libc.GoString(cPath); d != nil && filepath.Dir(path) == d.dir {
		return filepath.Base(path)
	}
	return ""
}

func (d *lossyDisk) file(name string) *storedFile {
	if d.files[name] == nil {
		d.files[name] = &storedFile{dirty: map[int64]bool{}}
	}
	return d.files[name]
}

// afterPowerCut writes what d has stored into a new folder.
func (d *lossyDisk) afterPowerCut(t *testing.T) (dir string) {
	dir = t.TempDir()
	for name, f := range d.files {
		if err := os.WriteFile(filepath.Join(dir, name), f.data, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// lossyMethods has one table for each of the unix VFS's tables.
var lossyMethods = map[uintptr]*sqlite3.Tsqlite3_io_methods{}

func lossyOpen(tls *libc.TLS, vfs, path, file uintptr, flags int32, outFlags uintptr) int32 {
	rc := sqlitec.ToGo[openFunc](unixVFS.FxOpen)(tls, vfs, path, file, flags, outFlags)
	name := disk.nameOf(path)
	if rc != sqlite3.SQLITE_OK || name == "" {
		return rc
	}
	unix := *methodsOf(file)
	lossyFiles.Store(file, &lossyFile{name, *sqlitec.At[sqlite3.Tsqlite3_io_methods](unix)})
	if lossyMethods[unix] == nil {
		m := *sqlitec.At[sqlite3.Tsqlite3_io_methods](unix)
		m.FxWrite, m.FxSync = sqlitec.ToC[ioFunc](lossyWrite), sqlitec.ToC[syncFunc](lossySync)
		lossyMethods[unix] = &m
	}
	*methodsOf(file) = uintptr(unsafe.Pointer(lossyMethods[unix]))
	return rc
}

func lossyOf(file uintptr) *lossyFile {
	f, _ := lossyFiles.Load(file)
	return f.(*lossyFile)
}

func lossyWrite(tls *libc.TLS, file, data uintptr, n int32, offset int64) int32 {
	f := lossyOf(file)
	for block := offset / diskBlock; block*diskBlock < offset+int64(n); block++ {
		disk.file(f.name).dirty[block] = true
	}
	return sqlitec.ToGo[ioFunc](f.parent.FxWrite)(tls, file, data, n, offset)
}

func lossySync(tls *libc.TLS, file uintptr, flags int32) int32 {
	f := lossyOf(file)
	disk.syncFlags = append(disk.syncFlags, flags)
	stored := disk.file(f.name)
	defer clear(stored.dirty)
	if disk.failNext == f.name {
		disk.failNext = ""
		return sqlite3.SQLITE_IOERR_FSYNC
	}
	buf := tls.Alloc(diskBlock)
	defer tls.Free(diskBlock)
	rc := sqlitec.ToGo[sizeFunc](f.parent.FxFileSize)(tls, file, buf)
	size := *sqlitec.At[int64](buf)
	stored.data = append(stored.data, make([]byte, max(size-int64(len(stored.data)), 0))...)[:size]
	for block := range stored.dirty {
		if offset := block * diskBlock; offset < size && rc == sqlite3.SQLITE_OK {
			rc = sqlitec.ToGo[ioFunc](f.parent.FxRead)(tls, file, buf, int32(min(diskBlock, size-offset)), offset)
			copy(stored.data[offset:], unsafe.Slice(sqlitec.At[byte](buf), diskBlock))
		}
	}
	return rc
}

func lossyDelete(tls *libc.TLS, vfs, path uintptr, syncFolder int32) int32 {
	if name := disk.nameOf(path); name != "" {
		delete(disk.files, name)
	}
	return sqlitec.ToGo[deleteFunc](unixVFS.FxDelete)(tls, vfs, path, syncFolder)
}
