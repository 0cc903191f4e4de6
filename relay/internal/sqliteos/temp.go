// Package sqliteos changes three things in SQLite's use of the operating system: how files
// are synced, where temporary files go, and how a failed read is reported.
package sqliteos

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"syscall"
	"unsafe"

	"modernc.org/libc"
	sqlite3 "modernc.org/sqlite/lib"

	"github.com/agentmbx/agentmbx/relay/internal/sqlitec"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// ScratchParameter, in a database URI, names the preferred folder for temporary files.
const ScratchParameter = "scratch"

// scratchVFS is what a registered VFS adds to its parent.
type scratchVFS struct {
	parent uintptr
	dirs   []string
}

var (
	mu      sync.Mutex // guards names and methods
	names   = map[string]string{}
	methods uintptr  // of temporary files
	objects sync.Map // *vfs and *tempFile, by their address in SQLite's memory
)

var errRegister = errors.New("register the SQLite VFS for temporary files")

// registerVFS returns the name of a VFS for dirs. parent is "" for the default VFS.
func registerVFS(parent string, dirs []string) (string, error) {
	mu.Lock()
	defer mu.Unlock()
	key := parent + "\x00" + strings.Join(dirs, "\x00")
	if name, ok := names[key]; ok {
		return name, nil
	}
	tls := libc.NewTLS()
	defer tls.Close()
	var parentName uintptr
	name := fmt.Sprint("scratch-", len(names))
	ownName, err := libc.CString(name)
	if err != nil {
		return "", errors.Join(errRegister, err)
	}
	if parent != "" {
		if parentName, err = libc.CString(parent); err != nil {
			return "", errors.Join(errRegister, err)
		}
		defer libc.Xfree(tls, parentName)
	}
	if methods == 0 {
		methods = sqlitec.Alloc(tls, tempMethods())
	}
	base := sqlite3.Xsqlite3_vfs_find(tls, parentName)
	if methods == 0 || base == 0 {
		return "", errRegister
	}
	v := *sqlitec.At[sqlite3.Tsqlite3_vfs](base)
	v.FzName, v.FxOpen = ownName, sqlitec.ToC(openFile)
	p := sqlitec.Alloc(tls, v)
	if p == 0 || sqlite3.Xsqlite3_vfs_register(tls, p, 0) != sqlite3.SQLITE_OK {
		return "", errRegister
	}
	objects.Store(p, &scratchVFS{base, dirs})
	names[key] = name
	return name, nil
}

func lookUp[T any](p uintptr) *T {
	v, _ := objects.Load(p)
	return v.(*T)
}

func openFile(tls *libc.TLS, self, name, file uintptr, flags int32, outFlags uintptr) int32 {
	v := lookUp[scratchVFS](self)
	if name != 0 {
		parentOpen := sqlitec.ToGo[func(*libc.TLS, uintptr, uintptr, uintptr, int32, uintptr) int32](sqlitec.At[sqlite3.Tsqlite3_vfs](v.parent).FxOpen)
		return parentOpen(tls, v.parent, name, file, flags, outFlags)
	}
	sqlitec.At[sqlite3.Tsqlite3_file](file).FpMethods = 0
	t := &tempFile{dirs: v.dirs}
	if rc := t.moveToNextDir(0); rc != sqlite3.SQLITE_OK {
		return rc
	}
	objects.Store(file, t)
	sqlitec.At[sqlite3.Tsqlite3_file](file).FpMethods = methods
	if outFlags != 0 {
		*sqlitec.At[int32](outFlags) = flags
	}
	return sqlite3.SQLITE_OK
}

// tempFile is a temporary file of one connection.
type tempFile struct {
	file          *os.File
	dir           string
	dirs          []string // not tried yet
	size, allowed int64    // it may grow to allowed before the free space is checked again
}

// spaceCheckBytes is how much a file grows between two checks of the free space.
const spaceCheckBytes = 256 << 10

// diskSpace is replaced in tests.
var diskSpace = safefile.Space

// leastFree equals store.LeastFree. Hosts do not import that package.
func leastFree(disk int64) int64 { return min(32<<20, disk/10) }

// hasFreeSpace reports whether dir has n bytes to spare, or does not report its space.
func hasFreeSpace(dir string, n int64) bool {
	free, disk, err := diskSpace(dir)
	return err != nil || disk == 0 || free-n >= leastFree(disk)
}

// moveToNextDir copies the file to the next folder in which it can grow to size.
func (t *tempFile) moveToNextDir(size int64) int32 {
	rc := int32(sqlite3.SQLITE_IOERR_GETTEMPPATH)
	if t.file != nil {
		rc = sqlite3.SQLITE_FULL
	}
	for len(t.dirs) > 0 {
		dir := t.dirs[0]
		t.dirs = t.dirs[1:]
		err := t.moveTo(dir, size+spaceCheckBytes)
		if err == nil {
			return sqlite3.SQLITE_OK
		}
		if isFull(err) {
			rc = sqlite3.SQLITE_FULL
		}
	}
	return rc
}

