package restore

import (
	"context"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/revocation"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

var day2 = backuptest.Day0.Add(48 * time.Hour)

// storeWithNewerChanges returns a store as a kill leaves it, with its WAL, and an earlier backup. The
// backup lacks a queued message, a revocation, a longer sender list and a held item.
func storeWithNewerChanges(t testing.TB) (dir, file string) {
	t.Helper()
	dir, live := t.TempDir(), t.TempDir()
	s := backuptest.FilledStore(t, live)
	file = filepath.Join(t.TempDir(), "backup.db")
	if _, err := folderOf(t, s).Create(t.Context(), s, file, nil); err != nil {
		t.Fatal(err)
	}
	beta, alpha := backuptest.Key("beta").Public(), backuptest.Key("alpha")
	backuptest.PutItem(t, s, beta, "m4", 500)
	backuptest.PutItem(t, s, beta, "m5", 500)
	backuptest.Update(t, s, func(tx store.Tx) error {
		head, err := tx.Head(beta)
		if err != nil {
			return err
		}
		if err := tx.Hold(beta, head, backuptest.Day0, "op", "to look at"); err != nil {
			return err
		}
		if _, err := tx.Revoke(alpha.Public(), backuptest.Day0.Add(time.Hour)); err != nil {
			return err
		}
		senders := []wire.PublicKey{alpha.Public(), backuptest.Key("delta").Public()}
		record, sig := wire.MakeSenderList(backuptest.Key("beta"), senders, backuptest.Day0.Add(time.Hour))
		if err := tx.PutSenderList(store.SenderList{Target: beta, Senders: senders, IAT: backuptest.Day0.Add(time.Hour), Record: record, Sig: sig}); err != nil {
			return err
		}
		return tx.AppendLog(backuptest.Day0.Add(time.Hour), "backup", []byte(`{"n":1}`))
	})
	for _, name := range []string{"relay.db", "relay.db-wal", "relay.lock"} {
		backuptest.WriteFile(t, filepath.Join(dir, name), backuptest.ReadFile(t, filepath.Join(live, name)))
	}
	backuptest.WriteFile(t, filepath.Join(dir, "relay.key"), []byte("the key"))
	backuptest.WriteFile(t, filepath.Join(dir, "reserve"), make([]byte, 100))
	return dir, file
}

// copyDir copies a folder of regular files into a new temporary folder.
func copyDir(t testing.TB, from string) (to string) {
	t.Helper()
	to = t.TempDir()
	for name, b := range snapshot(t, from) {
		if err := os.MkdirAll(filepath.Dir(filepath.Join(to, name)), 0o700); err != nil {
			t.Fatal(err)
		}
		backuptest.WriteFile(t, filepath.Join(to, name), []byte(b))
	}
	return to
}

// snapshot returns the contents of the files below dir, by relative path.
func snapshot(t testing.TB, dir string) map[string]string {
	t.Helper()
	files := map[string]string{}
	if err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		name, err := filepath.Rel(dir, path)
		files[name] = string(backuptest.ReadFile(t, path))
		return err
	}); err != nil {
		t.Fatal(err)
	}
	return files
}

func sortedNames(files map[string]string) (list []string) {
	for name := range files {
		list = append(list, name)
	}
	slices.Sort(list)
	return list
}

// testOptions describe the restore of one file. If any of Access, Mail and Cutoff is set, they take
// the place of a bucket.
type testOptions struct {
	Options
	File     string
	warnings warningList
	Accept   func(Receipt, store.Reader) error

	Access func(ctx context.Context, backup store.Info) ([]revocation.Record, error)
	Mail   func(ctx context.Context, backup store.Info, has map[string]int64, add func([]store.Item) error) (losses []string, err error)
	Cutoff func() Cutoff
}

func (o testOptions) readRevocations(ctx context.Context, in store.Info) ([]revocation.Record, error) {
	if o.Access == nil {
		return nil, nil
	}
	return o.Access(ctx, in)
}

func (o testOptions) readMail(ctx context.Context, in store.Info, has map[string]int64, add func([]store.Item) error) ([]string, error) {
	if o.Mail == nil {
		return nil, nil
	}
	return o.Mail(ctx, in, has, add)
}

func (o testOptions) cutoff() Cutoff {
	if o.Cutoff == nil {
		return Cutoff{}
	}
	return o.Cutoff()
}

func (o testOptions) restorer() *restorer {
	r := newFileRestorer(o.File, o.Options)
	r.warnings, r.accept = o.warnings, o.Accept
	return r
}

