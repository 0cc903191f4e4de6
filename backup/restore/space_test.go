package restore

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
)

// A restore and its dry run require one copy of the backup and a journal, however
// large the current store is.
func TestRestoreRequiresOneCopy(t *testing.T) {
	t.Parallel()
	base, id := t.TempDir(), backuptest.NewIdentity(t)
	s := backuptest.FilledStore(t, base)
	f := folderOf(t, s)
	f.Dir = filepath.Join(t.TempDir(), "backups")
	plain := takeBackup(t, f, s)
	f.Recipients = []age.Recipient{id.Recipient()}
	encrypted := takeBackup(t, f, s)
	f.Compress = true
	compressed, withoutManifest := takeBackup(t, f, s), takeBackup(t, f, s)
	if err := os.Remove(withoutManifest.File + ".json"); err != nil || !compressed.Compressed() {
		t.Fatalf("got %v, %+v; want a compressed backup", err, compressed)
	}
	backuptest.PutItem(t, s, backuptest.Key("beta").Public(), "large", 4<<20)
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	for _, m := range []backup.Manifest{plain, encrypted, compressed, withoutManifest} {
		size := max(m.Bytes, m.PlainBytes)
		for _, do := range []func(context.Context, testOptions) (Receipt, error){previewRestore, runRestore} {
			for free, want := range map[int64]error{size - 1: backup.ErrNoSpace, size + journalEstimate: nil} {
				dir := copyDir(t, base)
				before, err := backuptest.FolderBytes(dir)
				if err != nil {
					t.Fatal(err)
				}
				var stages []string
				var used int64
				left := func(string) (int64, error) {
					now, err := backuptest.FolderBytes(dir)
					used = max(used, now-before)
					return free - (now - before), err
				}
				_, err = withLock(t, dir, m.File, do, func(o *testOptions) {
					o.Identities, o.Free = []age.Identity{id}, left
					o.Progress = func(stage string, _, _ int64) { stages = append(stages, stage) }
					o.onStep = func(string, bool) error { _, err := left(dir); return err }
				})
				if !errors.Is(err, want) || want == nil && used > free {
					t.Errorf("%s with %d bytes free: got %v after using %d; want %v", m.File, free, err, used, want)
				}
				if slices.Contains(stages, "decrypt") {
					t.Errorf("got the stages %q; want no decryption apart from the copy", slices.Compact(stages))
				}
			}
		}
	}
}

// The upgrade of an older backup rewrites its dedup table, which takes space too.
func TestRestoreRequiresSpaceForTheUpgrade(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "old.db")
	backuptest.ExecSQL(t, file, string(backuptest.ReadFile(t, "../../relay/store/sqlite/testdata/schema_006.sql")), "PRAGMA application_id = 0x4d425852",
		`WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 10000)
		INSERT INTO dedup SELECT zeroblob(32), format('%026d', i), zeroblob(32), zeroblob(32), i, i FROM n`,
		"DELETE FROM sender_lists; DELETE FROM listed_senders; DELETE FROM enc_ads; DELETE FROM enc_ad_records; DELETE FROM rotations") // unsigned
	report, err := backup.Verify(t.Context(), file, backup.VerifyOptions{})
	if err != nil || !report.Good {
		t.Fatal(err, report.Fault())
	}
	upgrade := sqlite.RestoreSpace(report.Info.Schema, report.Rows)
	plain := report.Bytes + journalEstimate + 1024 // with the lock file
	for free, want := range map[int64]error{plain: backup.ErrNoSpace, plain + upgrade: nil} {
		dir := t.TempDir()
		_, err := restoreInto(t, dir, file, func(o *testOptions) {
			o.Key = report.Info.RelayKey
			o.Free = func(string) (int64, error) { used, err := backuptest.FolderBytes(dir); return free - used, err }
		})
		if used, _ := backuptest.FolderBytes(dir); !errors.Is(err, want) || used > free {
			t.Errorf("with %d bytes free: got %v after using %d; want %v", free, err, used, want)
		}
	}
}