// moveTo copies the file to dir, if that has size bytes free.
func (t *tempFile) moveTo(dir string, size int64) error {
	f, err := createUnnamed(dir)
	defer func() { _ = f.Close() }() // the old or the unusable file, if any; its content is not needed
	if err != nil {
		return err
	}
	if !hasFreeSpace(dir, size) {
		return syscall.ENOSPC
	}
	if t.file != nil {
		if _, err := io.Copy(f, io.NewSectionReader(t.file, 0, t.size)); err != nil {
			return err
		}
	}
	f, t.file = t.file, f
	t.dir, t.allowed = dir, size
	return nil
}

func isFull(err error) bool { return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) }

func createUnnamed(dir string) (*os.File, error) {
	if f, err := os.OpenFile(dir, os.O_RDWR|openUnnamed, 0o600); err == nil {
		return f, nil
	}
	f, err := os.CreateTemp(dir, ".sort-*.partial")
	if err != nil {
		return nil, err
	}
	return f, os.Remove(f.Name())
}

func (t *tempFile) writeAt(b []byte, offset int64) int32 {
	end := max(offset+int64(len(b)), t.size)
	if end > t.allowed && hasFreeSpace(t.dir, end-t.size+spaceCheckBytes) {
		t.allowed = end + spaceCheckBytes
	}
	for {
		if end <= t.allowed {
			if _, err := t.file.WriteAt(b, offset); err == nil {
				t.size = end
				return sqlite3.SQLITE_OK
			} else if !isFull(err) {
				return sqlite3.SQLITE_IOERR_WRITE
			}
		}
		if rc := t.moveToNextDir(end); rc != sqlite3.SQLITE_OK {
			return rc
		}
	}
}

// tempMethods has no syncs or locks: no other connection or process sees the file.
func tempMethods() sqlite3.Tsqlite3_io_methods {
	skip := sqlitec.ToC(func(*libc.TLS, uintptr, int32) int32 { return sqlite3.SQLITE_OK })
	zero := sqlitec.ToC(func(*libc.TLS, uintptr) int32 { return 0 })
	return sqlite3.Tsqlite3_io_methods{
		FiVersion: 1, FxSync: skip, FxLock: skip, FxUnlock: skip, FxSectorSize: zero, FxDeviceCharacteristics: zero,
		FxFileControl: sqlitec.ToC(func(*libc.TLS, uintptr, int32, uintptr) int32 { return sqlite3.SQLITE_NOTFOUND }),
		FxCheckReservedLock: sqlitec.ToC(func(_ *libc.TLS, _, out uintptr) int32 {
			*sqlitec.At[int32](out) = 0
			return sqlite3.SQLITE_OK
		}),
		FxWrite: sqlitec.ToC(func(_ *libc.TLS, file, data uintptr, n int32, offset int64) int32 {
			return lookUp[tempFile](file).writeAt(unsafe.Slice(sqlitec.At[byte](data), n), offset)
		}),
		FxRead: sqlitec.ToC(func(_ *libc.TLS, file, data uintptr, n int32, offset int64) int32 {
			b := unsafe.Slice(sqlitec.At[byte](data), n)
			got, err := lookUp[tempFile](file).file.ReadAt(b, offset)
			if err == io.EOF {
				clear(b[got:])
				return sqlite3.SQLITE_IOERR_SHORT_READ
			}
			return resultCode(err, sqlite3.SQLITE_IOERR_READ)
		}),
		FxTruncate: sqlitec.ToC(func(_ *libc.TLS, file uintptr, size int64) int32 {
			t := lookUp[tempFile](file)
			t.size, t.allowed = size, size
			return resultCode(t.file.Truncate(size), sqlite3.SQLITE_IOERR_TRUNCATE)
		}),
		FxFileSize: sqlitec.ToC(func(_ *libc.TLS, file, out uintptr) int32 {
			*sqlitec.At[int64](out) = lookUp[tempFile](file).size
			return sqlite3.SQLITE_OK
		}),
		FxClose: sqlitec.ToC(func(_ *libc.TLS, file uintptr) int32 {
			defer objects.Delete(file)
			return resultCode(lookUp[tempFile](file).file.Close(), sqlite3.SQLITE_IOERR_CLOSE)
		}),
	}
}

func resultCode(err error, failure int32) int32 {
	if err != nil {
		return failure
	}
	return sqlite3.SQLITE_OK
}
