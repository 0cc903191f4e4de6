// Package homefile reads and writes the private files in a host's home. It writes
// them atomically, and refuses files that another user can read. The files that it
// creates stay usable by the home's owner, whichever user runs the command.
package homefile

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/agentmbx/agentmbx/relay/host/internal/sandbox"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// MaxSize is the size limit for Read, in bytes.
const MaxSize = 1 << 20

// ErrUnsafe means that another user could read, or could have created, a home folder or a
// file in it.
var ErrUnsafe = errors.New("not safe to use")

// unsafeError is an ErrUnsafe with a specific message.
type unsafeError struct{ text string }

func (e *unsafeError) Error() string        { return e.text }
func (e *unsafeError) Is(target error) bool { return target == ErrUnsafe }

// Unsafe returns an error that matches ErrUnsafe and has the formatted message.
func Unsafe(format string, args ...any) error { return &unsafeError{fmt.Sprintf(format, args...)} }

// Check returns ErrUnsafe unless path is a private regular file. For a missing file, the
// error matches os.ErrNotExist.
func Check(path string) error {
	fi, err := os.Lstat(path)
	if err != nil {
		return err
	}
	name := filepath.Base(path)
	if fi.Mode()&fs.ModeSymlink != 0 {
		return Unsafe("%s is a symbolic link: replace the link with the file itself", name)
	}
	if err := safefile.Check(fi, path, name); err != nil {
		return Unsafe("%v", err)
	}
	return nil
}

// Read reads a whole file that Check accepts, or a mounted secret behind a symbolic link.
func Read(path string) ([]byte, error) { return ReadUpTo(path, MaxSize) }

// ReadUpTo is like [Read] with another size limit.
func ReadUpTo(path string, limit int64) ([]byte, error) {
	if err := Check(path); err != nil && !mountedSecret(path) {
		return nil, err
	}
	return safefile.Read(path, limit)
}

// mountedSecret reports whether path leads to a file that root shares with our group.
func mountedSecret(path string) bool {
	fi, err := os.Stat(path)
	return err == nil && fi.Mode().IsRegular() && safefile.FSGroup(fi) && fi.Sys().(*syscall.Stat_t).Uid == 0
}

// Write replaces a file atomically, so that a crash leaves either the old or the new contents.
func Write(path string, data []byte) error { return write(path, data, true) }

// Create is like Write, but never replaces a file. If path exists, or another process creates
// it first, the error matches os.ErrExist.
func Create(path string, data []byte) error { return write(path, data, false) }

func write(path string, data []byte, replace bool) error {
	tmp, err := safefile.CreateTemp(filepath.Dir(path), "."+filepath.Base(path)+".*")
	if err != nil {
		return sandbox.Explain(err)
	}
	if err := shareWithOwner(tmp); err != nil {
		return errors.Join(err, tmp.Close(), os.Remove(tmp.Name()))
	}
	return safefile.WriteVia(tmp, path, data, replace)
}

// Touch creates an empty file, such as a lock file, unless it exists.
func Touch(path string) error {
	f, err := safefile.OpenOwned(path, os.O_RDONLY|os.O_CREATE|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0o600)
	if err != nil {
		return sandbox.Explain(safefile.ExplainOwner(err))
	}
	return errors.Join(shareWithOwner(f), f.Close())
}

// shareWithOwner gives the group access to a file that this process created in another
// user's home on an fsGroup volume. Root owns such a folder, so the home's owner is taken to
// be the user who owns host.db.
func shareWithOwner(f *os.File) error {
	dir := filepath.Dir(f.Name())
	db, err := os.Lstat(filepath.Join(dir, "host.db"))
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	folder, folderErr := os.Stat(dir)
	file, fileErr := f.Stat()
	if err := errors.Join(err, folderErr, fileErr); err != nil || !safefile.FSGroup(folder) {
		return err
	}
	if safefile.SameOwner(file, db) || safefile.Links(file) != 1 || !safefile.IsOurs(f.Name(), file) {
		return nil
	}
	return f.Chmod(0o660)
}

// SyncDir makes renames and removals in a folder durable.
func SyncDir(dir string) error { return safefile.Sync(dir) }
