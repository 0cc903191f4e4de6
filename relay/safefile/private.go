package safefile

import (
	"fmt"
	"io/fs"
)

// Private reports whether only its owner has access to a file or directory.
func Private(fi fs.FileInfo) bool { return fi.Mode().Perm()&0o077 == 0 }

// Check returns an error unless fi, which describes path, is a Private regular file.
// The error calls the file name.
func Check(fi fs.FileInfo, path, name string) error {
	switch {
	case !fi.Mode().IsRegular():
		return fmt.Errorf("%s %w", name, ErrNotRegular)
	case !Private(fi):
		return fmt.Errorf("%s can be read by others (mode %04o): run chmod 600 %s", name, fi.Mode().Perm(), path)
	}
	return nil
}
