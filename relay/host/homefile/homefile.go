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

// MaxSize is how large a file may be that is read whole.
const MaxSize = 1 << 20

// ErrUnsafe matches the error for a home, or a file in it, that others may have
// placed, or may read.
var ErrUnsafe = errors.New("not safe to use")

// unsafeError is an ErrUnsafe that says what is wrong.
type unsafeError struct{ text string }

func (e *unsafeError) Error() string        { return e.text }
func (e *unsafeError) Is(target error) bool { return target == ErrUnsafe }

// Unsafe is an ErrUnsafe that says what is wrong.
func Unsafe(format string, args ...any) error { return &unsafeError{fmt.Sprintf(format, args...)} }

// Check refuses a file that others may have placed or may read. The error for a
// file that is not there matches os.ErrNotExist.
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

// Write puts data under its final name in one step: a crash leaves the old file
// or the new one.
func Write(path string, data []byte) error { return safefile.Write(path, data, true) }

// Make is Write for a name that is free. Of two that make it at once one wins;
// the error of the other matches os.ErrExist.
func Make(path string, data []byte) error { return safefile.Write(path, data, false) }

// SyncDir makes what was renamed in a folder durable.
func SyncDir(dir string) error { return safefile.Sync(dir) }
