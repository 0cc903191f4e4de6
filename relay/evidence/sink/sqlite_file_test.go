package sink_test

import (
	"bytes"
	"database/sql"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/evidence/file"
	"github.com/agentmbx/agentmbx/relay/evidence/sink"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// execute runs statements on a separate connection to the database.
func execute(t testing.TB, path string, statements ...string) {
	t.Helper()
	db, err := sql.Open("sqlite", path)
	testkit.NoError(t, err)
	for _, st := range statements {
		if _, err := db.Exec(st); err != nil {
			t.Fatalf("%s: %v", st, err)
		}
	}
	testkit.NoError(t, db.Close())
}

const lockChild = "MBX_LOCK_CHILD" // the path of a database

// printLockState is the child process. It prints whether another process holds SQLite's shared
// lock, which starts at byte 0x40000002.
func printLockState(path string) error {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	lock := syscall.Flock_t{Type: syscall.F_WRLCK, Start: 0x40000002, Len: 510}
	if err := syscall.FcntlFlock(f.Fd(), syscall.F_GETLK, &lock); err != nil {
		return err
	}
	_, err = fmt.Println(lock.Type != syscall.F_UNLCK)
	return err
}

// Opening the sink must not release the locks of other connections in the same process.
// Without them, another process could remove the WAL and lose their writes.
func TestSQLiteKeepsOtherLocks(t *testing.T) {
	for name, open := range map[string]func(t *testing.T, path string){
		"an outbox": func(t *testing.T, path string) {
			box, err := file.Open(t.Context(), path)
			testkit.NoError(t, err)
			t.Cleanup(func() { box.Close() })
			testkit.NoError(t, box.Touch(t.Context(), org, "s", 1))
		},
		"a sink": func(t *testing.T, path string) { write(t, openSQLite(t, path), event(t, 1, "s")) },
		"a reader": func(t *testing.T, path string) {
			openSQLite(t, path).Close()
			r, err := sink.ReadSQLite(t.Context(), path)
			testkit.NoError(t, err)
			t.Cleanup(func() { r.Close() })
		},
	} {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "evidence.db")
			open(t, path)
			openSQLite(t, path).Close()
			if _, err := safefile.Read(path, 1<<30); err == nil {
				t.Error("the live database was read as a file")
			}
			if _, err := sink.OpenJSONL(path, 1<<20); err == nil {
				t.Error("the live database was opened as a JSONL sink")
			}
			if out, err := testkit.Command(lockChild + "=" + path).Output(); err != nil || string(out) != "true\n" {
				t.Errorf("another process finds a lock: got %q, %v; want true", out, err)
			}
		})
	}
}

// An unsuitable file is rejected with advice and left unchanged.
func TestSQLiteForeign(t *testing.T) {
	tests := []struct {
		name string
		make func(t *testing.T, path string)
		want string // "" if the file is accepted
	}{
		{"text", func(t *testing.T, path string) {
			testkit.NoError(t, os.WriteFile(path, []byte("this is no database, however long it may be"), 0o600))
		}, "%s is not an SQLite database: choose another path"},
		{"another program's tables", func(t *testing.T, path string) { execute(t, path, "CREATE TABLE notes (text)") },
			"%s is another program's database: choose another path"},
		{"another program's version", func(t *testing.T, path string) { execute(t, path, "PRAGMA user_version = 3") },
			"%s is another program's database: choose another path"},
		{"a relay's store", func(t *testing.T, path string) { execute(t, path, "PRAGMA application_id = 0x4d425852") },
			"%s is another program's database: choose another path"},
		{"one that others can read", func(t *testing.T, path string) { testkit.NoError(t, os.Chmod(path, 0o644)) }, "%[1]s can be read by others (mode 0644): run chmod 600 %[1]s"},
		{"a folder", func(t *testing.T, path string) {
			testkit.NoError(t, os.Remove(path))
			testkit.NoError(t, os.Mkdir(path, 0o700))
		}, "%s is not a regular file"},
		{"an empty file", func(*testing.T, string) {}, ""},
		{"a sink", func(t *testing.T, path string) { openSQLite(t, path).Close() }, ""},
		{"an outbox", func(t *testing.T, path string) {
			box, err := file.Open(t.Context(), path)
			testkit.NoError(t, err)
			testkit.NoError(t, box.Close())
		}, ""},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "some.db")
			testkit.NoError(t, os.WriteFile(path, nil, 0o600))
			tt.make(t, path)
			before, _ := os.ReadFile(path) // nil for a folder
			s, err := sink.OpenSQLite(t.Context(), path)
			if tt.want == "" {
				testkit.NoError(t, err)
				testkit.NoError(t, s.Close())
				return
			}
			if want := fmt.Sprintf(tt.want, path); err == nil || err.Error() != want {
				t.Errorf("got %v; want %s", err, want)
			}
			if after, _ := os.ReadFile(path); !bytes.Equal(before, after) {
				t.Errorf("the file was changed")
			}
		})
	}
	path := filepath.Join(t.TempDir(), "notes.txt")
	testkit.NoError(t, os.WriteFile(path, []byte("this is no database, however long it may be"), 0o600))
	if _, err := sink.ReadSQLite(t.Context(), path); err == nil || err.Error() != path+" is not an SQLite database: choose another path" {
		t.Errorf("got %v from a read; want that it is no database", err)
	}
}

