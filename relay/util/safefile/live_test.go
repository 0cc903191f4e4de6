package safefile

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

// The database is opened through a link, and its side files appear later.
func TestLiveFilesAreRefusedUntilTheLastUnmark(t *testing.T) {
	path, link := filepath.Join(t.TempDir(), "a.db"), filepath.Join(t.TempDir(), "link")
	if err := errors.Join(Write(path, nil, false), os.Symlink(path, link)); err != nil {
		t.Fatal(err)
	}
	first, errFirst := MarkLive(path)
	last, errLast := MarkLive(link, path+".lock")
	if err := errors.Join(errFirst, errLast, Write(path+"-wal", nil, false), Write(path+"-shm", nil, false), Write(path+".lock", nil, false)); err != nil {
		t.Fatal(err)
	}
	wantError := func(want error) {
		t.Helper()
		for _, name := range []string{path, link, path + "-wal", path + "-shm", path + ".lock"} {
			if _, err := Read(name, 1); !errors.Is(err, want) {
				t.Errorf("read %s: got %v; want %v", name, err, want)
			}
		}
	}
	first.Unmark()
	wantError(errLive)
	last.Unmark()
	wantError(nil)
}
