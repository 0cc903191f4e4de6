package safefile

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"syscall"
)

// ShareType returns the type of the file system that holds path, such as "NFS", if other
// machines may have it mounted too. It returns "" for a local disk, and for a path that it
// cannot examine, which fails when it is used. The path need not exist yet.
func ShareType(path string) string {
	for {
		var st syscall.Statfs_t
		err := syscall.Statfs(path, &st)
		switch parent := filepath.Dir(path); {
		case err == nil:
			return shareType(&st)
		case errors.Is(err, syscall.EINTR):
		case errors.Is(err, fs.ErrNotExist) && parent != path:
			path = parent
		default:
			return ""
		}
	}
}

// ShareWarning returns the problem and its fix if dir, which holds an SQLite database, is on a
// network share, and otherwise empty strings. setting is the variable that selects dir.
func ShareWarning(dir, setting string) (problem, fix string) {
	kind := ShareType(dir)
	if kind == "" {
		return "", ""
	}
	return fmt.Sprintf("%s is on a network share or similar file system (%s), where only one machine at a time can use it and an outage can lose mail", dir, kind),
		fmt.Sprintf("move it to a local disk and set %s", setting)
}
