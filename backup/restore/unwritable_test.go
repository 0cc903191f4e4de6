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
	"syscall"
	"testing"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
	"github.com/agentmbx/agentmbx/backup/internal/rollback"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/store/storetest"
)

// failCheckpoint makes the in-place checkpoint of the current store fail with err, as a bad disk
// or missing permission would. Other steps go to then, which may be nil.
func failCheckpoint(err error, then func(name string, done bool) error) func(*testOptions) {
	return func(o *testOptions) {
		o.onStep = func(name string, done bool) error {
			if name == "fold" && !done {
				return err
			}
			if then != nil {
				return then(name, done)
			}
			return nil
		}
	}
}

var accessErrors = []error{syscall.EIO, syscall.EROFS, syscall.ENOSPC, store.ErrFull, &fs.PathError{Op: "open", Path: "relay.db", Err: syscall.EACCES}}

// If the current store cannot be written, the restore merges from a copy and keeps that
// copy for a rollback.
//
//test:slow
func TestRestoreOverAStoreThatCannotBeWritten(t *testing.T) {
	t.Parallel()
	base, file := storeWithNewerChanges(t)
	old := readState(t, base)
	for i, fault := range accessErrors {
		t.Run(fault.Error(), func(t *testing.T) {
			t.Parallel()
			dir := copyDir(t, base)
			r, err := restoreInto(t, dir, file, func(o *testOptions) {
				failCheckpoint(fault, nil)(o)
				if i%2 == 1 {
					o.link = noLinks
				}
			})
			if err != nil {
				t.Fatal(err)
			}
			if c := r.Carried; c.Revocations != 1 || c.SenderLists != 1 || c.Held != 1 || c.Mail != 1 || r.From != old.epoch {
				t.Errorf("got %+v; want all of it carried", c)
			}
			wantRollback(t, dir, r, old)
		})
	}
}

// wantRollback verifies the rollback copy and restores it.
func wantRollback(t *testing.T, dir string, r Receipt, old storeState) {
	t.Helper()
	name := rollback.FolderName + "/" + filepath.Base(r.Rollback)
	if got := sortedNames(snapshot(t, dir)); !slices.Equal(got, []string{"relay.db", "relay.key", "relay.lock", "reserve", name, name + ".json"}) {
		t.Errorf("got %q in the folder; want the store and the replaced one", got)
	}
	rep, err := backup.Verify(t.Context(), r.Rollback, backup.VerifyOptions{Key: backuptest.RelayKey})
	if err != nil || !rep.Good || rep.SHA256 != r.RollbackSHA || rep.Info.Epoch != old.epoch || backup.Contents(rep.Read) != old.contents {
		t.Errorf("rollback: got %v, %s; want the replaced store, whole", err, rep.Fault())
	}
	back, err := restoreInto(t, dir, r.Rollback, nil)
	if now := readState(t, dir); err != nil || now.contents != old.contents || back.Carried.Revocations != 0 {
		t.Errorf("the way back: got %v, %+v; want what stood before", err, now)
	}
}

// A step fails after a copy of the store was checkpointed. Either the old store and its WAL
// are unchanged, or the new store is in place.
func TestRestoreOverUnwritableStoreFaults(t *testing.T) {
	t.Parallel()
	base, file := storeWithNewerChanges(t)
	was := snapshot(t, base)
	for _, at := range unwritableSteps {
		for _, links := range []bool{true, false} {
			t.Run(fmt.Sprint(at, " links ", links), func(t *testing.T) {
				storetest.SkipUnlessQuick(t, strings.HasPrefix(at, "swap") || at == "aside true")
				t.Parallel()
				dir := copyDir(t, base)
				_, err := restoreInto(t, dir, file, func(o *testOptions) {
					failCheckpoint(syscall.EIO, func(name string, done bool) error {
						if fmt.Sprint(name, " ", done) == at {
							return errors.New("the device failed")
						}
						return nil
					})(o)
					if !links {
						o.link = noLinks
					}
				})
				if err == nil && at != "swap true" {
					t.Error("got nil; want the fault told")
				}
				wantOldOrNewStore(t, dir, was, slices.Contains(unwritableStepsAfterSwap, at))
			})
		}
	}
}

var (
	unwritableSteps = []string{"fold the copy false", "fold the copy true", "copy true", "renewing false", "renew true", "rollback false", "rollback true",
		"aside false", "aside true", "swap false", "swap true", "keep false", "keep true"}
	unwritableStepsAfterSwap = unwritableSteps[10:]
)

