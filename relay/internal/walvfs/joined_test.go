package walvfs

import (
	"bytes"
	"database/sql"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	_ "modernc.org/sqlite"
)

// openDB opens one connection whose cache is small, so that transactions spill to the WAL.
func openDB(t *testing.T, path, options string) *sql.DB {
	t.Helper()
	if err := Register(); err != nil {
		t.Fatal(err)
	}
	db, err := sql.Open("sqlite", "file:"+path+"?_pragma=journal_mode(wal)&_pragma=cache_size(12)"+options)
	if err != nil {
		t.Fatal(err)
	}
	db.SetMaxOpenConns(1)
	t.Cleanup(func() {
		if err := db.Close(); err != nil {
			t.Error(err)
		}
	})
	run(t, db, "CREATE TABLE IF NOT EXISTS t (k INTEGER PRIMARY KEY, v BLOB)")
	return db
}

func run(t *testing.T, db *sql.DB, query string, args ...any) {
	t.Helper()
	if _, err := db.Exec(query, args...); err != nil {
		t.Fatalf("%s: %v", query, err)
	}
}

func check(t *testing.T, db *sql.DB, want map[int]byte) {
	t.Helper()
	var verdict string
	var rows int
	if err := db.QueryRow("SELECT (SELECT * FROM pragma_integrity_check), count(*) FROM t").Scan(&verdict, &rows); err != nil || verdict != "ok" || rows != len(want) {
		t.Fatalf("got %q, %d rows, %v; want ok and %d rows", verdict, rows, err, len(want))
	}
	for k, fill := range want {
		var v []byte
		if err := db.QueryRow("SELECT v FROM t WHERE k = ?", k).Scan(&v); err != nil || len(v) == 0 || bytes.Count(v, []byte{fill}) != len(v) {
			t.Fatalf("row %d: got %.8x, %v; want only %#x", k, v, err, fill)
		}
	}
}

// crashCopy opens the files as a killed process would leave them.
func crashCopy(t *testing.T, path string) *sql.DB {
	t.Helper()
	to := filepath.Join(t.TempDir(), "copy.db")
	for _, suffix := range []string{"", "-wal"} {
		b, err := os.ReadFile(path + suffix)
		if err == nil {
			err = os.WriteFile(to+suffix, b, 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return openDB(t, to, "")
}

// Two writers commit and roll back transactions of all sizes. Only one uses the VFS.
// Without syncs, nothing but the commit frame empties the buffer.
func TestEveryConnectionSeesExactlyTheCommits(t *testing.T) {
	for _, synchronous := range []string{"off", "full"} {
		t.Run(synchronous, func(t *testing.T) {
			path, pragma := filepath.Join(t.TempDir(), "a.db"), "&_pragma=synchronous("+synchronous+")"
			joined, plain := openDB(t, path, pragma+"&vfs="+Joined), openDB(t, path, pragma)
			random, want := rand.New(rand.NewPCG(1, 2)), map[int]byte{}
			for round := range 120 {
				writer, changed := []*sql.DB{joined, joined, plain}[random.IntN(3)], map[int]byte{}
				run(t, writer, "BEGIN")
				for range 1 + random.IntN(1<<random.IntN(7)) {
					k, fill := random.IntN(30), byte(random.Uint32())
					run(t, writer, "INSERT OR REPLACE INTO t VALUES (?, ?)", k, bytes.Repeat([]byte{fill}, 1+random.IntN(20_000)))
					changed[k] = fill
				}
				if random.IntN(3) == 0 {
					run(t, writer, "ROLLBACK")
					continue // the next writer finds whatever the rollback left
				}
				run(t, writer, "COMMIT")
				for k, fill := range changed {
					want[k] = fill
				}
				check(t, plain, want)
				check(t, joined, want)
				if round%10 == 0 {
					check(t, crashCopy(t, path), want)
					run(t, joined, "PRAGMA wal_checkpoint(TRUNCATE)")
				}
			}
		})
	}
}

func TestRolledBackFramesDoNotOverwriteAnotherWriter(t *testing.T) {
	path := filepath.Join(t.TempDir(), "a.db")
	joined, plain := openDB(t, path, "&vfs="+Joined), openDB(t, path, "")
	run(t, joined, "PRAGMA wal_checkpoint(TRUNCATE)")
	run(t, joined, "BEGIN; INSERT INTO t VALUES (1, zeroblob(90000)); ROLLBACK")
	run(t, plain, "INSERT INTO t VALUES (2, ?)", bytes.Repeat([]byte{7}, 90_000))
	check(t, joined, map[int]byte{2: 7})
	check(t, crashCopy(t, path), map[int]byte{2: 7})
}

func TestWritesAreJoined(t *testing.T) {
	path := filepath.Join(t.TempDir(), "a.db")
	db := openDB(t, path, "&vfs="+Joined)
	run(t, db, "PRAGMA wal_checkpoint(TRUNCATE)")
	walSize := func() int64 {
		st, err := os.Stat(path + "-wal")
		if err != nil {
			t.Fatal(err)
		}
		return st.Size()
	}
	const size = 100_000 // more than the cache, less than the buffer
	run(t, db, fmt.Sprintf("BEGIN; INSERT INTO t VALUES (1, zeroblob(%d))", size))
	if got := walSize(); got > 32 {
		t.Errorf("before the commit the WAL has %d bytes; want only its header", got)
	}
	run(t, db, "COMMIT")
	if got := walSize(); got < size {
		t.Errorf("after the commit the WAL has %d bytes; want at least %d", got, size)
	}
}
