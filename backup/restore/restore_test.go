package restore

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func TestRestoreIntoANewFolder(t *testing.T) {
	t.Parallel()
	_, file := storeWithNewerChanges(t)
	for name, make := range map[string]func(dir string){
		"empty":             func(string) {},
		"a store not begun": func(dir string) { backuptest.WriteFile(t, filepath.Join(dir, "relay.db"), nil) },
		"a log alone":       func(dir string) { backuptest.WriteFile(t, filepath.Join(dir, "relay.db-wal"), []byte("left")) },
		"lost+found":        func(dir string) { _ = os.Mkdir(filepath.Join(dir, "lost+found"), 0o700) },
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			make(dir)
			r, err := restoreInto(t, dir, file, nil)
			if err != nil {
				t.Fatal(err)
			}
			if r.From != "" || r.Before != nil || r.Undo != "" || len(r.Warnings) != 2 || !strings.Contains(r.Warnings[0], "no current store to merge") {
				t.Errorf("got %+v; want a receipt without an old store, and warnings about that and the held item", r)
			}
			if now := readState(t, dir); now.epoch != r.To {
				t.Errorf("got %+v; want the receipt's epoch", now)
			}
			if name == "a log alone" {
				if b := backuptest.ReadFile(t, r.Rollback+"-wal"); string(b) != "left" {
					t.Errorf("the log: got %q; want it set aside", b)
				}
			}
			if err := backuptest.OpenFixedStore(t, dir).Check(t.Context()); err != nil {
				t.Error(err)
			}
		})
	}
}

// A preview reports what a restore would, and changes no file.
func TestPreviewChangesNothing(t *testing.T) {
	t.Parallel()
	dir, file := storeWithNewerChanges(t)
	was, entries := snapshot(t, dir), backuptest.NamesIn(t, dir)
	r, err := withLock(t, dir, file, previewRestore, nil)
	if err != nil {
		t.Fatal(err)
	}
	now := snapshot(t, dir)
	now["relay.lock"] = was["relay.lock"] // the lock file names its current holder
	if !slices.Equal(backuptest.NamesIn(t, dir), entries) {
		t.Errorf("got %q in the folder; want %q", backuptest.NamesIn(t, dir), entries)
	}
	for name, b := range was {
		if now[name] != b {
			t.Errorf("%s has changed", name)
		}
	}
	did, err := restoreInto(t, copyDir(t, dir), file, nil)
	if err != nil {
		t.Fatal(err)
	}
	if r.Carried.Revocations != 1 || r.After != did.After || *r.Before != *did.Before || r.NewerMail != did.NewerMail || len(r.Warnings) != len(did.Warnings) {
		t.Errorf("preview %+v; want what the restore did: %+v", r, did)
	}
	if r, err = withLock(t, t.TempDir(), file, previewRestore, nil); err != nil || r.Before != nil {
		t.Errorf("without a store: got %+v, %v; want a preview", r, err)
	}
}