// wantOldOrNewStore sweeps dir and checks that it has the new store if isNew is set, and
// otherwise the old one byte for byte.
func wantOldOrNewStore(t *testing.T, dir string, was map[string]string, isNew bool) {
	t.Helper()
	for range 2 {
		if err := Sweep(dir); err != nil {
			t.Fatal(err)
		}
	}
	now := snapshot(t, dir)
	delete(now, "relay.lock")
	if isNew {
		if st := readState(t, dir); st.restores != 1 || len(now) != 5 || now["relay.db-wal"] != "" {
			t.Errorf("got %+v, %q; want the new store, and the replaced one with its receipt", st, sortedNames(now))
		}
		return
	}
	for name, b := range was {
		if name != "relay.lock" && now[name] != b {
			t.Errorf("%s: %d bytes; want it as it was", name, len(now[name]))
		}
	}
	if len(now) != len(was)-1 {
		t.Errorf("got %q; want %q", sortedNames(now), sortedNames(was))
	}
}

// unwritableRestoreChild is like restoreChild, for a store that cannot be written.
func unwritableRestoreChild(args []string) error {
	kill := backuptest.KillAt(args[2], 1)
	o := testOptions{}
	failCheckpoint(syscall.EIO, func(name string, done bool) error { kill(fmt.Sprint(name, " ", done)); return nil })(&o)
	return fmt.Errorf("the restore ended: %w", childRestores(args[0], args[1], args[3] == "true", false, o.onStep))
}

// A kill must have the same outcome as a failure of the same step.
//
//test:slow crash
func TestCrashRestoreOverUnwritableStore(t *testing.T) {
	backuptest.SkipUnlessCrashRun(t)
	t.Parallel()
	base, file := storeWithNewerChanges(t)
	was := snapshot(t, base)
	for _, at := range unwritableSteps {
		t.Run(at, func(t *testing.T) {
			t.Parallel()
			for round := range backuptest.Rounds() {
				dir := copyDir(t, base)
				if !backuptest.RunChild(t, "restore, unfolded", dir, file, at, fmt.Sprint(round%2 == 0)) {
					t.Fatal("the child was not killed")
				}
				wantOldOrNewStore(t, dir, was, slices.Contains(unwritableStepsAfterSwap, at))
			}
		})
	}
}

// Force never replaces a store that could not be read for a reason other than damage. An
// error in the new file must not cost the current store either.
//
//test:slow
func TestForceReplacesOnlyDamagedStores(t *testing.T) {
	t.Parallel()
	base, file := storeWithNewerChanges(t)
	was := snapshot(t, base)
	for _, fault := range append(accessErrors, context.Canceled, errors.New("an error that nobody knows")) {
		for _, at := range []string{"fold the copy", "renewing"} {
			t.Run(at+" "+fault.Error(), func(t *testing.T) {
				t.Parallel()
				dir := copyDir(t, base)
				for _, do := range []func(context.Context, testOptions) (Receipt, error){previewRestore, runRestore} {
					_, err := withLock(t, dir, file, do, func(o *testOptions) {
						failCheckpoint(syscall.EIO, func(name string, done bool) error {
							if name == at && !done {
								return fault
							}
							return nil
						})(o)
						o.Force = true
					})
					if err == nil || strings.Contains(err.Error(), "restore anyway") || !errors.Is(err, fault) && !errors.Is(err, backup.ErrNoSpace) {
						t.Errorf("got %v; want the fault, and no advice to go on", err)
					}
				}
				wantOldOrNewStore(t, dir, was, false)
			})
		}
	}
	// The current store is damaged, but the error comes from the new one.
	dir := copyDir(t, base)
	if err := sqlite.Checkpoint(filepath.Join(dir, "relay.db")); err != nil {
		t.Fatal(err)
	}
	backuptest.ExecSQL(t, filepath.Join(dir, "relay.db"), "UPDATE totals SET value = value + 7 WHERE name = 'items'")
	stood, tries := snapshot(t, dir), 0
	_, err := restoreInto(t, dir, file, func(o *testOptions) {
		o.Force = true
		o.onStep = func(name string, _ bool) error {
			if name == "renewing" {
				tries++
				return syscall.EIO
			}
			return nil
		}
	})
	if !errors.Is(err, syscall.EIO) || tries != 1 || strings.Contains(err.Error(), "current store") || snapshot(t, dir)["relay.db"] != stood["relay.db"] {
		t.Errorf("got %v after %d tries; want the new file's error at once, and the store as it was", err, tries)
	}
}

