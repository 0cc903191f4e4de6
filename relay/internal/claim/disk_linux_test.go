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

	"github.com/agentmbx/agentmbx/relay/safefile/sharetest"
)

func TestFullOrReadOnlyDisk(t *testing.T) {
	dir := t.TempDir()
	if err := syscall.Mount("tmpfs", dir, "tmpfs", 0, "size=4k,nr_inodes=8"); err != nil {
		t.Skipf("no small file system: mount: %v", err)
	}
	defer func() { must(t, syscall.Unmount(dir, syscall.MNT_DETACH)) }()
	f := folder{filepath.Join(dir, "a.db")}
	must(t, os.WriteFile(f.database, make([]byte, 4096), 0o600))
	for i := 0; os.WriteFile(filepath.Join(dir, strconv.Itoa(i)), nil, 0o600) == nil; i++ {
	}

	synctest.Test(t, func(t *testing.T) {
		c, _ := hold(t, f, process("a"))
		must(t, c.Check())
		for i := range 3 { // frees inodes, but no blocks
			must(t, os.Remove(filepath.Join(dir, strconv.Itoa(i))))
		}
		time.Sleep(time.Minute)
		if _, err := acquire(t.Context(), f, process("b")); !errors.Is(err, ErrInUse) {
			t.Errorf("got %v; want ErrInUse", err)
		}
		c.stop()

		must(t, syscall.Mount("", dir, "", syscall.MS_REMOUNT|syscall.MS_RDONLY, ""))
		reader, _ := hold(t, f, process("b"))
		time.Sleep(time.Minute)
		must(t, reader.Check())
	})
}

func TestAcquireSeesWhatAnotherMachineWrote(t *testing.T) {
	disk := t.TempDir()
	mount, _ := sharetest.Mount(t, disk)
	here, there := filepath.Join(mount, "a.db"), filepath.Join(disk, "a.db")
	for _, suffix := range []string{"", "-wal"} {
		must(t, os.WriteFile(there+suffix, nil, 0o600))
		_, err := os.Stat(here + suffix) // the kernel caches the result
		must(t, err)
	}
	must(t, errors.Join(os.WriteFile(there, []byte("new"), 0o600), os.Remove(there+"-wal")))

	c, err := Acquire(t.Context(), here)
	must(t, err)
	defer func() { must(t, c.Release()) }()
	if st, err := os.Stat(here); err != nil || st.Size() != 3 {
		t.Errorf("got %+v, %v; want the new size", st, err)
	}
	must(t, os.WriteFile(here+"-wal", nil, 0o600))
}
