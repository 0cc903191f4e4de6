package host

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdir"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// closedHome creates a home that no process has open.
func closedHome(t *testing.T) Options {
	t.Helper()
	o := Options{Home: filepath.Join(t.TempDir(), "alpha"), Now: func() time.Time { return t0 }}
	writeHome(t, o.Home, "alpha")
	return o
}

// brokenHomes lists ways to break a home. For each, Doctor must report the problem and its fix.
var brokenHomes = []struct {
	name  string
	opens bool // Open succeeds despite the problem
	spoil func(t *testing.T, e *checker)
}{
	{"no-home", false, func(t *testing.T, e *checker) { testkit.NoError(t, os.RemoveAll(e.opts.Home)) }},
	{"no-host", false, func(t *testing.T, e *checker) {
		testkit.NoError(t, os.RemoveAll(e.opts.Home))
		testkit.NoError(t, os.Mkdir(e.opts.Home, 0o700))
	}},
	{"home-is-a-file", false, func(t *testing.T, e *checker) {
		testkit.NoError(t, os.RemoveAll(e.opts.Home))
		testkit.NoError(t, os.WriteFile(e.opts.Home, nil, 0o600))
	}},
	{"home-open-to-others", false, func(t *testing.T, e *checker) { testkit.NoError(t, os.Chmod(e.opts.Home, 0o750)) }},
	{"home-not-writable", true, func(t *testing.T, e *checker) {
		e.writable = func(path string) error {
			if path == e.opts.Home {
				return unix.EACCES
			}
			return nil
		}
	}},
	{"read-only-file-system", true, func(t *testing.T, e *checker) { e.writable = func(string) error { return unix.EROFS } }},
	{"config-missing", false, func(t *testing.T, e *checker) { removeFile(t, e, hostdir.ConfigFile) }},
	{"config-damaged", false, func(t *testing.T, e *checker) { overwriteFile(t, e, hostdir.ConfigFile, `{"v":1,`) }},
	{"config-readable-by-others", false, func(t *testing.T, e *checker) {
		testkit.NoError(t, os.Chmod(filepath.Join(e.opts.Home, hostdir.ConfigFile), 0o644))
	}},
	{"keys-missing", false, func(t *testing.T, e *checker) { removeFile(t, e, hostdir.KeysFile) }},
	{"keys-damaged", false, func(t *testing.T, e *checker) { overwriteFile(t, e, hostdir.KeysFile, `{"v":1}`) }},
	{"keys-readable-by-others", false, func(t *testing.T, e *checker) {
		testkit.NoError(t, os.Chmod(filepath.Join(e.opts.Home, hostdir.KeysFile), 0o644))
	}},
	{"keys-symlink", false, func(t *testing.T, e *checker) {
		path := filepath.Join(e.opts.Home, hostdir.KeysFile)
		testkit.NoError(t, os.Rename(path, filepath.Join(e.opts.Home, "elsewhere")))
		testkit.NoError(t, os.Symlink("elsewhere", path))
	}},
	{"db-missing", false, func(t *testing.T, e *checker) { removeFile(t, e, hostdb.FileName) }},
	{"db-empty", false, func(t *testing.T, e *checker) { overwriteFile(t, e, hostdb.FileName, "") }},
	{"db-foreign", false, func(t *testing.T, e *checker) { setPragma(t, e, "application_id = 7") }},
	{"db-no-database", false, func(t *testing.T, e *checker) {
		overwriteFile(t, e, hostdb.FileName, strings.Repeat("no database ", 1000))
	}},
	{"db-newer", false, func(t *testing.T, e *checker) { setPragma(t, e, "user_version = 99") }},
	{"db-damaged", true, func(t *testing.T, e *checker) {
		f := testkit.Must(os.OpenFile(filepath.Join(e.opts.Home, hostdb.FileName), os.O_WRONLY, 0))
		testkit.Must(f.WriteAt([]byte(strings.Repeat("\xff", 4096)), 4*4096))
		testkit.NoError(t, f.Close())
	}},
	{"db-readable-by-others", false, func(t *testing.T, e *checker) {
		testkit.NoError(t, os.Chmod(filepath.Join(e.opts.Home, hostdb.FileName), 0o604))
	}},
	{"db-not-writable", true, func(t *testing.T, e *checker) {
		e.writable = func(path string) error {
			if filepath.Base(path) == hostdb.FileName {
				return unix.EACCES
			}
			return nil
		}
	}},
	{"lock-symlink", true, func(t *testing.T, e *checker) {
		testkit.NoError(t, os.Symlink(hostdir.KeysFile, filepath.Join(e.opts.Home, hostdir.LockFile)))
	}},
	{"disk-full", true, func(t *testing.T, e *checker) { e.free = func(string) (int64, error) { return 1<<20 - 1, nil } }},
}

