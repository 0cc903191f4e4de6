package hostdir

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

// Root may run a command in another user's home, and that user can replace the file at any time.
func TestLockDoesNotFollowALinkThatReplacedItsFile(t *testing.T) {
	home, target := t.TempDir(), filepath.Join(t.TempDir(), "target")
	lock, err := NewLock(home, LockFile)
	if err := errors.Join(err, os.Remove(lock.Path()), os.Symlink(target, lock.Path())); err != nil {
		t.Fatal(err)
	}
	defer lock.Close()
	if held, err := lock.TryLock(); held || err == nil {
		t.Errorf("got %t, %v; want an error", held, err)
	}
	if _, err := os.Stat(target); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the link's target: got %v; want it not to exist", err)
	}
}
