package sqlite

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
)

// PrepareRestore's errors distinguish the replaced store from the backup, and a damaged store from
// an inaccessible one.
func TestRenewAttributesErrorsToTheRightStore(t *testing.T) {
	t.Parallel()
	undecodable := func(tx store.Tx) error {
		return tx.(*rawTx).sql("INSERT OR REPLACE INTO state (name, value) VALUES ('restored_paths', '[1]')")
	}
	junk := filepath.Join(t.TempDir(), "junk")
	if err := os.WriteFile(junk, []byte(strings.Repeat("junk", 4000)), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		name              string
		before, after     storeChange
		change            func(copied, current *string, r *RestoreOptions)
		replaced, damaged bool
	}{
		{"junk", enrolThreeHosts, nil, func(_, current *string, _ *RestoreOptions) { *current = junk }, true, true},
		{"missing", enrolThreeHosts, nil, func(_, current *string, _ *RestoreOptions) { *current += ".none" }, true, false},
		{"a state that cannot be decoded", enrolThreeHosts, undecodable, nil, true, true},
		{"the same in the backup", inSequence(enrolThreeHosts, undecodable), noDenials, nil, false, true},
		{"the backup's copy is gone", enrolThreeHosts, nil, func(copied, _ *string, _ *RestoreOptions) { *copied += ".none" }, false, false},
		{"a disk error in the new store", enrolThreeHosts, nil, func(_, _ *string, r *RestoreOptions) {
			r.Finish = func(MergeResult) ([]byte, error) { return nil, syscall.EIO }
		}, false, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			copied, current := backupAndStore(t, c.before, c.after)
			r := RestoreOptions{Epoch: "e", At: restoreTime}
			if c.change != nil {
				c.change(&copied, &current, &r)
			}
			_, err := PrepareRestore(t.Context(), copied, current, r)
			if err == nil || errors.Is(err, ErrReplaced) != c.replaced || Damaged(err) != c.damaged {
				t.Errorf("got %v: of the replaced store %v, damaged %v; want %v, %v", err, errors.Is(err, ErrReplaced), Damaged(err), c.replaced, c.damaged)
			}
		})
	}
}

// Damaged and Unwritable classify real SQLite and system errors correctly.
func TestDamagedAndUnwritable(t *testing.T) {
	t.Parallel()
	fresh := func(t *testing.T) string { return unrelatedStore(t, early, enrolThreeHosts) }
	for _, c := range []struct {
		name               string
		fail               func(t *testing.T) error
		damaged, unreached bool
	}{
		{"read-only", func(t *testing.T) error {
			c, err := dbfile.Open(fresh(t), "ro", nil)
			if err != nil {
				return err
			}
			defer c.Close()
			_, err = c.Exec("DELETE FROM state")
			return dbfile.TranslateError(err, "x")
		}, false, true},
		{"cannot be opened", func(t *testing.T) error {
			_, err := dbfile.Open(filepath.Join(t.TempDir(), "none", "x.db"), "rw", []string{"synchronous(full)"})
			return err
		}, false, true},
		{"no permission", func(*testing.T) error { return &os.PathError{Op: "open", Path: "x", Err: syscall.EACCES} }, false, true},
		{"the device", func(*testing.T) error { return &os.PathError{Op: "read", Path: "x", Err: syscall.EIO} }, false, true},
		{"overwritten pages", func(t *testing.T) error {
			path := fresh(t)
			b := readFile(t, path)
			for i := dbfile.PageSize; i < len(b); i++ {
				b[i] = 0x5a
			}
			if err := os.WriteFile(path, b, 0o600); err != nil {
				t.Fatal(err)
			}
			f, err := OpenFile(path, "")
			if err == nil {
				err = errors.Join(f.Check(t.Context()), f.Close())
			}
			return err
		}, true, false},
		{"an unknown file format", func(t *testing.T) error {
			path := fresh(t)
			b := readFile(t, path)
			b[18] = 9
			if err := os.WriteFile(path, b, 0o600); err != nil {
				t.Fatal(err)
			}
			return Checkpoint(path)
		}, true, false},
		{"an unrelated error", func(*testing.T) error { return errors.New("disk I/O error: malformed") }, false, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			if err := c.fail(t); err == nil || Damaged(err) != c.damaged || Unwritable(err) != c.unreached {
				t.Errorf("got %v: damaged %v, unwritable %v; want %v, %v", err, Damaged(err), Unwritable(err), c.damaged, c.unreached)
			}
		})
	}
}

