package testkit

import (
	"fmt"
	"syscall"
	"testing"
)

// SmallVolume mounts a file system of mib MiB until the test ends, and returns
// its path. It skips the test if it cannot mount one, which requires Linux and root.
func SmallVolume(t testing.TB, mib int) string {
	t.Helper()
	dir := t.TempDir()
	if err := syscall.Mount("tmpfs", dir, "tmpfs", 0, fmt.Sprintf("size=%dm", mib)); err != nil {
		t.Skipf("only root can mount a small file system: %v", err)
	}
	t.Cleanup(func() {
		if err := syscall.Unmount(dir, syscall.MNT_DETACH); err != nil {
			t.Errorf("unmount: %v", err)
		}
	})
	return dir
}

// ReadOnlyVolume is like SmallVolume, but the file system is read-only.
func ReadOnlyVolume(t testing.TB) string {
	t.Helper()
	dir := SmallVolume(t, 1)
	NoError(t, syscall.Mount("", dir, "", syscall.MS_REMOUNT|syscall.MS_RDONLY, ""))
	return dir
}
