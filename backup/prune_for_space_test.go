package backup

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
	"github.com/agentmbx/agentmbx/backup/internal/space"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const mib = 1 << 20

// volume plants n backups of size bytes, as sparse files, in a folder that shares a device
// with other data. The device has free bytes left when the folder is empty.
func volume(t *testing.T, n, size, free int64, edits ...func(*Manifest)) *Folder {
	t.Helper()
	f := fakeFolder(t, 7)
	sum := wire.HashHex(make([]byte, size))
	for i := range n {
		path := f.addFake(t, i+1, func(r *Manifest) {
			r.Bytes, r.SHA256 = size, sum
			for _, edit := range edits {
				edit(r)
			}
		})
		backuptest.WriteFile(t, path, nil)
		if err := os.Truncate(path, size); err != nil {
			t.Fatal(err)
		}
	}
	f.Free = func(string) (int64, error) {
		left, err := filepath.Glob(filepath.Join(f.Dir, "*.db"))
		return free - int64(len(left))*size, err
	}
	return f
}

func listed(t *testing.T, f *Folder) (list []Entry, numbers []int64) {
	t.Helper()
	list, err := f.List(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range list {
		numbers = append(numbers, e.Receipt.N)
	}
	return list, numbers
}

// With backups of 4 MiB, a drill needs 40 MiB and prune aims for 72 MiB.
func TestPruneLeavesSpaceToRestore(t *testing.T) {
	for _, c := range []struct {
		name    string
		n, free int64
		want    []int64
		short   Shortfall
	}{
		{"all fit", 7, 100 * mib, []int64{7, 6, 5, 4, 3, 2, 1}, Shortfall{}},
		{"still filling up", 2, 90 * mib, []int64{2, 1}, Shortfall{}},
		{"three fit", 5, 84 * mib, []int64{5, 4, 3}, Shortfall{Fit: 3, Keep: 7}},
		{"only the newest fits", 3, 50 * mib, []int64{3}, Shortfall{Fit: 1, Keep: 7}},
		{"removing would not help", 3, 40 * mib, []int64{3, 2, 1}, Shortfall{Fit: 1, Keep: 7, Missing: 4 * mib}},
	} {
		t.Run(c.name, func(t *testing.T) {
			f := volume(t, c.n, 4*mib, c.free)
			if _, err := f.Prune(t.Context()); err != nil {
				t.Fatal(err)
			}
			if list, got := listed(t, f); !slices.Equal(got, c.want) || f.Shortfall(list) != c.short {
				t.Errorf("got %v, %+v; want %v, %+v", got, f.Shortfall(list), c.want, c.short)
			}
		})
	}
}

// Mail is refused below 32 MiB, and backups give way below 64 MiB.
func TestOldBackupsGiveWayToMail(t *testing.T) {
	for _, c := range []struct {
		name           string
		free, reusable int64
		damaged        int // index in the list, or -1
		want           []int64
	}{
		{"enough space", 80 * mib, 0, -1, []int64{4, 3, 2, 1}},
		{"free pages count", 72 * mib, 8 * mib, -1, []int64{4, 3, 2, 1}},
		{"the oldest go", 72 * mib, 0, -1, []int64{4, 3}},
		{"never the newest", 40 * mib, 0, -1, []int64{4}},
		{"the newest good one stays", 40 * mib, 0, 0, []int64{3}},
		{"removing would not help", 20 * mib, 0, -1, []int64{4, 3, 2, 1}},
	} {
		t.Run(c.name, func(t *testing.T) {
			f := volume(t, 4, 4*mib, c.free)
			list, _ := listed(t, f)
			if c.damaged >= 0 {
				backuptest.WriteFile(t, list[c.damaged].Path, bytes.Repeat([]byte{1}, 4*mib))
			}
			if _, err := f.FreeForMail(t.Context(), c.reusable); err != nil {
				t.Fatal(err)
			}
			if _, got := listed(t, f); !slices.Equal(got, c.want) {
				t.Errorf("got %v; want %v", got, c.want)
			}
		})
	}
}

func TestDrillSpaceSuitsSmallVolumes(t *testing.T) {
	if got := DrillSpace(mib, 64*mib); got > 12*mib {
		t.Errorf("got %d bytes for a backup of 1 MiB on 64 MiB; want at most 12 MiB", got)
	}
}

// If the newest backup is damaged, the newest intact one must not be removed to free space.
func TestEvictionKeepsNewestIntactBackup(t *testing.T) {
	s := backuptest.FilledStore(t, t.TempDir())
	f := folderOf(t, s)
	for range 2 {
		takeBackup(t, f, s)
	}
	last := takeBackup(t, f, s)
	backuptest.WriteFile(t, last.File, make([]byte, last.Bytes))
	z, err := s.Size(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	need := z.Data + z.Log - z.Reusable + space.Reserved(0)
	f.Free = func(string) (int64, error) { return need - 2*last.Bytes, nil } // two must go
	r := takeBackup(t, f, s)
	list, err := f.List(t.Context())
	if err != nil || len(list) != 2 || r.N != 4 || list[1].Receipt.N != 2 {
		t.Errorf("got %+v, %v; want the newest good one, number 2, kept", list, err)
	}
}

func TestOldBackupsGiveWayToSorting(t *testing.T) {
	s := padded(t, 30_000)
	f := folderOf(t, s)
	first := takeBackup(t, f, s)
	takeBackup(t, f, s)
	if first.SortBytes < 30_000*140 {
		t.Fatalf("got %d bytes to sort; want at least the rows' size", first.SortBytes)
	}
	// The disk holds a third backup, but not its sort too.
	used, err := backuptest.FolderBytes(f.Dir)
	if err != nil {
		t.Fatal(err)
	}
	f.Free = func(string) (int64, error) {
		now, err := backuptest.FolderBytes(f.Dir)
		return used + first.Bytes + space.Reserved(0) + first.SortBytes/2 - now, err
	}
	if third := takeBackup(t, f, s); !slices.Equal(third.Removed, []string{first.File}) {
		t.Errorf("got %v removed; want the oldest backup", third.Removed)
	}
}
