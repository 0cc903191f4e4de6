package safefile

import (
	"os"
	"slices"
)

// TempDirs lists the system's folders for temporary files, best first. Any of them may
// be missing or read-only, so use them only if the store's volume cannot be used.
func TempDirs() []string {
	dirs := []string{os.Getenv("SQLITE_TMPDIR"), os.Getenv("TMPDIR"), "/var/tmp", "/tmp", ".", "/dev/shm"}
	return slices.DeleteFunc(dirs, func(dir string) bool { return dir == "" })
}
