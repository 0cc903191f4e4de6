package safefile

import (
	"fmt"
	"io/fs"
	"os"
	"runtime"
	"slices"
	"syscall"
)

// Private reports whether a file or directory may hold secrets: only its owner has
// access, or it is shared as FSGroup describes.
func Private(fi fs.FileInfo) bool { return fi.Mode().Perm()&0o077 == 0 || FSGroup(fi) }

// FSGroup reports whether fi is shared with one of this process's groups the way
// Kubernetes fsGroup does it. A file must be group-readable and closed to others. A
// directory must be setgid and not world-writable; the root of a volume is usually 2775.
func FSGroup(fi fs.FileInfo) bool {
	mode := fi.Mode()
	shared := mode&0o047 == 0o040
	if fi.IsDir() {
		shared = mode&(fs.ModeSetgid|0o002) == fs.ModeSetgid
	}
	st, ok := fi.Sys().(*syscall.Stat_t)
	if !ok || !shared || runtime.GOOS != "linux" { // on macOS every user is in the group staff
		return false
	}
	groups, _ := os.Getgroups() // on error only the effective group counts
	return slices.Contains(append(groups, os.Getegid()), int(st.Gid))
}

// Check returns an error unless fi, which describes path, is a Private regular file.
// The error calls the file name.
func Check(fi fs.FileInfo, path, name string) error {
	switch {
	case !fi.Mode().IsRegular():
		return fmt.Errorf("%s %w", name, ErrNotRegular)
	case !Private(fi) && os.Geteuid() != 0 && ownedByRoot(fi):
		return fmt.Errorf("%s can be read by others (mode %04o): give %s mode 0440 and this user's group", name, fi.Mode().Perm(), path)
	case !Private(fi):
		return fmt.Errorf("%s can be read by others (mode %04o): run chmod 600 %s", name, fi.Mode().Perm(), path)
	}
	return nil
}

func ownedByRoot(fi fs.FileInfo) bool {
	st, ok := fi.Sys().(*syscall.Stat_t)
	return ok && st.Uid == 0
}
