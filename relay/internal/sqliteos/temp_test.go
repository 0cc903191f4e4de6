package sqliteos

import (
	"database/sql"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"modernc.org/sqlite"
	sqlite3 "modernc.org/sqlite/lib"

	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

const rows = "WITH RECURSIVE n(i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM n WHERE i < 19999) "

// spilling are statements that need temporary files, and return 20000.
var spilling = map[string]string{
	"sort": rows + `SELECT sum(CAST(v AS integer) = place - 1) FROM
		(SELECT v, row_number() OVER (ORDER BY v) place FROM (SELECT printf('%0200d', i * 7919 % 20000) v FROM n))`,
	"vacuum": "CREATE TABLE t AS " + rows + "SELECT printf('%0200d', i) v FROM n; VACUUM; SELECT sum(CAST(v AS integer) = rowid - 1) FROM t",
}

// query runs q with dirs as the only folders for temporary files.
func query(t *testing.T, q string, dirs ...string) (n int, err error) {
	name, err := registerVFS("", dirs)
	if err != nil {
		t.Fatal(err)
	}
	db, err := sql.Open("sqlite", "file:"+t.TempDir()+"/a.db?_pragma=cache_size(16)&_pragma=temp_store(file)&_pragma=synchronous(off)&vfs="+name)
	if err != nil {
		t.Fatal(err)
	}
	err = db.QueryRow(q).Scan(&n)
	return n, errors.Join(err, db.Close())
}

// disks simulates a 1 GiB disk for each folder, with the given spare bytes. It fails the
// test if temporary files take more, and returns the folders that were used.
func disks(t *testing.T, spare map[string]int64) (used map[string]bool) {
	used = map[string]bool{}
	t.Cleanup(func() { diskSpace = safefile.Space })
	diskSpace = func(dir string) (free, size int64, err error) {
		free = spare[dir]
		for _, v := range objects.Range {
			if f, ok := v.(*tempFile); ok && f.dir == dir {
				free, used[dir] = free-f.size, true
			}
		}
		if entries, _ := os.ReadDir(dir); free < -spaceCheckBytes || len(entries) > 0 {
			t.Errorf("got %d bytes to spare and the files %v; want the reserve intact and no names", free, entries)
		}
		return free + 32<<20, 1 << 30, nil
	}
	return used
}

func TestTemporaryFilesMoveOnWhenSpaceIsShort(t *testing.T) {
	for name, q := range spilling {
		for _, spare := range []int64{0, 300 << 10, 1 << 20, 3 << 20, 100 << 20} {
			first, second := t.TempDir(), t.TempDir()
			used := disks(t, map[string]int64{first: spare, second: 100 << 20})
			if n, err := query(t, q, filepath.Join(first, "missing"), first, second); err != nil || n != 20000 {
				t.Errorf("%s with %d bytes: got %d, %v; want 20000", name, spare, n, err)
			}
			if used[first] != (spare > 0) || used[second] != (spare < 100<<20) {
				t.Errorf("%s with %d bytes: got the first folder used %v, the second %v", name, spare, used[first], used[second])
			}
		}
	}
	for _, v := range objects.Range {
		if _, ok := v.(*tempFile); ok {
			t.Error("a temporary file is still open")
		}
	}
}

func TestNoFolderForTemporaryFiles(t *testing.T) {
	small := t.TempDir()
	disks(t, map[string]int64{small: 1 << 20})
	for name, q := range spilling {
		for dir, want := range map[string]int{small: sqlite3.SQLITE_FULL, small + "/missing": sqlite3.SQLITE_IOERR_GETTEMPPATH} {
			_, err := query(t, q, dir)
			if e, ok := errors.AsType[*sqlite.Error](err); !ok || e.Code() != want {
				t.Errorf("%s in %s: got %v; want code %d", name, dir, err, want)
			}
		}
	}
}

func TestOrderOfFolders(t *testing.T) {
	preferred, own := filepath.Join(t.TempDir(), "a b&c"), t.TempDir()
	if err := os.Mkdir(preferred, fs.ModePerm); err != nil {
		t.Fatal(err)
	}
	var asked []string
	t.Cleanup(func() { diskSpace = safefile.Space })
	diskSpace = func(dir string) (int64, int64, error) { asked = append(asked, dir); return 0, 1 << 30, nil }
	uri, err := Configure("file:" + own + "/a.db?_pragma=cache_size(16)&scratch=" + filepath.Dir(preferred) + "/a+b%26c")
	if err != nil {
		t.Fatal(err)
	}
	db, err := sql.Open("sqlite", uri)
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	if _, err := db.Exec(spilling["sort"]); err == nil || len(asked) < 3 || !slices.Equal(asked[:2], []string{preferred, own}) {
		t.Errorf("got %v after trying %q; want a full disk after %s, %s and the system's folders", err, asked, preferred, own)
	}
}
