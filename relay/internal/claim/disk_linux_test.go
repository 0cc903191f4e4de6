package claim

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/safefile/sharetest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestFullOrReadOnlyDisk(t *testing.T) {
	dir := t.TempDir()
	if err := syscall.Mount("tmpfs", dir, "tmpfs", 0, "size=4k,nr_inodes=8"); err != nil {
		t.Skipf("no small file system: mount: %v", err)
	}
	defer func() { testkit.NoError(t, syscall.Unmount(dir, syscall.MNT_DETACH)) }()
	f := folder{filepath.Join(dir, "a.db")}
	testkit.NoError(t, os.WriteFile(f.database, make([]byte, 4096), 0o600))
	for i := 0; os.WriteFile(filepath.Join(dir, strconv.Itoa(i)), nil, 0o600) == nil; i++ {
	}

	synctest.Test(t, func(t *testing.T) {
		c, _ := hold(t, f, process("a"))
		testkit.NoError(t, c.Check())
		for i := range 3 { // frees inodes, but no blocks
			testkit.NoError(t, os.Remove(filepath.Join(dir, strconv.Itoa(i))))
		}
		time.Sleep(time.Minute)
		if _, err := acquire(t.Context(), f, process("b")); !errors.Is(err, ErrInUse) {
			t.Errorf("got %v; want ErrInUse", err)
		}
		c.stop()

		testkit.NoError(t, syscall.Mount("", dir, "", syscall.MS_REMOUNT|syscall.MS_RDONLY, ""))
		reader, _ := hold(t, f, process("b"))
		time.Sleep(time.Minute)
		testkit.NoError(t, reader.Check())
	})
}

func TestAcquireSeesWhatAnotherMachineWrote(t *testing.T) {
	disk := t.TempDir()
	mount, _ := sharetest.Mount(t, disk)
	here, there := filepath.Join(mount, "a.db"), filepath.Join(disk, "a.db")
	for _, suffix := range []string{"", "-wal"} {
		testkit.NoError(t, os.WriteFile(there+suffix, nil, 0o600))
		_, err := os.Stat(here + suffix) // the kernel caches the result
		testkit.NoError(t, err)
	}
	testkit.NoError(t, errors.Join(os.WriteFile(there, []byte("new"), 0o600), os.Remove(there+"-wal")))

	c, err := Acquire(t.Context(), here)
	testkit.NoError(t, err)
	defer func() { testkit.NoError(t, c.Release()) }()
	if st, err := os.Stat(here); err != nil || st.Size() != 3 {
		t.Errorf("got %+v, %v; want the new size", st, err)
	}
	testkit.NoError(t, os.WriteFile(here+"-wal", nil, 0o600))
}
