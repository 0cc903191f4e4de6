package backup

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"testing"

	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
)

func TestUnusableBackupIsNotDamaged(t *testing.T) {
	s := filledStore(t, t.TempDir())
	for name, change := range map[string]func(file string){
		"a program has it open": func(file string) { backuptest.WriteFile(t, file+"-shm", nil) },
		"newer manifest": func(file string) {
			backuptest.WriteFile(t, file+".json", bytes.Replace(backuptest.ReadFile(t, file+".json"), []byte(`"v": 1`), []byte(`"v": 2`), 1))
		},
		"newer schema": func(file string) {
			execSQL(t, file, "UPDATE meta SET v = 999 WHERE k = 'schema_version'")
			if err := os.Remove(file + ".json"); err != nil {
				t.Fatal(err)
			}
		},
	} {
		f := folderOf(t, s)
		f.Dir = t.TempDir()
		file := takeBackup(t, f, s).File
		change(file)
		r, err := Verify(t.Context(), file, VerifyOptions{})
		if err != nil || r.Good || r.Damage() != "" || r.Verdict() != "could not be checked" {
			t.Errorf("%s: got %v, damage %q, %q; want that it could not be checked", name, err, r.Damage(), r.Verdict())
		}
		if _, err := restoreInto(t, t.TempDir(), file, nil); !errors.Is(err, ErrUnchecked) || Damaged(err) {
			t.Errorf("%s: restore: got %v; want that it could not be checked", name, err)
		}
	}
}

// padded returns a store whose verification needs more than SQLite's cache for sorting.
func padded(t *testing.T, rows int) *sqlite.Store {
	dir := t.TempDir()
	if err := filledStore(t, dir).Close(); err != nil {
		t.Fatal(err)
	}
	execSQL(t, dir+"/"+sqlite.FileName, fmt.Sprintf(`WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < %d)
		INSERT INTO dedup (sender_pubkey, item_id, target_pubkey, wire_hash, seq, accepted_at)
		SELECT randomblob(32), printf('%%026d', i), zeroblob(32), zeroblob(32), i, 1 FROM n`, rows))
	return openStore(t, dir)
}
