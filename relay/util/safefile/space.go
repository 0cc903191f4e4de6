package safefile

import (
	"os"
	"slices"
	"syscall"
)

// Space returns the available and total bytes of the file system that holds path.
func Space(path string) (free, size int64, err error) {
	var st syscall.Statfs_t
	err = syscall.Statfs(path, &st)
	return int64(st.Bavail) * int64(st.Bsize), int64(st.Blocks) * int64(st.Bsize), err
}

// Free returns the available bytes of the file system that holds path.
func Free(path string) (int64, error) {
	free, _, err := Space(path)
	return free, err
}

// TempDirs lists the system's folders for temporary files, best first. Any of them may
// be missing or read-only, so use them only if the store's volume cannot be used.
func TempDirs() []string {
	dirs := []string{os.Getenv("SQLITE_TMPDIR"), os.Getenv("TMPDIR"), "/var/tmp", "/tmp", ".", "/dev/shm"}
	return slices.DeleteFunc(dirs, func(dir string) bool { return dir == "" })
}
