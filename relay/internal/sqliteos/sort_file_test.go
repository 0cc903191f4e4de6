package sqliteos

import (
	"errors"
	"syscall"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

func TestSortFileMovesOnUntilEveryDiskIsFull(t *testing.T) {
	scratch, own := t.TempDir(), t.TempDir()
	var usable string
	t.Cleanup(func() { diskSpace = safefile.Space })
	diskSpace = func(dir string) (free, size int64, err error) {
		if dir == usable {
			free = 1 << 30
		}
		return free, 1 << 30, nil
	}
	f := NewSortFile(own+"/a.db", scratch)
	defer f.Close()
	run := append([]byte("run"), make([]byte, 2*spaceCheckBytes)...)
	for _, usable = range []string{scratch, own} {
		if _, err := f.Write(run); err != nil || f.temp.dir != usable {
			t.Fatalf("got %v in %s; want a file in %s", err, f.temp.dir, usable)
		}
	}
	for _, offset := range []int{0, len(run)} {
		got := make([]byte, 3)
		if _, err := f.ReadAt(got, int64(offset)); err != nil || string(got) != "run" {
			t.Errorf("at %d: got %q, %v; want the start of a run", offset, got, err)
		}
	}
	usable = ""
	if _, err := f.Write(run); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("got %v; want ENOSPC", err)
	}
}

func TestSortFileWithoutAFolder(t *testing.T) {
	f := SortFile{tempFile{dirs: []string{t.TempDir() + "/missing"}}}
	if _, err := f.Write([]byte("run")); !errors.Is(err, ErrNoTempDir) {
		t.Errorf("got %v; want ErrNoTempDir", err)
	}
	if err := f.Close(); err != nil {
		t.Error(err)
	}
}
