package restore

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
)

// A report replaces the verification only if it is good and the file is unchanged.
func TestRestoreOfAVerifiedBackup(t *testing.T) {
	t.Parallel()
	_, file := storeWithNewerChanges(t)
	verify := func() *backup.Report {
		report, err := backup.Verify(t.Context(), file, backup.VerifyOptions{})
		if err != nil {
			t.Fatal(err)
		}
		return &report
	}
	var stages []string
	restore := func(report *backup.Report) error {
		_, err := restoreInto(t, t.TempDir(), file, func(o *testOptions) {
			o.Verified, o.Progress = report, func(stage string, _, _ int64) { stages = append(stages, stage) }
		})
		return err
	}
	good := verify()
	if err := restore(good); err != nil || slices.Contains(stages, "items") {
		t.Errorf("got %v after the stages %q; want a restore without a second verification", err, stages)
	}
	backuptest.Flip(t, file, backuptest.UnusedOffset(t, file), 1)
	if err := restore(good); !errors.Is(err, backup.ErrBad) || !strings.Contains(err.Error(), "changed during the restore") {
		t.Errorf("changed after the report: got %v; want ErrBad", err)
	}
	if err := restore(verify()); !errors.Is(err, backup.ErrBad) || !strings.Contains(err.Error(), backup.CheckSHA256) {
		t.Errorf("a bad report: got %v; want ErrBad", err)
	}
}

// Restore verifies its copy of a backup, and must refuse it as Verify refuses the original.
//
//test:slow
func TestRestoreRefusesEachBadFile(t *testing.T) {
	t.Parallel()
	s := backuptest.FilledStore(t, t.TempDir())
	good := takeBackup(t, folderOf(t, s), s)
	for _, c := range backuptest.BadFiles {
		if c.Without == "" || c.Without == "file" || c.Without == "relay key" { // not the content's fault
			continue
		}
		t.Run(c.Name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "backup.db")
			backuptest.WriteFile(t, path, backuptest.ReadFile(t, good.File))
			c.Spoil(t, path)
			report, err := backup.Verify(t.Context(), path, backup.VerifyOptions{})
			if err != nil || report.Good {
				t.Fatalf("got good %v, %v; want a bad file", report.Good, err)
			}
			for _, free := range []int64{0, 1 << 30} {
				dir := t.TempDir()
				_, err := restoreInto(t, dir, path, func(o *testOptions) { o.Free = func(string) (int64, error) { return free, nil } })
				if !errors.Is(err, backup.ErrBad) || !strings.Contains(err.Error(), report.Fault()) || len(snapshot(t, dir)) != 1 {
					t.Errorf("with %d bytes free: got %v and %q; want %q and only the lock file", free, err, backuptest.NamesIn(t, dir), report.Fault())
				}
			}
		})
	}
}

// A merge that fails its final check is discarded, and a forced restore starts again
// from the backup.
func TestRestoreRetriesFromAFreshCopy(t *testing.T) {
	t.Parallel()
	base, file := storeWithNewerChanges(t)
	for _, force := range []bool{false, true} {
		dir := copyDir(t, base)
		before := readState(t, dir)
		_, err := restoreInto(t, dir, file, func(o *testOptions) {
			o.Force, o.onStep = force, func(name string, done bool) error {
				if name == "renew" && !done {
					backuptest.ExecSQL(t, filepath.Join(dir, workFolder, "relay.db"), "UPDATE shares SET bytes = bytes + 1")
				}
				return nil
			}
		})
		after := readState(t, dir)
		if force && (err != nil || after.restores != 1) || !force && (!errors.Is(err, backup.ErrRefused) || after != before) {
			t.Errorf("force %v: got %v and %+v; want one restore if forced, and otherwise a refusal", force, err, after)
		}
	}
}

func TestUnusableBackupIsNotDamaged(t *testing.T) {
	s := backuptest.FilledStore(t, t.TempDir())
	for name, change := range map[string]func(file string){
		"a program has it open": func(file string) { backuptest.WriteFile(t, file+"-shm", nil) },
		"newer manifest": func(file string) {
			backuptest.WriteFile(t, file+".json", bytes.Replace(backuptest.ReadFile(t, file+".json"), []byte(`"v": 1`), []byte(`"v": 2`), 1))
		},
		"newer schema": func(file string) {
			backuptest.ExecSQL(t, file, "UPDATE meta SET v = 999 WHERE k = 'schema_version'")
			if err := os.Remove(file + ".json"); err != nil {
				t.Fatal(err)
			}
		},
	} {
		f := folderOf(t, s)
		f.Dir = t.TempDir()
		file := takeBackup(t, f, s).File
		change(file)
		r, err := backup.Verify(t.Context(), file, backup.VerifyOptions{})
		if err != nil || r.Good || r.Damage() != "" || r.Verdict() != "could not be checked" {
			t.Errorf("%s: got %v, damage %q, %q; want that it could not be checked", name, err, r.Damage(), r.Verdict())
		}
		if _, err := restoreInto(t, t.TempDir(), file, nil); !errors.Is(err, backup.ErrUnchecked) || backup.Damaged(err) {
			t.Errorf("%s: restore: got %v; want that it could not be checked", name, err)
		}
	}
}
