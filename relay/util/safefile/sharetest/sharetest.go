// Package sharetest mounts a folder as a network share for tests.
package sharetest

import (
	"bytes"
	"os"
	"os/exec"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

const detach = 2 // MNT_DETACH, which only Linux defines

// Mount mounts disk with bindfs, and returns the mount point and the file server. It skips
// the test if it cannot, unless MBX_TEST_FUSE is "required".
func Mount(t *testing.T, disk string, options ...string) (string, *os.Process) {
	t.Helper()
	_, err := exec.LookPath("bindfs")
	if _, noFUSE := os.Stat("/dev/fuse"); err != nil || noFUSE != nil || os.Geteuid() != 0 {
		if os.Getenv("MBX_TEST_FUSE") == "required" {
			t.Fatal("needs root, /dev/fuse and bindfs")
		}
		t.Skip("needs root, /dev/fuse and bindfs")
	}
	dir := t.TempDir()
	var stderr bytes.Buffer
	server := exec.Command("bindfs", append(options, "-f", disk, dir)...)
	server.Stderr = &stderr
	if err := server.Start(); err != nil {
		t.Fatal(err)
	}
	var exitErr error
	exited := make(chan struct{})
	go func() {
		exitErr = server.Wait()
		close(exited)
	}()
	t.Cleanup(func() {
		_ = unix.Unmount(dir, detach)
		_ = server.Process.Kill()
		<-exited
	})
	for deadline := time.After(time.Minute); safefile.ShareType(dir) != "FUSE"; {
		select {
		case <-exited:
			t.Fatalf("bindfs: %v: %s", exitErr, &stderr)
		case <-deadline:
			t.Fatal("the share was not mounted")
		case <-time.After(5 * time.Millisecond):
		}
	}
	return dir, server.Process
}