func (o testOptions) bucket() bucketReader {
	if o.Access == nil && o.Mail == nil && o.Cutoff == nil {
		return nil
	}
	return o
}

func (o testOptions) prepare(ctx context.Context) (*preparedJob, error) {
	return o.restorer().prepareJob(ctx, o.bucket())
}

func runRestore(ctx context.Context, o testOptions) (Receipt, error) {
	return o.restorer().runJob(ctx, o.bucket())
}

func previewRestore(ctx context.Context, o testOptions) (Receipt, error) {
	o.DryRun, o.IsPlan = true, true
	return runRestore(ctx, o)
}

// restoreInto restores file while it holds the lock of dir.
func restoreInto(t testing.TB, dir, file string, change func(*testOptions)) (Receipt, error) {
	t.Helper()
	return withLock(t, dir, file, runRestore, change)
}

func withLock(t testing.TB, dir, file string, do func(context.Context, testOptions) (Receipt, error), change func(*testOptions)) (Receipt, error) {
	t.Helper()
	lock, err := sqlite.AcquireLock(t.Context(), dir, 0, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := lock.Release(); err != nil {
			t.Error(err)
		}
	}()
	o := testOptions{File: file, StoreDir: dir, Key: backuptest.RelayKey, Lock: lock, HadLock: true, Actor: "test", Version: "test", Now: testkit.NewClock(day2).Now}
	if change != nil {
		change(&o)
	}
	return do(t.Context(), o)
}

// storeState summarises a store's contents and epoch, for comparisons.
type storeState struct {
	contents, epoch string
	restores        int
	held            int64
}

func readState(t testing.TB, dir string) (st storeState) {
	t.Helper()
	scratch := t.TempDir()
	for _, suffix := range []string{"", "-wal", "-journal"} {
		if b, err := os.ReadFile(filepath.Join(dir, "relay.db"+suffix)); err == nil {
			backuptest.WriteFile(t, filepath.Join(scratch, "relay.db"+suffix), b)
		}
	}
	path := filepath.Join(scratch, "relay.db")
	if err := sqlite.Checkpoint(path); err != nil {
		t.Errorf("the store does not open: %v", err)
		return st
	}
	f, err := sqlite.OpenFile(path, "")
	if err != nil {
		t.Errorf("the store does not open: %v", err)
		return st
	}
	defer f.Close()
	if err := f.Check(t.Context()); err != nil {
		t.Errorf("the store does not agree with itself: %v", err)
	}
	c, err := f.Contents(t.Context(), sqlite.ContentsOptions{Wires: true})
	if err != nil {
		t.Error(err)
	}
	st = storeState{contents: backup.Contents(c), epoch: f.Info().Epoch, held: c.Parts[sqlite.PartHeld].Rows}
	if err := f.View(func(r store.Reader) error {
		lines, err := r.Log("restore", 0, 100)
		st.restores = len(lines)
		return err
	}); err != nil {
		t.Error(err)
	}
	return st
}

// stateAfterRestore returns the state that restoring file over a copy of dir produces.
func stateAfterRestore(t testing.TB, dir, file string) storeState {
	t.Helper()
	dir = copyDir(t, dir)
	if _, err := restoreInto(t, dir, file, nil); err != nil {
		t.Fatal(err)
	}
	return readState(t, dir)
}

// heldAgain is what a recovery says about the held item in the backup of storeWithNewerChanges.
const heldAgain = "1 item is held again, because a release may have been lost; to see held mail, run agentmbx relay admin quarantine list --kind held; " +
	`if you had released it, run agentmbx relay admin quarantine release TARGET SEQ --reason TEXT; held: 1 for "beta" (reason "to look at")`

// folderOf returns the backup folder of s, with a fixed clock.
func folderOf(t testing.TB, s *sqlite.Store) *backup.Folder {
	t.Helper()
	return &backup.Folder{Dir: filepath.Join(s.Dir(), "backups"), StoreDir: s.Dir(), Key: backuptest.RelayKey, Keep: 7, Version: "test",
		Log: slog.New(slog.DiscardHandler), Now: testkit.NewClock(backuptest.Day0).Now}
}

// takeBackup creates a numbered backup.
func takeBackup(t testing.TB, f *backup.Folder, s backup.Source) backup.Manifest {
	t.Helper()
	r, err := f.Create(t.Context(), s, "", nil)
	if err != nil {
		t.Fatal(err)
	}
	return r
}