func removeFile(t *testing.T, e *checker, file string) {
	t.Helper()
	testkit.NoError(t, os.Remove(filepath.Join(e.opts.Home, file)))
}

func overwriteFile(t *testing.T, e *checker, file, content string) {
	t.Helper()
	testkit.NoError(t, os.WriteFile(filepath.Join(e.opts.Home, file), []byte(content), 0o600))
}

func setPragma(t *testing.T, e *checker, set string) {
	t.Helper()
	d := testkit.Must(hostdb.Open(context.Background(), e.opts.Home, false, e.opts.Now))
	testkit.Must(d.File.ExecContext(context.Background(), "PRAGMA "+set))
	testkit.NoError(t, d.Close())
}

func TestDoctorOnAHomeThatCannotBeUsed(t *testing.T) {
	for _, tt := range brokenHomes {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			e := newChecker(closedHome(t))
			fingerprint := ""
			if h, err := Open(context.Background(), e.opts); err == nil {
				fingerprint = h.Key().Fingerprint()
				testkit.NoError(t, h.Close())
			}
			tt.spoil(t, e)
			h, err := Open(context.Background(), e.opts)
			if err == nil {
				testkit.NoError(t, h.Close())
			}
			if tt.opens != (err == nil) {
				t.Errorf("open: got %v; want an error: %v", err, !tt.opens)
			}
			d := e.run(context.Background())
			testkit.Equal(t, "healthy", d.Healthy, false)
			golden(t, tt.name, d, e.opts.Home, "HOME", fingerprint, "OWN-KEY")
		})
	}
}

// Doctor reads a running host's database, including commits that are only in the WAL, and
// changes nothing.
func TestDoctorChangesNothingOfAnOpenHome(t *testing.T) {
	w := newWorld(t)
	alpha := w.host("alpha")
	leaveAtRelay(w, alpha, "hello")
	alpha.send(alpha, "to itself")
	before, commits := dumpDatabase(alpha), testkit.Must(alpha.db.DataVersion())
	names := listFiles(t, alpha.opts.Home, false)
	hasCheck(t, alpha.doctor(), LevelInfo, "relay-mail", "1 message accepted by the relay")
	testkit.Equal(t, "database", dumpDatabase(alpha), before)
	testkit.Equal(t, "commits", testkit.Must(alpha.db.DataVersion()), commits)
	testkit.Equal(t, "files", listFiles(t, alpha.opts.Home, false), names)
}

// dumpDatabase returns the entire contents of host.db as text.
func dumpDatabase(h *testHost) string {
	var b strings.Builder
	testkit.NoError(h.w.t, h.db.Read(context.Background(), func(t *hostdb.Tx) error {
		var tables []string
		err := t.Each("SELECT name FROM sqlite_schema WHERE type = 'table' ORDER BY name", nil, func(scan func(...any) error) error {
			var name string
			err := scan(&name)
			tables = append(tables, name)
			return err
		})
		if err != nil {
			return err
		}
		for _, table := range tables {
			rows, err := h.db.File.QueryContext(context.Background(), "SELECT * FROM "+table)
			if err != nil {
				return err
			}
			columns := testkit.Must(rows.Columns())
			for rows.Next() {
				row := make([]any, len(columns))
				for i := range row {
					row[i] = new(any)
				}
				if err := rows.Scan(row...); err != nil {
					return err
				}
				for i := range row {
					fmt.Fprintf(&b, "%s.%s = %v\n", table, columns[i], *row[i].(*any))
				}
			}
			if err := errors.Join(rows.Err(), rows.Close()); err != nil {
				return err
			}
		}
		return nil
	}))
	return b.String()
}

