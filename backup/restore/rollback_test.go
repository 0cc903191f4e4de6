package restore

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
	"github.com/agentmbx/agentmbx/backup/internal/rollback"
	"github.com/agentmbx/agentmbx/relay/store"
)

// A restore merges the changes that must not be undone and keeps the replaced store, which
// can be restored in turn.
func TestRestoreAndRollback(t *testing.T) {
	t.Parallel()
	dir, file := storeWithNewerChanges(t)
	old := readState(t, dir)
	r, err := restoreInto(t, dir, file, nil)
	if err != nil {
		t.Fatal(err)
	}
	if c := r.Carried; c.Revocations != 1 || c.SenderLists != 1 || c.SeqFloors != 1 || c.EncAds != 0 || c.EncAdRecords != 0 || c.Held != 1 || c.Mail != 1 || r.NewerMail != 0 {
		t.Errorf("carried: got %+v, %d newer; want one revocation, list, floor, held item and newer message", c, r.NewerMail)
	}
	if r.From != old.epoch || r.To == old.epoch || r.BackupEpoch != old.epoch || r.AgeSeconds != 48*3600 || r.Before == nil || r.Before.Items != 22 || r.After.Items != 22 {
		t.Errorf("got %+v; want the epochs, the age and the counts of both", r)
	}
	now := readState(t, dir)
	if now.epoch != r.To || now.restores != 1 || now.held != 2 || now.contents != old.contents {
		t.Errorf("got %+v; want the receipt's epoch, the restore in the log, and every change since the backup", now)
	}
	if got := sortedNames(snapshot(t, dir)); !slices.Equal(got, []string{"relay.db", "relay.key", "relay.lock", "reserve",
		"rollback/" + filepath.Base(r.Rollback), "rollback/" + filepath.Base(r.Rollback) + ".json"}) {
		t.Errorf("got %q in the folder; want the store, the replaced one and nothing else", got)
	}
	for path, mode := range map[string]fs.FileMode{r.Rollback: 0o600, r.Rollback + ".json": 0o600, filepath.Dir(r.Rollback): 0o700, filepath.Join(dir, "relay.db"): 0o600} {
		if st, err := os.Stat(path); err != nil || st.Mode().Perm() != mode {
			t.Errorf("%s: got %v, %v; want mode %o", path, st.Mode(), err, mode)
		}
	}
	rep, err := backup.Verify(t.Context(), r.Rollback, backup.VerifyOptions{Key: backuptest.RelayKey})
	if err != nil || !rep.Good || rep.SHA256 != r.RollbackSHA || rep.Bytes != r.RollbackBytes {
		t.Errorf("rollback: got %v, %s, %v; want a good file with the hash that was told", rep.Fault(), rep.SHA256, err)
	}
	if want := "agentmbx relay restore " + r.Rollback + " --store-dir " + dir; r.Undo != want {
		t.Errorf("undo: got %q; want %q", r.Undo, want)
	}
	// Use the restored store as a relay would, then roll back.
	s := backuptest.OpenFixedStore(t, dir)
	backuptest.Update(t, s, func(tx store.Tx) error { return tx.AppendLog(day2, "backup", []byte("{}")) })
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	back, err := restoreInto(t, dir, r.Rollback, nil)
	if err != nil {
		t.Fatal(err)
	}
	if back.From != r.To || back.Carried.Revocations != 0 || back.NewerMail != 0 {
		t.Errorf("rollback: got from %s, %+v; want %s and no revocation", back.From, back.Carried, r.To)
	}
	if again := readState(t, dir); again.held != old.held || again.restores != 2 || again.epoch == old.epoch {
		t.Errorf("got %+v; want what stood before, under a third epoch", again)
	}
}

// Only the first and the newest rollback copies are kept, and unknown files are never removed.
func TestRollbacksAreBounded(t *testing.T) {
	t.Parallel()
	dir, file := storeWithNewerChanges(t)
	var made []string
	mustMkdir(t, filepath.Join(dir, rollback.FolderName))
	for _, name := range []string{"relay-20200101T000000Z-abcdef01.db", "mine.db", "relay-20200101T000000Z-abcdef01.db.txt"} {
		backuptest.WriteFile(t, filepath.Join(dir, rollback.FolderName, name), []byte("of others"))
	}
	for range keepRollbacks + 2 {
		r, err := restoreInto(t, dir, file, nil) // names must differ although the clock is fixed
		if err != nil {
			t.Fatal(err)
		}
		made = append(made, filepath.Base(r.Rollback))
		if i := len(made) - keepRollbacks; i > 0 && !slices.Equal(r.Removed, []string{filepath.Join(dir, rollback.FolderName, made[i])}) {
			t.Errorf("removed: got %q; want %s", r.Removed, made[i])
		}
	}
	var kept []string
	for _, name := range backuptest.NamesIn(t, filepath.Join(dir, rollback.FolderName)) {
		if slices.Contains(made, name) {
			kept = append(kept, name)
		}
	}
	want := slices.Sorted(slices.Values(slices.Concat(made[:1], made[3:])))
	slices.Sort(kept)
	if !slices.Equal(kept, want) {
		t.Errorf("kept: got %q; want the first and the newest: %q", kept, want)
	}
	if n := len(backuptest.NamesIn(t, filepath.Join(dir, rollback.FolderName))); n != 3+2*keepRollbacks {
		t.Errorf("got %d files; want those of others too", n)
	}
}

// On a file system without hard links, the replaced store is copied.
func TestRestoreWithoutLinks(t *testing.T) {
	t.Parallel()
	dir, file := storeWithNewerChanges(t)
	was := readState(t, dir)
	r, err := restoreInto(t, dir, file, func(o *testOptions) { o.link = noLinks })
	if err != nil {
		t.Fatal(err)
	}
	if rep, err := backup.Verify(t.Context(), r.Rollback, backup.VerifyOptions{Key: backuptest.RelayKey}); err != nil || !rep.Good || rep.SHA256 != r.RollbackSHA || rep.Info.Epoch != was.epoch {
		t.Errorf("got %v, %s; want the replaced store", err, rep.Fault())
	}
	// A restored store that no relay has opened also yields a good rollback copy.
	if r, err = restoreInto(t, dir, file, nil); err != nil {
		t.Fatal(err)
	}
	if rep, err := backup.Verify(t.Context(), r.Rollback, backup.VerifyOptions{Key: backuptest.RelayKey}); err != nil || !rep.Good {
		t.Errorf("got %v, %s; want a good file", err, rep.Fault())
	}
}

// The rollback copy that was just restored is kept, even if it was reached through a link.
func TestRollbackByAnotherPathIsKept(t *testing.T) {
	t.Parallel()
	dir, file := storeWithNewerChanges(t)
	var second string // the next to be removed
	for i := range keepRollbacks {
		r, err := restoreInto(t, dir, file, nil)
		if err != nil {
			t.Fatal(err)
		}
		if i == 1 {
			second = r.Rollback
		}
	}
	link := filepath.Join(t.TempDir(), "link")
	if err := os.Symlink(dir, link); err != nil {
		t.Fatal(err)
	}
	if _, err := restoreInto(t, dir, filepath.Join(link, rollback.FolderName, filepath.Base(second)), nil); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Lstat(second); err != nil {
		t.Errorf("got %v; want it kept", err)
	}
}
