package backup

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// renameExclusive is like os.Rename, but fails if the new name exists. On a file system that
// cannot do that, it replaces the file.
func renameExclusive(from, to string) error {
	switch err := unix.Renameat2(unix.AT_FDCWD, from, unix.AT_FDCWD, to, unix.RENAME_NOREPLACE); {
	case err == nil:
		return nil
	case errors.Is(err, unix.EINVAL), errors.Is(err, errors.ErrUnsupported), errors.Is(err, unix.EINTR),
		errors.Is(err, unix.EPERM): // from a seccomp filter
		return os.Rename(from, to)
	default:
		return &os.LinkError{Op: "rename", Old: from, New: to, Err: err}
	}
}