// A bad backup, or one of another relay, is refused with a one-line error and changes nothing.
func TestRestoreRefuses(t *testing.T) {
	t.Parallel()
	dir, file := storeWithNewerChanges(t)
	bad := t.TempDir()
	at := func(name string, b []byte) string {
		path := filepath.Join(bad, name)
		backuptest.WriteFile(t, path, b)
		return path
	}
	good := backuptest.ReadFile(t, file)
	if err := os.Symlink(file, filepath.Join(bad, "link")); err != nil {
		t.Fatal(err)
	}
	other := backuptest.OtherStore(t, backuptest.Key("another relay").Public())
	otherFile := filepath.Join(bad, "other.db")
	if err := other.Copy(t.Context(), otherFile, sqlite.CopyOptions{}); err != nil {
		t.Fatal(err)
	}
	newer := at("newer.db", good)
	backuptest.ExecSQL(t, newer, "PRAGMA user_version = 0", "UPDATE meta SET v = 99 WHERE k = 'schema_version'")
	undated := at("undated.db", good)
	backuptest.ExecSQL(t, undated, "PRAGMA user_version = 0", "UPDATE meta SET v = 999999999999999 WHERE k = 'heartbeat'")
	sealed := filepath.Join(bad, "sealed.age")
	f := folderOf(t, backuptest.OpenFixedStore(t, t.TempDir()))
	id := backuptest.NewIdentity(t)
	f.Recipients = []age.Recipient{id.Recipient()}
	enc := backuptest.FilledStore(t, t.TempDir())
	if _, err := f.Create(t.Context(), enc, sealed, nil); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		name, file string
		change     func(o *testOptions)
		want       error
		text       string
	}{
		{"missing", filepath.Join(bad, "none.db"), nil, fs.ErrNotExist, "no backup at"},
		{"a folder", bad, nil, backup.ErrBad, "folder"},
		{"a link", filepath.Join(bad, "link"), nil, backup.ErrBad, "symbolic link"},
		{"empty", at("empty.db", nil), nil, backup.ErrBad, "empty"},
		{"cut off", at("cut.db", good[:len(good)/2]), nil, backup.ErrBad, ""},
		{"junk", at("junk.db", []byte(strings.Repeat("junk", 4000))), nil, backup.ErrBad, "not an SQLite database"},
		{"another relay's", otherFile, nil, store.ErrOtherKey, backuptest.Key("another relay").Public().Fingerprint()},
		{"a newer schema", newer, nil, backup.ErrBad, "newer"},
		{"the store itself", filepath.Join(dir, "relay.db"), nil, backup.ErrRefused, "the store itself"},
		{"encrypted, no identity", sealed, nil, backup.ErrEncrypted, "identity"},
		{"encrypted, another identity", sealed, func(o *testOptions) { o.Identities = []age.Identity{backuptest.NewIdentity(t)} }, backup.ErrBad, "with these identities"},
		{"no lock", file, func(o *testOptions) { o.Lock = nil }, backup.ErrRefused, "lock"},
		{"no room", file, func(o *testOptions) { o.Free = func(string) (int64, error) { return 1 << 20, nil } }, backup.ErrNoSpace, "free up space"},
		{"another relay's key", file, func(o *testOptions) { o.Key = backuptest.Key("another relay").Public() }, store.ErrOtherKey, backuptest.RelayKey.Fingerprint()},
		{"ended early", file, func(o *testOptions) {
			o.Progress = func(string, int64, int64) {}
			o.onStep = func(name string, done bool) error {
				if name == "copying" {
					return context.Canceled
				}
				return nil
			}
		}, context.Canceled, "interrupted; the store was not changed"},
		{"no date", undated, nil, backup.ErrBad, "times: "},
	} {
		t.Run(c.name, func(t *testing.T) {
			for mode, do := range map[string]func(context.Context, testOptions) (Receipt, error){"restore": runRestore, "preview": previewRestore} {
				was, stood := snapshot(t, dir), readState(t, dir)
				_, err := withLock(t, dir, c.file, do, c.change)
				if !errors.Is(err, c.want) || !strings.Contains(err.Error(), c.text) {
					t.Errorf("%s: got %v; want %v with %q", mode, err, c.want, c.text)
				}
				if err != nil && strings.Contains(err.Error(), "\n") {
					t.Errorf("%s: got %q; want one line", mode, err)
				}
				now := snapshot(t, dir)
				if _, folded := was["relay.db-wal"]; folded && now["relay.db-wal"] == "" {
					delete(was, "relay.db-wal") // the WAL may have been checkpointed
				}
				if !slices.Equal(sortedNames(was), sortedNames(now)) || readState(t, dir) != stood {
					t.Errorf("%s: got %q; want the folder as it was: %q", mode, sortedNames(now), sortedNames(was))
				}
			}
		})
	}
	if r, err := restoreInto(t, copyDir(t, dir), sealed, func(o *testOptions) { o.Identities = []age.Identity{id} }); err != nil || r.After.Items != 22 {
		t.Errorf("with its identity: got %+v, %v; want it restored", r.After, err)
	}
}

