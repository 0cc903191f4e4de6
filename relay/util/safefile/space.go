package safefile

import "syscall"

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
