// Package homefile reads and writes the private files in a host's home. It writes
// them atomically, and refuses files that another user owns or can read.
package homefile

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/agentmbx/agentmbx/relay/safefile"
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
func Read(path string) ([]byte, error) {
	if err := Check(path); err != nil && !mountedSecret(path) {
		return nil, err
	}
	return safefile.Read(path, MaxSize)
}

// mountedSecret reports whether path leads to a file that root shares with our group.
func mountedSecret(path string) bool {
	fi, err := os.Stat(path)
	return err == nil && fi.Mode().IsRegular() && safefile.FSGroup(fi) && fi.Sys().(*syscall.Stat_t).Uid == 0
}

// Write replaces a file atomically, so that a crash leaves either the old or the new contents.
func Write(path string, data []byte) error { return safefile.Write(path, data, true) }

// Make is like Write, but never replaces a file. If path exists, or another process creates
// it first, the error matches os.ErrExist.
func Make(path string, data []byte) error { return safefile.Write(path, data, false) }

// SyncDir makes renames and removals in a folder durable.
func SyncDir(dir string) error { return safefile.Sync(dir) }
