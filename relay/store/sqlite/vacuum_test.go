package sqlite

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func sizeOf(t *testing.T, s *Store) store.Size {
	t.Helper()
	z, err := s.Size(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return z
}

// fillWithMail pushes to "a" until the store refuses, and returns the last seq.
func fillWithMail(t *testing.T, s *Store) (head int64) {
	t.Helper()
	for ; ; head++ {
		err := s.Update(t.Context(), bigMail("a", fmt.Sprint("fill-", head), 100_000))
		if errors.Is(err, store.ErrFull) {
			return head
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

// pinWAL holds a snapshot open, as a backup does, until the returned function is called.
func pinWAL(t *testing.T, s *Store) (release func()) {
	t.Helper()
	c, err := dbfile.Open(s.path, "ro", dbfile.ReaderPragmas())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.Exec("BEGIN"); err != nil {
		t.Fatal(err)
	}
	if _, err := (tables.Reader{Conn: c}).Info(); err != nil {
		t.Fatal(err)
	}
	return func() {
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	}
}

//test:slow
func TestFullDiskRecoversAfterAcks(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name                                string
		restart, imported, pinned, noVacuum bool
		filler                              bool // another program takes the remaining space
	}{
		{name: "running"},
		{name: "after a restart", restart: true},
		{name: "imported store", imported: true},
		{name: "store without auto_vacuum", noVacuum: true},
		{name: "large WAL", pinned: true},
		{name: "large WAL and no space to checkpoint it", pinned: true, filler: true},
		{name: "large WAL, no space and a restart", pinned: true, filler: true, restart: true},
		{name: "no byte left", filler: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			disk := testkit.SmallVolume(t, 16)
			o := testOptions(filepath.Join(disk, "store"))
			o.Free = nil
			if c.imported {
				if err := MakeFolder(o.Dir); err != nil {
					t.Fatal(err)
				}
				if _, err := importInto(t, importOptions(t, newTSStore(t), o.Dir)); err != nil {
					t.Fatal(err)
				}
				o.Key = fixtureKey(t)
			}
			if c.noVacuum {
				checkedClose(t, mustOpen(t, o))
				execFile(t, o.Dir, "PRAGMA auto_vacuum = none", "VACUUM")
			}
			synctest.Test(t, func(t *testing.T) {
				s := mustOpen(t, o)
				release := func() {}
				if c.pinned {
					release = pinWAL(t, s)
				}
				head := fillWithMail(t, s)
				if c.filler {
					if err := fill(filepath.Join(disk, "filler")); err != nil {
						t.Fatal(err)
					}
				}
				applyChanges(t, s, acking("a", head))
				release()
				if c.restart {
					checkedClose(t, s)
					s = mustOpen(t, o)
				}
				time.Sleep(3 * time.Second) // advances synctest's clock without waiting
				z := sizeOf(t, s)
				if z.Low || !c.noVacuum && (z.Reusable != 0 || z.Data+z.Log > 2<<20) {
					t.Errorf("got %+v; want a small store that is not low", z)
				}
				if c.noVacuum && z.Reusable < z.Data*9/10 {
					t.Errorf("got %+v; want nearly all of it reusable", z)
				}
				applyChanges(t, s, bigMail("a", "after", 100_000))
			})
		})
	}
}

// execFile runs statements on a closed store.
func execFile(t *testing.T, dir string, statements ...string) {
	t.Helper()
	c, err := dbfile.Open(filepath.Join(dir, FileName), "rw", nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, q := range statements {
		if _, err := c.Exec(q); err != nil {
			t.Fatalf("%s: %v", q, err)
		}
	}
	if err := c.Close(); err != nil {
		t.Fatal(err)
	}
}

func TestCopyHasNoFreePages(t *testing.T) {
	t.Parallel()
	o := testOptions(t.TempDir())
	o.Free = func(string) (int64, int64, error) { return 1 << 40, 1 << 20, nil }
	s := mustOpen(t, o)
	for i := range 9 {
		applyChanges(t, s, bigMail("a", fmt.Sprint(i), 900_000))
	}
	applyChanges(t, s, acking("a", 8), func(tx store.Tx) error { // left out of the copy
		return tx.AddAlert(store.Alert{At: faultTime, Kind: "kind", Text: string(make([]byte, 500_000))})
	})
	if z := sizeOf(t, s); z.Reusable < 6<<20 {
		t.Fatalf("got %+v; want the acked mail counted as reusable", z)
	}
	path := filepath.Join(testkit.SmallVolume(t, 3), "copy.db") // too small for the free pages
	if err := s.Copy(t.Context(), path, CopyOptions{}); err != nil {
		t.Fatal(err)
	}
	f := openFile(t, path)
	if n, err := dbfile.ReadPragma((tables.Reader{Conn: f.db.Conn}), "freelist_count"); n != 0 || err != nil {
		t.Errorf("got %d free pages, %v; want none", n, err)
	}
	if st, err := os.Stat(path); err != nil || st.Size() > 2_000_000 {
		t.Errorf("got %v, %v; want about the size of the one item", st.Size(), err)
	}
	if err := f.Check(t.Context()); err != nil {
		t.Error(err)
	}
}

// Readers that overlap keep SQLite's automatic checkpoint from ever resetting the WAL.
func TestWALStaysBoundedUnderOverlappingReaders(t *testing.T) {
	t.Parallel()
	o := testOptions(t.TempDir())
	o.Free = func(string) (int64, int64, error) { return 1 << 40, 1 << 20, nil }
	// The reader holds a snapshot through every commit and ends while the writer waits.
	var release func()
	o.fault = func(query string, done bool) error {
		if release != nil && !done && query == "PRAGMA wal_checkpoint(TRUNCATE)" {
			release()
			release = nil
		}
		return nil
	}
	s := openWithoutWriter(t, o)
	for i := range 40 {
		previous := release
		release = pinWAL(t, s)
		if previous != nil {
			previous()
		}
		if err := s.serveAll(bigMail("a", fmt.Sprint(i), 200_000))[0]; err != nil {
			t.Fatal(err)
		}
		if z := sizeOf(t, s); z.Log > 2<<20 {
			t.Errorf("commit %d: got a WAL of %d bytes; want it near its limit of 1 MiB", i, z.Log)
			break
		}
	}
	if release != nil {
		release()
	}
}
