package sqliteos

import (
	"errors"
	"fmt"
	"syscall"

	sqlite3 "modernc.org/sqlite/lib"
)

// ErrNoTempDir is the meaning of SQLITE_IOERR_GETTEMPPATH.
var ErrNoTempDir = errors.New("no folder for temporary files is writable; set TMPDIR to one that is")

// A SortFile is a temporary file for a sort in Go. It is placed like SQLite's own: see [Configure].
type SortFile struct{ temp tempFile }

// NewSortFile returns a file for sorting rows of the database at path. The first write creates
// it, in scratch if that is set and usable.
func NewSortFile(path, scratch string) *SortFile {
	return &SortFile{tempFile{dirs: tempDirs(path, []string{scratch})}}
}

// Write appends to the file. It returns ENOSPC if no folder has the space, and [ErrNoTempDir].
func (f *SortFile) Write(b []byte) (int, error) {
	rc := int32(sqlite3.SQLITE_OK)
	if f.temp.file == nil {
		rc = f.temp.moveToNextDir(0)
	}
	if rc == sqlite3.SQLITE_OK {
		rc = f.temp.writeAt(b, f.temp.size)
	}
	switch rc {
	case sqlite3.SQLITE_OK:
		return len(b), nil
	case sqlite3.SQLITE_FULL:
		return 0, fmt.Errorf("write a temporary file: %w", syscall.ENOSPC)
	case sqlite3.SQLITE_IOERR_GETTEMPPATH:
		return 0, ErrNoTempDir
	}
	return 0, fmt.Errorf("write a temporary file in %s: %w; check the disk", f.temp.dir, syscall.EIO)
}

// ReadAt reads bytes that were written earlier.
func (f *SortFile) ReadAt(b []byte, offset int64) (int, error) { return f.temp.file.ReadAt(b, offset) }

// Close frees the file's space.
func (f *SortFile) Close() error {
	if f.temp.file == nil {
		return nil
	}
	return f.temp.file.Close()
}