// Either the backup or the replaced store may have any older schema.
//
//test:slow
func TestMergeOlderSchemas(t *testing.T) {
	t.Parallel()
	for _, dump := range releasedSchemas(t) {
		t.Run("backup "+filepath.Base(dump), func(t *testing.T) {
			copied := checkpointedFile(t, restoreDump(t, dump))
			current := unrelatedStore(t, late, inSequence(enrolHost("delta"), revokeHost("delta", late), setState("new", "1")))
			s, done := mustRenew(t, copied, current, RestoreOptions{})
			if done.Revocations != 1 {
				t.Errorf("got %+v; want the revocation", done)
			}
			checkStillUsable(t, s)
		})
		t.Run("replaced "+filepath.Base(dump), func(t *testing.T) {
			copied, _ := backupAndStore(t, inSequence(enrolThreeHosts, appendLog("backup", "{}", early), finishedRun("backup", early), startRun("drill", "h", early), setState("kept", "1")), nil)
			s, _ := mustRenew(t, copied, checkpointedFile(t, restoreDump(t, dump)), RestoreOptions{})
			mustView(t, s, func(r store.Reader) error {
				_, err := r.LastRun("drill", store.OutcomeCrashed)
				_, err2 := r.LastRun("backup", store.OutcomeOK)
				_, err3 := r.State("kept")
				return errors.Join(err, err2, err3)
			})
		})
	}
}

// Whichever step fails, PrepareRestore returns the error and leaves the copy unchanged.
func TestRenewAllOrNothing(t *testing.T) {
	t.Parallel()
	copied, current := backupAndStore(t, inSequence(enrolThreeHosts, pushItem("beta", "alpha", "m1")), inSequence(rotateKey("beta", "beta2", late), revokeHost("gamma", late)))
	was := readFile(t, copied)
	boom := errors.New("no receipt")
	for name, fail := range map[string]func() error{
		"the receipt": func() error {
			_, err := PrepareRestore(t.Context(), copied, current, RestoreOptions{Epoch: "e", At: restoreTime, Finish: func(MergeResult) ([]byte, error) { return nil, boom }})
			if !errors.Is(err, boom) {
				t.Errorf("got %v; want the receipt's error", err)
			}
			return err
		},
		"an early end": func() error {
			ctx, stop := context.WithCancel(t.Context())
			_, err := PrepareRestore(ctx, copied, current, RestoreOptions{Epoch: "e", At: restoreTime, Finish: func(MergeResult) ([]byte, error) { stop(); return []byte("{}"), nil }})
			return err
		},
		"an invalid receipt": func() error {
			_, err := PrepareRestore(t.Context(), copied, current, RestoreOptions{Epoch: "e", At: restoreTime, Finish: func(MergeResult) ([]byte, error) { return []byte("{"), nil }})
			return err
		},
		"a current file that is not a store": func() error {
			junk := filepath.Join(t.TempDir(), "junk")
			if err := os.WriteFile(junk, []byte(strings.Repeat("junk", 1000)), 0o600); err != nil {
				t.Fatal(err)
			}
			_, err := PrepareRestore(t.Context(), copied, junk, RestoreOptions{Epoch: "e", At: restoreTime})
			return err
		},
	} {
		if err := fail(); err == nil {
			t.Errorf("%s: got nil; want an error", name)
		}
		if !slices.Equal(was, readFile(t, copied)) {
			t.Errorf("%s: the copy has changed", name)
		}
		if list, err := Sidecars(copied); err != nil || len(list) > 0 {
			t.Errorf("%s: got %v, %v beside the copy; want nothing", name, list, err)
		}
	}
}

