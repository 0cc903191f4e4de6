package backup

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// renameNoReplace renames a file unless the new name exists. It uses a hard link, which
// cannot overwrite a file, and falls back to renameExclusive on file systems without
// links. named reports whether the new name was created, even if err is not nil.
func renameNoReplace(from, to string, remove func(string) error) (named bool, err error) {
	err = os.Link(from, to)
	if err == nil {
		return true, remove(from)
	}
	if _, statErr := os.Lstat(to); !errors.Is(statErr, fs.ErrNotExist) {
		err = fs.ErrExist
	} else if !errors.Is(err, fs.ErrExist) {
		err = renameExclusive(from, to)
	}
	if errors.Is(err, fs.ErrExist) {
		return false, fmt.Errorf("%w: %s: another process created it during the backup; choose another name", ErrExists, to)
	}
	return err == nil, err
}

// lockFile locks f exclusively until it is closed. It fails if the file is already locked.
func lockFile(f *os.File) error { return unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB) }

func sameDevice(a, b string) bool {
	var sa, sb syscall.Stat_t
	return syscall.Stat(a, &sa) == nil && syscall.Stat(b, &sb) == nil && sa.Dev == sb.Dev
}

// sameFolder reports whether two paths lead to the same existing folder.
func sameFolder(a, b string) bool {
	sa, err := os.Stat(a)
	if err != nil {
		return false
	}
	sb, err := os.Stat(b)
	return err == nil && os.SameFile(sa, sb)
}

func isWritable(dir string) bool { return unix.Access(dir+"/.", unix.W_OK|unix.X_OK) == nil }
