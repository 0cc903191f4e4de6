package claim

import (
	"errors"
	"io/fs"
	"os"
	"strconv"

	"golang.org/x/sys/unix"
)

// bootID returns "" if a sandbox hides /proc/sys.
func bootID() string {
	id, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return ""
	}
	return string(id)
}

func pidNamespace() string {
	var st unix.Stat_t
	if unix.Stat("/proc/self/ns/pid", &st) != nil {
		return ""
	}
	return strconv.FormatUint(st.Ino, 10)
}

// refresh makes the kernel fetch a file's attributes from the server.
func refresh(path string) error {
	for {
		var st unix.Statx_t
		err := unix.Statx(unix.AT_FDCWD, path, unix.AT_STATX_FORCE_SYNC|unix.AT_SYMLINK_NOFOLLOW, unix.STATX_BASIC_STATS, &st)
		switch {
		case errors.Is(err, unix.EINTR):
		case err == nil, errors.Is(err, unix.ENOSYS), errors.Is(err, unix.EPERM): // an old kernel or a sandbox lacks statx
			return nil
		default:
			return &fs.PathError{Op: "stat", Path: path, Err: err}
		}
	}
}

// nameIsCached reports whether the kernel still resolves path. O_PATH does not ask the server
// to open the file, and closing such a descriptor drops no locks.
func nameIsCached(path string) bool {
	fd, err := unix.Open(path, unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	return err == nil && unix.Close(fd) == nil
}