// A store with another key is never replaced. Replacing an unreadable store, or one that a
// relay may be serving without the lock, requires Force.
//
//test:slow
func TestRestoreChecksCurrentStore(t *testing.T) {
	t.Parallel()
	base, file := storeWithNewerChanges(t)
	fresh := func(o *testOptions) {
		o.HadLock, o.Now = false, testkit.NewClock(backuptest.Day0.Add(time.Minute)).Now
	}
	junk := func(t *testing.T, dir string) {
		backuptest.WriteFile(t, filepath.Join(dir, "relay.db"), []byte(strings.Repeat("junk", 4000)))
		backuptest.WriteFile(t, filepath.Join(dir, "relay.db-shm"), []byte("index"))
	}
	damaged := func(t *testing.T, dir string) { // makes a counter wrong
		path := filepath.Join(dir, "relay.db")
		if err := sqlite.Checkpoint(path); err != nil {
			t.Fatal(err)
		}
		backuptest.ExecSQL(t, path, "UPDATE totals SET value = value + 7 WHERE name = 'items'")
	}
	holed := func(t *testing.T, dir string) { // overwrites pages with junk
		path := filepath.Join(dir, "relay.db")
		if err := sqlite.Checkpoint(path); err != nil {
			t.Fatal(err)
		}
		b := backuptest.ReadFile(t, path)
		for i := 4 * 8192; i < len(b); i++ {
			b[i] = 0x5a
		}
		backuptest.WriteFile(t, path, b)
	}
	for _, c := range []struct {
		name    string
		make    func(t *testing.T, dir string)
		change  func(o *testOptions)
		want    error // the error without Force
		forced  error
		text    string
		carried bool // whether the revocation is merged with Force
	}{
		{"junk beside a log that has the revocation", junk, nil, backup.ErrRefused, nil, "--force", true},
		{"junk alone", func(t *testing.T, dir string) {
			junk(t, dir)
			if err := os.Remove(filepath.Join(dir, "relay.db-wal")); err != nil {
				t.Fatal(err)
			}
		}, nil, backup.ErrRefused, nil, "--force", false},
		{"a wrong counter", damaged, nil, backup.ErrRefused, nil, "--force", true},
		{"holes", holed, nil, backup.ErrRefused, nil, "--force", true},
		{"a fresh heartbeat, no lock file", func(*testing.T, string) {}, fresh, backup.ErrRefused, nil, "may still be serving", true},
		{"another relay's store", func(t *testing.T, dir string) {
			o := backuptest.OtherStore(t, backuptest.Key("another relay").Public())
			backuptest.WriteFile(t, filepath.Join(dir, "relay.db-wal"), nil)
			if err := os.Remove(filepath.Join(dir, "relay.db")); err != nil {
				t.Fatal(err)
			}
			if err := o.Copy(t.Context(), filepath.Join(dir, "relay.db"), sqlite.CopyOptions{}); err != nil {
				t.Fatal(err)
			}
		}, nil, store.ErrOtherKey, store.ErrOtherKey, "rekey", false},
		{"a newer schema", func(t *testing.T, dir string) {
			if err := sqlite.Checkpoint(filepath.Join(dir, "relay.db")); err != nil {
				t.Fatal(err)
			}
			backuptest.ExecSQL(t, filepath.Join(dir, "relay.db"), "UPDATE meta SET v = 99 WHERE k = 'schema_version'")
		}, nil, store.ErrNewerSchema, store.ErrNewerSchema, "newer binary", false},
		{"a link", func(t *testing.T, dir string) {
			if err := errors.Join(os.Remove(filepath.Join(dir, "relay.db")), os.Symlink(file, filepath.Join(dir, "relay.db"))); err != nil {
				t.Fatal(err)
			}
		}, nil, backup.ErrRefused, backup.ErrRefused, "not a regular file", false},
		{"no key anywhere", junk, func(o *testOptions) { o.Key = wire.PublicKey{} }, backup.ErrRefused, backup.ErrRefused, "", false},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := copyDir(t, base)
			c.make(t, dir)
			was := snapshot(t, dir)
			for _, do := range []func(context.Context, testOptions) (Receipt, error){previewRestore, runRestore} {
				_, err := withLock(t, dir, file, do, c.change)
				if !errors.Is(err, c.want) || !strings.Contains(err.Error(), c.text) || strings.Contains(err.Error(), workFolder) {
					t.Errorf("got %v; want %v with %q", err, c.want, c.text)
				}
			}
			now := snapshot(t, dir)
			if now["relay.db"] != was["relay.db"] && c.name != "a fresh heartbeat, no lock file" { // that store may be checkpointed
				t.Error("relay.db has changed")
			}
			r, err := restoreInto(t, dir, file, func(o *testOptions) {
				if c.change != nil {
					c.change(o)
				}
				o.Force = true
			})
			if !errors.Is(err, c.forced) {
				t.Fatalf("with force: got %v; want %v", err, c.forced)
			}
			if c.forced != nil {
				return
			}
			if merged := r.Carried.Revocations == 1; merged != c.carried {
				t.Errorf("with force: got %+v; want carried %v", r.Carried, c.carried)
			}
			if st := readState(t, dir); st.epoch != r.To || st.restores != 1 {
				t.Errorf("with force: got %+v; want the restored store", st)
			}
			if left, err := sqlite.Sidecars(filepath.Join(dir, "relay.db")); err != nil || len(left) > 0 {
				t.Errorf("got %v, %v beside the store; want nothing", left, err)
			}
			if kept := backuptest.ReadFile(t, r.Rollback); c.name != "a fresh heartbeat, no lock file" && string(kept) != was["relay.db"] {
				t.Error("the replaced file is not kept as it was")
			} else if int64(len(kept)) != r.RollbackBytes {
				t.Errorf("rollback bytes: got %d; want %d", r.RollbackBytes, len(kept))
			}
			if _, ok := was["relay.db-shm"]; ok && string(backuptest.ReadFile(t, r.Rollback+"-shm")) != was["relay.db-shm"] {
				t.Error("what stood beside it is not kept with it")
			}
		})
	}
}