// listFiles describes the name, mode, size and time of each file in dir, and its bytes if
// contents is true.
func listFiles(t *testing.T, dir string, contents bool) string {
	t.Helper()
	var b strings.Builder
	for _, entry := range testkit.Must(os.ReadDir(dir)) {
		fi := testkit.Must(entry.Info())
		if strings.HasSuffix(entry.Name(), "-shm") { // readers take locks here; it holds no data
			continue
		}
		fmt.Fprintln(&b, entry.Name(), fi.Mode(), fi.Size(), fi.ModTime())
		if contents {
			fmt.Fprintf(&b, "%x\n", testkit.Must(os.ReadFile(filepath.Join(dir, entry.Name()))))
		}
	}
	return b.String()
}

// Doctor changes no byte of a closed home, even after a crash, when the newest commits are
// only in the WAL.
func TestDoctorChangesNoByte(t *testing.T) {
	w := newWorld(t)
	alpha := w.host("alpha")
	leaveAtRelay(w, alpha, "hello")
	copyHome := func(name string) Options {
		o := alpha.opts
		o.Home = filepath.Join(t.TempDir(), name)
		// Copy in another process, because closing a file here would drop SQLite's locks on it.
		testkit.NoError(t, exec.Command("cp", "-Rp", alpha.opts.Home, o.Home).Run())
		return o
	}
	crashed, noIndex := copyHome("crashed"), copyHome("no-index")
	testkit.NoError(t, os.Remove(filepath.Join(noIndex.Home, hostdb.FileName+"-shm")))
	closed := copyHome("closed")
	testkit.NoError(t, testkit.Must(Open(context.Background(), closed)).Close())
	if _, err := os.Stat(filepath.Join(closed.Home, hostdb.FileName+"-wal")); !errors.Is(err, os.ErrNotExist) {
		t.Fatalf("got %v; want no log beside a closed database", err)
	}
	for _, o := range []Options{closed, crashed, noIndex} {
		before := listFiles(t, o.Home, true)
		d := Doctor(context.Background(), o)
		hasCheck(t, d, LevelInfo, "relay-mail", "1 message accepted by the relay")
		hasCheck(t, d, LevelOK, "database")
		if after := listFiles(t, o.Home, true); after != before {
			t.Errorf("%s: the home has changed: got\n%.2000s\nwant\n%.2000s", filepath.Base(o.Home), after, before)
		}
		h := testkit.Must(Open(context.Background(), o))
		testkit.NoError(t, errors.Join(h.db.Check(context.Background()), h.Close()))
	}
	for _, tt := range brokenHomes {
		e := newChecker(closedHome(t))
		tt.spoil(t, e)
		if fi, err := os.Stat(e.opts.Home); err != nil || !fi.IsDir() {
			continue
		}
		before := listFiles(t, e.opts.Home, true)
		e.run(context.Background())
		if after := listFiles(t, e.opts.Home, true); after != before {
			t.Errorf("%s: the home has changed", tt.name)
		}
	}
}

// Inspect reads again if another process wrote to a database that was closed when the read began.
func TestDoctorReadsAgainWhenTheDatabaseMoved(t *testing.T) {
	t.Parallel()
	e := newChecker(closedHome(t))
	calls := 0
	testkit.NoError(t, hostdb.Inspect(context.Background(), e.opts.Home, t0, func(*hostdb.DB, int) error {
		calls++
		if calls == 1 {
			h := testkit.Must(Open(context.Background(), e.opts))
			testkit.Must(h.NewPairToken(context.Background(), time.Minute))
			testkit.NoError(t, h.Close())
		}
		return nil
	}))
	testkit.Equal(t, "calls", calls, 2)
}