// Checkpoint and RestoredPaths read what a killed process left.
func TestFoldCheckpointsTheWAL(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	s := mustOpen(t, testOptions(dir))
	applyChanges(t, s, inSequence(pushItem("beta", "alpha", "m1"), setState("restored_paths", `{"/b/one.db":"2026-10-02T12:00:00Z"}`)))
	killed := t.TempDir()
	for _, suffix := range []string{"", "-wal"} {
		if err := os.WriteFile(filepath.Join(killed, FileName+suffix), readFile(t, filepath.Join(dir, FileName+suffix)), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if paths, err := RestoredPaths(killed); err != nil || !paths["/b/one.db"].Equal(early) {
		t.Errorf("restored paths: got %v, %v; want the one", paths, err)
	}
	path := checkpointedFile(t, killed)
	if list, err := Sidecars(path); err != nil || len(list) > 0 {
		t.Errorf("got %v, %v beside it; want nothing", list, err)
	}
	f, err := OpenFile(path, "")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if err := f.View(func(r store.Reader) error { wantQueue(t, r, "beta", "m1"); return nil }); err != nil {
		t.Error(err)
	}
	if paths, err := RestoredPaths(t.TempDir()); err != nil || len(paths) != 0 {
		t.Errorf("no store: got %v, %v; want none", paths, err)
	}
	if err := os.WriteFile(path, []byte(strings.Repeat("junk", 1000)), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := Checkpoint(path); !errors.Is(err, store.ErrNotAStore) {
		t.Errorf("junk: got %v; want ErrNotAStore", err)
	}
	if _, err := RestoredPaths(killed); !errors.Is(err, store.ErrNotAStore) {
		t.Errorf("junk: got %v; want ErrNotAStore", err)
	}
}

// However long a restore takes, a start soon after it finds a fresh heartbeat.
func TestRenewSetsTheHeartbeatLast(t *testing.T) {
	t.Parallel()
	copied, current := backupAndStore(t, enrolThreeHosts, nil)
	now := restoreTime
	s, _ := mustRenew(t, copied, current, RestoreOptions{At: restoreTime, Now: func() time.Time { return now },
		Finish: func(MergeResult) ([]byte, error) { now = now.Add(time.Hour); return []byte("{}"), nil }})
	mustView(t, s, func(r store.Reader) error {
		in, err := r.Info()
		if err != nil || !in.Heartbeat.Equal(restoreTime.Add(time.Hour)) {
			t.Errorf("got a heartbeat of %s, %v; want the time of the end", in.Heartbeat, err)
		}
		log, err := r.Log("restore", 0, 1)
		if err != nil || len(log) != 1 || !log[0].At.Equal(restoreTime) {
			t.Errorf("got %v, %v; want the restore logged at its beginning", log, err)
		}
		return nil
	})
}

// Cancellation is reported as such, not as a fault in either store.
func TestRenewEndsWithItsContext(t *testing.T) {
	t.Parallel()
	copied, current := backupAndStore(t, inSequence(enrolThreeHosts, pushItem("beta", "alpha", "m1")), inSequence(revokeHost("gamma", late), pushItem("beta", "alpha", "m2")))
	was := readFile(t, copied)
	for _, what := range []string{"before", "in its receipt"} {
		ctx, stop := context.WithCancel(t.Context())
		if what == "before" {
			stop()
		}
		_, err := PrepareRestore(ctx, copied, current, RestoreOptions{Epoch: "e", At: restoreTime, Finish: func(MergeResult) ([]byte, error) { stop(); return []byte("{}"), nil }})
		if !errors.Is(err, context.Canceled) || errors.Is(err, ErrReplaced) || Damaged(err) {
			t.Errorf("%s: got %v; want context.Canceled and nothing else", what, err)
		}
		if !slices.Equal(was, readFile(t, copied)) {
			t.Errorf("%s: the copy has changed", what)
		}
	}
}

// Cancellation interrupts both a query that is returning rows and a long write.
func TestStatementsEndWithTheContext(t *testing.T) {
	t.Parallel()
	c, err := dbfile.Open(unrelatedStore(t, early, enrolThreeHosts), "rw", dbfile.PrivatePragmas)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	const numbers = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT "
	for what, run := range map[string]func(stop func()) error{
		"rows": func(stop func()) error {
			return c.Query(func(tables.Row) error { stop(); return nil }, numbers+"i FROM n")
		},
		"a write": func(stop func()) error {
			time.AfterFunc(time.Millisecond, stop)
			_, err := c.ExecLong("INSERT INTO state (name, value) " + numbers + "'n' || i, '1' FROM n")
			return err
		},
	} {
		ctx, stop := context.WithCancel(t.Context())
		if err := c.During(ctx, func() error { return run(stop) }); !errors.Is(err, context.Canceled) {
			t.Errorf("%s: got %v; want context.Canceled", what, err)
		}
		stop()
		c.Failed = nil
	}
}

// MakeFolder creates the folder with mode 0700, and any missing parents.
func TestMakeFolder(t *testing.T) {
	t.Parallel()
	base := t.TempDir()
	writeFile(t, filepath.Join(base, "file"), nil)
	for _, c := range []struct {
		dir  string
		made bool
	}{{"one/two/three", true}, {"one/two/three", true}, {"one", true}, {"file", false}, {"file/two", false}} {
		dir := filepath.Join(base, c.dir)
		if err := MakeFolder(dir); (err == nil) != c.made {
			t.Errorf("%s: got %v; want it made %v", c.dir, err, c.made)
		}
		if st, err := os.Stat(dir); c.made && (err != nil || st.Mode() != os.ModeDir|0o700) {
			t.Errorf("%s: got %v, %v; want a folder of mode 0700", c.dir, st, err)
		}
	}
}