// A state row that cannot be decoded counts as damage.
func TestRestoreOverAnUndecodableState(t *testing.T) {
	t.Parallel()
	dir, file := storeWithNewerChanges(t)
	path := filepath.Join(dir, "relay.db")
	if err := sqlite.Checkpoint(path); err != nil {
		t.Fatal(err)
	}
	backuptest.ExecSQL(t, path, "INSERT OR REPLACE INTO state (name, value) VALUES ('restored_paths', '[1]')")
	was := string(backuptest.ReadFile(t, path))
	if _, err := restoreInto(t, dir, file, nil); !errors.Is(err, backup.ErrRefused) || !strings.Contains(err.Error(), "to restore anyway, use --force") {
		t.Errorf("got %v; want a refusal", err)
	}
	// A restore at start-up has no --force flag, so the error gives the full command.
	_, err := restoreInto(t, dir, file, func(o *testOptions) { o.Consume = file })
	if want := "agentmbx relay restore " + file + " --store-dir " + dir + " --force"; !errors.Is(err, backup.ErrRefused) || !strings.Contains(err.Error(), want) {
		t.Errorf("at a start: got %v; want the command that goes on: %s", err, want)
	}
	r, err := restoreInto(t, dir, file, func(o *testOptions) { o.Force = true })
	if err != nil || r.Undo != "" || !strings.Contains(r.Rollback, "unread") || string(backuptest.ReadFile(t, r.Rollback)) != was || r.RollbackBytes != int64(len(was)) {
		t.Errorf("with force: got %+v, %v; want it set aside as it is, and no way back", r, err)
	}
	if r.Carried.Revocations != 1 || !slices.ContainsFunc(r.Warnings, func(w string) bool { return strings.HasPrefix(w, "table state ") }) {
		t.Errorf("got %+v and %q; want the revocation and a warning", r.Carried, r.Warnings)
	}
}

// An error after the swap says that the backup was restored, and how to undo that.
func TestErrorAfterSwapNamesUndoCommand(t *testing.T) {
	t.Parallel()
	dir, file := storeWithNewerChanges(t)
	r, err := restoreInto(t, dir, file, func(o *testOptions) {
		o.onStep = func(name string, _ bool) error {
			if name == "prune" {
				return syscall.EIO
			}
			return nil
		}
	})
	if err == nil || !strings.Contains(err.Error(), "was restored") || !strings.Contains(err.Error(), r.Undo) || r.Undo == "" {
		t.Errorf("got %v; want it to say that it is restored, and the way back", err)
	}
}

// unprivilegedRestoreChild runs a restore as a user other than root. Its arguments are the store's
// folder, the backup, whether to force, and the expected error text, or "".
func unprivilegedRestoreChild(args []string) error {
	if os.Getuid() == 0 {
		if err := errors.Join(syscall.Setgid(65534), syscall.Setuid(65534)); err != nil {
			return err
		}
	}
	err := childRestores(args[0], args[1], true, args[2] == "true", nil)
	want := args[3]
	if want == "" {
		return err
	}
	if !strings.Contains(fmt.Sprint(err), want) {
		return fmt.Errorf("got %v; want %q", err, want)
	}
	return nil
}

func TestRestoreOverFilesWithoutPermission(t *testing.T) {
	t.Parallel()
	base, file := storeWithNewerChanges(t)
	old := readState(t, base)
	for _, c := range []struct {
		file, force, says string
		mode              fs.FileMode
	}{
		{"relay.db", "false", "", 0o400},
		{"relay.db-wal", "false", "", 0o400},
		{"relay.db", "false", "running as uid", 0},
		{"relay.db", "true", "running as uid", 0},
		{"relay.db-wal", "true", "running as uid", 0},
	} {
		t.Run(fmt.Sprintf("%s %o force %s", c.file, c.mode, c.force), func(t *testing.T) {
			dir := copyDir(t, base)
			from := filepath.Join(t.TempDir(), "backup.db")
			backuptest.WriteFile(t, from, backuptest.ReadFile(t, file))
			if err := os.Chmod(filepath.Join(dir, c.file), c.mode); err != nil {
				t.Fatal(err)
			}
			chownToChild(t, dir, filepath.Dir(from))
			backuptest.RunChild(t, "restore, as another", dir, from, c.force, c.says)
			if c.says != "" {
				if err := os.Chmod(filepath.Join(dir, c.file), 0o600); err != nil {
					t.Fatal(err)
				}
				if now := readState(t, dir); now != old {
					t.Errorf("got %+v; want the store as it was", now)
				}
				return
			}
			list, err := backup.ListRollbacks(dir)
			if err != nil || len(list) != 1 {
				t.Fatalf("got %v, %v; want one replaced store", list, err)
			}
			wantRollback(t, dir, Receipt{Rollback: list[0].File, RollbackSHA: list[0].SHA256}, old)
		})
	}
}

// chownToChild makes the child's unprivileged user the owner of dirs, if the test runs as root.
func chownToChild(t *testing.T, dirs ...string) {
	t.Helper()
	if os.Getuid() != 0 {
		return
	}
	for _, dir := range dirs {
		if err := os.Chmod(filepath.Dir(dir), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
			return errors.Join(err, os.Chown(path, 65534, 65534))
		}); err != nil {
			t.Fatal(err)
		}
	}
}
