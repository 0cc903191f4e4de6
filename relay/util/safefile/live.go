package safefile

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
)

// Closing any descriptor of a file drops all of the process's POSIX locks on it, including
// SQLite's. Another process could then reset the WAL and lose commits. The locks belong to
// the process, so the list of live databases does too.
var live struct {
	sync.Mutex
	databases []*LiveDatabase
	unclosed  []*os.File // see OpenFile
}

// LiveDatabase is a database whose files this package refuses to open.
type LiveDatabase struct {
	file  fs.FileInfo // the open database, or else its folder
	paths []string    // checked each time, because these files come and go
}

var errLive = errors.New("it belongs to a database that is in use: choose another file")

// MarkLive makes this package refuse to open the SQLite database at path, its side files and
// lockFiles, under any name. Call Unmark after closing the database.
func MarkLive(path string, lockFiles ...string) (*LiveDatabase, error) {
	path, err := filepath.EvalSymlinks(path) // SQLite puts the side files beside a link's target
	if err != nil {
		return nil, err
	}
	file, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	return register(&LiveDatabase{file, append(databaseFiles(path), lockFiles...)}), nil
}

// MarkLiveName is MarkLive for a database that is opened only at times, and need not exist.
// A read that began while it was closed could otherwise end while it is open.
func MarkLiveName(path string) (*LiveDatabase, error) {
	folder, err := os.Stat(filepath.Dir(path))
	if err != nil {
		return nil, err
	}
	return register(&LiveDatabase{folder, databaseFiles(path)}), nil
}

func databaseFiles(path string) []string {
	return []string{path, path + "-wal", path + "-shm", path + "-journal"}
}

func register(db *LiveDatabase) *LiveDatabase {
	live.Lock()
	defer live.Unlock()
	live.databases = append(live.databases, db)
	return db
}

// Unmark allows the database's files to be opened again. It does nothing if db is nil.
func (db *LiveDatabase) Unmark() {
	live.Lock()
	defer live.Unlock()
	live.databases = slices.DeleteFunc(live.databases, func(other *LiveDatabase) bool { return other == db })
}

// IsLive reports whether file is covered by [MarkLive].
func IsLive(file fs.FileInfo) bool {
	if !file.Mode().IsRegular() {
		return false
	}
	live.Lock()
	databases := slices.Clone(live.databases)
	live.Unlock()
	return slices.ContainsFunc(databases, func(db *LiveDatabase) bool { return db.hasFile(file) })
}

func (db *LiveDatabase) hasFile(file fs.FileInfo) bool {
	if os.SameFile(db.file, file) {
		return true
	}
	if db.file.Sys().(*syscall.Stat_t).Dev != file.Sys().(*syscall.Stat_t).Dev {
		return false // without touching the database's device, which may hang
	}
	return slices.ContainsFunc(db.paths, func(path string) bool { return leadsTo(path, file) })
}

// leadsTo reports whether path names file. It avoids os.Stat, because go test records each call of
// that, and would check millions of them again before it reuses a result.
func leadsTo(path string, file fs.FileInfo) bool {
	var found syscall.Stat_t
	err := syscall.Stat(path, &found)
	for errors.Is(err, syscall.EINTR) {
		err = syscall.Stat(path, &found)
	}
	want := file.Sys().(*syscall.Stat_t)
	return err == nil && found.Dev == want.Dev && found.Ino == want.Ino
}

// Open is [OpenFile] for reading.
func Open(path string) (*os.File, error) { return OpenFile(path, os.O_RDONLY, 0) }

// OpenFile is like os.OpenFile, but refuses the files of a live database; see [MarkLive].
// Use it for any path that comes from a request, a setting or a folder's listing.
func OpenFile(path string, flag int, perm fs.FileMode) (*os.File, error) {
	if flag&os.O_EXCL != 0 { // never opens an existing file
		return os.OpenFile(path, flag, perm)
	}
	refusal := &fs.PathError{Op: "open", Path: path, Err: errLive}
	if file, err := os.Stat(path); err == nil && IsLive(file) { // the open reports any error
		return nil, refusal
	}
	f, err := os.OpenFile(path, flag, perm)
	if err != nil {
		return nil, err
	}
	opened, err := f.Stat()
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	if IsLive(opened) {
		// The path changed after the check. Keep f referenced, or the garbage collector closes it.
		live.Lock()
		defer live.Unlock()
		live.unclosed = append(live.unclosed, f)
		return nil, refusal
	}
	return f, nil
}