// The next call reopens a file that was removed, moved or replaced, so that acknowledged
// events are always at the configured path.
func TestSQLiteMoved(t *testing.T) {
	remove := func(t *testing.T, path string) {
		for _, end := range []string{"", "-wal", "-shm"} {
			testkit.NoError(t, os.Remove(path+end))
		}
	}
	ways := map[string]func(t *testing.T, path string){
		"removed":                    func(t *testing.T, path string) { testkit.NoError(t, os.Remove(path)) },
		"removed with all beside it": remove,
		"moved away":                 func(t *testing.T, path string) { testkit.NoError(t, os.Rename(path, path+".old")) },
		"replaced": func(t *testing.T, path string) {
			other := path + ".new"
			openSQLite(t, other).Close()
			remove(t, path)
			testkit.NoError(t, os.Rename(other, path))
		},
	}
	calls := map[string]func(t *testing.T, s *sink.SQLite) error{
		"ready": func(t *testing.T, s *sink.SQLite) error { return s.Ready(t.Context()) },
		"write": func(t *testing.T, s *sink.SQLite) error {
			_, err := s.Write(t.Context(), []evidence.Event{event(t, 2, "s")})
			return err
		},
		"bury": func(t *testing.T, s *sink.SQLite) error {
			return s.Bury(t.Context(), []evidence.Event{event(t, 2, "gone")})
		},
	}
	for way, move := range ways {
		for call, do := range calls {
			t.Run(way+", then "+call, func(t *testing.T) {
				path := filepath.Join(t.TempDir(), "evidence.db")
				s := openSQLite(t, path)
				write(t, s, event(t, 1, "s"))
				move(t, path)
				testkit.NoError(t, do(t, s))
				write(t, s, event(t, 2, "s"), event(t, 3, "s"))
				r, err := sink.ReadSQLite(t.Context(), path)
				testkit.NoError(t, err)
				defer r.Close()
				if got, want := shownSQLite(t, r), "s\t1\t2\ns\t1\t3"; got != want {
					t.Errorf("got\n%s\nwant\n%s", got, want)
				}
			})
		}
	}
	t.Run("a folder that is gone for a time", func(t *testing.T) {
		dir := filepath.Join(t.TempDir(), "volume")
		testkit.NoError(t, os.Mkdir(dir, 0o700))
		s := openSQLite(t, filepath.Join(dir, "evidence.db"))
		write(t, s, event(t, 1, "s"))
		testkit.NoError(t, os.Rename(dir, dir+".away"))
		if err := s.Ready(t.Context()); err == nil {
			t.Error("got nil without the folder; want an error")
		}
		testkit.NoError(t, os.Rename(dir+".away", dir))
		write(t, s, event(t, 2, "s"))
		if got, want := shownSQLite(t, s), "s\t1\t1\ns\t1\t2"; got != want {
			t.Errorf("got\n%s\nwant\n%s", got, want)
		}
		testkit.NoError(t, s.Close())
		testkit.NoError(t, os.Remove(filepath.Join(dir, "evidence.db")))
		if _, err := s.Write(t.Context(), []evidence.Event{event(t, 3, "s")}); err == nil {
			t.Error("a sink that was closed took an event")
		}
	})
	// Recreating this file would hide the loss of the outbox.
	t.Run("the outbox's own", func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "evidence.db")
		box, err := file.Open(t.Context(), path)
		testkit.NoError(t, err)
		defer box.Close()
		s := openSQLite(t, path).Fenced(file.FenceIn)
		testkit.NoError(t, os.Rename(path, path+".old"))
		want := path + " was moved or deleted, and it also holds the outbox: put it back, or restart with an empty outbox"
		if _, _, err := s.WriteFenced(t.Context(), []evidence.Event{event(t, 1, "s")}); err == nil || err.Error() != want {
			t.Errorf("got %v; want %s", err, want)
		}
		testkit.NoError(t, os.Rename(path+".old", path))
		testkit.NoError(t, s.Ready(t.Context()))
	})
}
