//go:build !linux

package testkit

import "testing"

// SmallVolume skips the test. On Linux, it mounts a file system of mib MiB.
func SmallVolume(t testing.TB, mib int) string {
	t.Helper()
	RequireLinux(t, "it mounts a tmpfs")
	return ""
}

// ReadOnlyVolume skips the test. On Linux, it mounts a read-only file system.
func ReadOnlyVolume(t testing.TB) string {
	t.Helper()
	return SmallVolume(t, 1)
}