func TestRestoreConsumesItsPath(t *testing.T) {
	t.Parallel()
	dir, file := storeWithNewerChanges(t)
	if _, err := restoreInto(t, dir, file, func(o *testOptions) { o.Consume = file }); err != nil {
		t.Fatal(err)
	}
	if _, err := restoreInto(t, dir, file, nil); err != nil { // a later restore must preserve the path
		t.Fatal(err)
	}
	paths, err := sqlite.RestoredPaths(dir)
	if err != nil || len(paths) != 1 || !paths[file].Equal(day2) {
		t.Errorf("got %v, %v; want the path and when", paths, err)
	}
}

func TestRestoreFromTheFuture(t *testing.T) {
	t.Parallel()
	dir, file := storeWithNewerChanges(t)
	r, err := restoreInto(t, dir, file, func(o *testOptions) { o.Now = testkit.NewClock(backuptest.Day0.Add(-2 * time.Hour)).Now })
	if err != nil || !slices.ContainsFunc(r.Warnings, func(w string) bool { return strings.Contains(w, "in the future") }) {
		t.Errorf("got %v, %v; want a warning and no more", r.Warnings, err)
	}
}

func mustMkdir(t testing.TB, dir string) {
	t.Helper()
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
}

// A restore uses exactly the bytes that it verified, even if the file changes meanwhile.
func TestRestoreOfAFileThatChanges(t *testing.T) {
	t.Parallel()
	for _, afterCopy := range []bool{false, true} {
		dir, file := storeWithNewerChanges(t)
		before := readState(t, dir)
		_, err := restoreInto(t, dir, file, func(o *testOptions) {
			o.onStep = func(name string, done bool) error {
				if name == "copy" && done == afterCopy {
					backuptest.Flip(t, file, backuptest.Find(t, file, "item-30 item-30 item-30 item-30"), 1)
				}
				return nil
			}
		})
		if !afterCopy {
			if !errors.Is(err, backup.ErrBad) || !strings.Contains(err.Error(), "the file has changed") || readState(t, dir) != before {
				t.Errorf("changed before the copy: got %v; want ErrBad, and the store unchanged", err)
			}
			continue
		}
		// The copy is what was verified, and what is restored.
		if report, e := backup.Verify(t.Context(), filepath.Join(dir, sqlite.FileName), backup.VerifyOptions{}); err != nil || e != nil || !report.Good {
			t.Errorf("changed after the copy: got %v, %v, %q; want an intact store", err, e, report.Fault())
		}
	}
}

