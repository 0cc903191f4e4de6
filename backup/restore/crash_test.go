package restore

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
	"github.com/agentmbx/agentmbx/backup/internal/rollback"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// restoreChild runs a restore and dies at a step. Its arguments are the store's folder, the
// backup, the step, and whether hard links work.
func restoreChild(args []string) error {
	kill := backuptest.KillAt(args[2], 1)
	err := childRestores(args[0], args[1], args[3] == "true", true, func(name string, done bool) error {
		kill(fmt.Sprint(name, " ", done))
		return nil
	})
	return fmt.Errorf("the restore ended: %w", err)
}

// stagedRestoreChild is like restoreChild, but prepares beside the open store.
func stagedRestoreChild(args []string) error {
	ctx, kill := context.Background(), backuptest.KillAt(args[2], 1)
	s := testkit.Must(sqlite.Open(ctx, sqlite.Options{Dir: args[0]}))
	o := testOptions{File: args[1], StoreDir: args[0], Key: backuptest.RelayKey, Serving: s, Now: testkit.NewClock(day2).Now}
	o.onStep = func(name string, done bool) error {
		kill(fmt.Sprint(name, " ", done))
		return nil
	}
	if args[3] != "true" {
		o.link = noLinks
	}
	prepared, err := o.prepare(ctx)
	if err := errors.Join(err, s.Close()); err != nil {
		return err
	}
	_, err = prepared.finish(ctx, testkit.Must(sqlite.AcquireLock(ctx, o.StoreDir, 0, nil)))
	return fmt.Errorf("the restore ended: %w", err)
}

func childRestores(dir, file string, links, force bool, step func(name string, done bool) error) error {
	lock, err := sqlite.AcquireLock(context.Background(), dir, 10*time.Second, nil)
	if err != nil {
		return err
	}
	o := testOptions{File: file, StoreDir: dir, Key: backuptest.RelayKey, Lock: lock, HadLock: true, Force: force, Actor: "child", Version: "test",
		Now: testkit.NewClock(day2).Now, onStep: step}
	if !links {
		o.link = noLinks
	}
	_, err = runRestore(context.Background(), o)
	return errors.Join(err, lock.Release())
}

// limitedRestore runs a restore with a file size limit. Its arguments are the store's
// folder, the backup and the limit.
func limitedRestore(args []string) error {
	if err := backuptest.LimitFileSize(args[2]); err != nil {
		return err
	}
	_ = childRestores(args[0], args[1], false, false, nil) // the parent inspects the result
	return nil
}

func noLinks(string, string) error { return errors.ErrUnsupported }

// killRestore runs a restore in a child process that dies at the given step.
func killRestore(t *testing.T, child, dir, file, at string, links bool) {
	t.Helper()
	if !backuptest.RunChild(t, child, dir, file, at, fmt.Sprint(links)) {
		t.Fatalf("the child was not killed at %q", at)
	}
}

// A restore that is killed at any step leaves either the old or the new store intact. The
// sweep removes its temporary files, and the next restore succeeds.
//
//test:crash
func TestCrashRestore(t *testing.T) { killAtEachStep(t, "restore") }

//test:crash
func TestCrashRestoreBesideAnOpenStore(t *testing.T) { killAtEachStep(t, "restore, staged") }

func killAtEachStep(t *testing.T, child string) {
	backuptest.SkipUnlessCrashRun(t)
	t.Parallel()
	base, file := storeWithNewerChanges(t)
	old, want := readState(t, base), stateAfterRestore(t, base, file)
	for i, s := range restoreSteps {
		for _, done := range []bool{false, true} {
			if done && (s.name == "copying" || s.name == "renewing") {
				continue
			}
			at := fmt.Sprint(s.name, " ", done)
			t.Run(at, func(t *testing.T) {
				t.Parallel() // the test mostly waits for the disk
				for round := range backuptest.Rounds() {
					dir := copyDir(t, base)
					killRestore(t, child, dir, file, at, round%2 == 0)
					isNew := i > 7 || s.name == "swap" && done
					looked := func() {
						now := readState(t, dir)
						if isNew && (now.contents != want.contents || now.epoch == old.epoch || now.restores != 1) || !isNew && now != old {
							t.Errorf("round %d: got %+v; want new %v: %+v or %+v", round, now, isNew, old, want)
						}
					}
					looked()
					if round%2 == 1 { // open the store before the sweep
						s := backuptest.OpenFixedStore(t, dir)
						if err := s.Check(t.Context()); err != nil {
							t.Error(err)
						}
						if err := s.Close(); err != nil {
							t.Error(err)
						}
						looked()
					}
					wantRestorable(t, dir, file, want, isNew)
					if isNew {
						if list, err := backup.ListRollbacks(dir); err != nil || len(list) != 2 {
							t.Errorf("round %d: got %v, %v; want both replaced stores", round, list, err)
						}
					}
				}
			})
		}
	}
}

