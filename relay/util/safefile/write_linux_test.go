package safefile_test

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// Like some network file systems, procfs does not support fsync.
func TestSyncWithoutSupport(t *testing.T) {
	if err := safefile.Sync("/proc"); err != nil {
		t.Errorf("a directory: got %v; want no error", err)
	}
	if err := safefile.Sync("/proc/version"); err == nil {
		t.Error("a file: got no error; want one")
	}
}

func TestSyncParents(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "a", "b")
	if err := safefile.SyncParents(dir); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a missing folder: got %v; want fs.ErrNotExist", err)
	}
	if err := errors.Join(os.MkdirAll(dir, 0o700), os.Chmod(filepath.Dir(dir), 0o300)); err != nil {
		t.Fatal(err)
	}
	defer os.Chmod(filepath.Dir(dir), 0o700)
	for _, dir := range []string{dir, ".", "/", "/proc/self"} {
		if err := safefile.SyncParents(dir); err != nil {
			t.Errorf("%s: got %v; want no error", dir, err)
		}
	}
}