// The restored store's heartbeat is the time at which the restore ended.
func TestRestoreSetsHeartbeatAtItsEnd(t *testing.T) {
	t.Parallel()
	dir, file := storeWithNewerChanges(t)
	clock := testkit.NewClock(day2)
	r, err := restoreInto(t, dir, file, func(o *testOptions) {
		o.Now = clock.Now
		o.onStep = func(name string, _ bool) error {
			if name == "renewing" {
				clock.Set(day2.Add(time.Hour))
			}
			return nil
		}
	})
	if err != nil || !r.At.Equal(day2) {
		t.Errorf("got %s, %v; want the receipt of the time it began", r.At, err)
	}
	in, err := sqlite.InfoAtRest(dir)
	if err != nil || !in.Heartbeat.Equal(day2.Add(time.Hour)) {
		t.Errorf("got a heartbeat of %s, %v; want that of the end", in.Heartbeat, err)
	}
}

// A restore keeps the replaced store's alert deliveries, even from a redacted backup, and
// raises an alert.
func TestRestoreRaisesAlert(t *testing.T) {
	t.Parallel()
	for _, redact := range []bool{false, true} {
		dir := t.TempDir()
		s := backuptest.FilledStore(t, dir)
		backuptest.AddAlerts(t, s)
		f := folderOf(t, s)
		f.Redact = redact
		file := filepath.Join(t.TempDir(), "backup.db")
		if _, err := f.Create(t.Context(), s, file, nil); err != nil {
			t.Fatal(err)
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		for _, c := range []struct {
			into, carried string
			deliveries    int64
		}{
			{dir, fmt.Sprintf("merged from the replaced store: 0 revocations, 0 denials, %s, 1 alert and %d alert deliveries",
				map[bool]string{false: "0 held items", true: "1 held item"}[redact], map[bool]int{false: 3, true: 6}[redact]), 6},
			{t.TempDir(), "the volume was empty; nothing was merged" + map[bool]string{false: "; " + heldAgain}[redact], map[bool]int64{false: 3}[redact]},
		} {
			r, err := restoreInto(t, c.into, file, nil)
			if err != nil {
				t.Fatal(err)
			}
			if warned := strings.Contains(strings.Join(r.Warnings, "\n"), "redacted"); warned != redact {
				t.Errorf("redact %v: got the warnings %q", redact, r.Warnings)
			}
			backuptest.Update(t, backuptest.OpenFixedStore(t, c.into), func(tx store.Tx) error {
				alerts, err := tx.Alerts(9)
				if err != nil || len(alerts) == 0 {
					t.Fatalf("got %v, %v; want an alert of the restore", alerts, err)
				}
				want := store.Alert{ID: alerts[len(alerts)-1].ID, At: day2, Kind: "restored",
					Text: "restored from a backup of 2026-11-30T03:17:00.000Z, 48h0m0s old; the new epoch is " + r.To + "; " + c.carried}
				if got := alerts[len(alerts)-1]; got != want {
					t.Errorf("redact %v: got %+v; want %+v", redact, got, want)
				}
				counts, err := tx.DeliveryCounts()
				all := int64(0)
				for _, n := range counts {
					all += n
				}
				if all != c.deliveries {
					t.Errorf("redact %v: got %v; want %d deliveries", redact, counts, c.deliveries)
				}
				return err
			})
		}
	}
}