// If any write runs out of space, either the old or the new store remains intact.
//
//test:slow
func TestRestoreWritesFail(t *testing.T) {
	t.Parallel()
	base, file := storeWithNewerChanges(t)
	old, want := readState(t, base), stateAfterRestore(t, base, file)
	size := len(backuptest.ReadFile(t, file))
	failed := 0
	for _, limit := range []int{100, 8192, size / 2, size - 1, size, size + 8192, 4 * size} {
		dir := copyDir(t, base)
		backuptest.RunChild(t, "restore, limited", dir, file, fmt.Sprint(limit))
		now := readState(t, dir)
		isNew := now.epoch != old.epoch
		if isNew && now.contents != want.contents || !isNew && now != old {
			t.Errorf("limit %d: got %+v; want %+v or %+v", limit, now, old, want)
		}
		if !isNew {
			failed++
		}
		wantRestorable(t, dir, file, want, isNew)
	}
	if failed < 4 || failed == 7 {
		t.Errorf("got %d of 7 that failed; want some, and not all", failed)
	}
}

// An unreadable store is moved to the rollback folder with its side files. After a kill and
// a sweep, either all of them have moved or none has.
//
//test:slow crash
func TestCrashRestoreSetsAside(t *testing.T) {
	backuptest.SkipUnlessCrashRun(t)
	t.Parallel()
	base, file := storeWithNewerChanges(t)
	backuptest.WriteFile(t, filepath.Join(base, "relay.db"), []byte(strings.Repeat("junk", 4000)))
	backuptest.WriteFile(t, filepath.Join(base, "relay.db-shm"), []byte("index"))
	was := snapshot(t, base)
	for _, at := range []string{"rollback true", "aside true", "swap false", "swap true", "keep false", "keep true"} {
		t.Run(at, func(t *testing.T) {
			for round := range backuptest.Rounds() {
				dir := copyDir(t, base)
				killRestore(t, "restore", dir, file, at, round%2 == 0)
				if err := Sweep(dir); err != nil {
					t.Fatal(err)
				}
				if err := Sweep(dir); err != nil {
					t.Fatalf("twice: %v", err)
				}
				now := snapshot(t, dir)
				if slices.Contains([]string{"rollback true", "aside true", "swap false"}, at) {
					for _, name := range []string{"relay.db", "relay.db-wal", "relay.db-shm"} {
						if now[name] != was[name] {
							t.Errorf("%s: %d bytes; want it as it was", name, len(now[name]))
						}
					}
					if len(now) != len(was) {
						t.Errorf("got %q; want %q", sortedNames(now), sortedNames(was))
					}
					continue
				}
				if st := readState(t, dir); st.restores != 1 {
					t.Errorf("got %+v; want the new store", st)
				}
				kept := backuptest.NamesIn(t, filepath.Join(dir, rollback.FolderName))
				if len(kept) != 3 || len(now) != len(was)+1 { // the database and its two side files; relay.db is the new store
					t.Errorf("got %q; want the three files set aside together", sortedNames(now))
				}
				for i, suffix := range []string{"", "-shm", "-wal"} {
					if i < len(kept) && string(backuptest.ReadFile(t, filepath.Join(dir, rollback.FolderName, kept[i]))) != was["relay.db"+suffix] {
						t.Errorf("%s is not what stood there", kept[i])
					}
				}
			}
		})
	}
}

// The sweep does not follow a symbolic link that has the work folder's name.
func TestSweepRestoreLeavesOthersAlone(t *testing.T) {
	t.Parallel()
	dir, elsewhere := t.TempDir(), t.TempDir()
	if err := Sweep(dir); err != nil {
		t.Errorf("nothing there: %v", err)
	}
	backuptest.WriteFile(t, filepath.Join(elsewhere, "mine"), []byte("mine"))
	if err := os.Symlink(elsewhere, filepath.Join(dir, workFolder)); err != nil {
		t.Fatal(err)
	}
	if err := Sweep(dir); !errors.Is(err, backup.ErrRefused) || !strings.Contains(err.Error(), "move it away") {
		t.Errorf("a link: got %v; want a refusal", err)
	}
	if backuptest.NamesIn(t, elsewhere)[0] != "mine" {
		t.Error("the file behind the link is gone")
	}
}
