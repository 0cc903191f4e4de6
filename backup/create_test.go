package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
	"github.com/agentmbx/agentmbx/backup/internal/space"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// A backup is one self-contained file with an accurate manifest.
func TestCreate(t *testing.T) {
	s := backuptest.FilledStore(t, t.TempDir())
	f := folderOf(t, s)
	stages := map[string]bool{}
	r, err := f.Create(t.Context(), s, "", func(stage string, done, total int64) { stages[stage] = true })
	if err != nil {
		t.Fatal(err)
	}
	const name = "relay-20261130T031700Z-000001.db"
	if got := backuptest.NamesIn(t, f.Dir); !reflect.DeepEqual(got, []string{name, name + ".json"}) {
		t.Errorf("got %v in the folder; want the backup and its receipt", got)
	}
	for path, mode := range map[string]fs.FileMode{f.Dir: 0o700 | fs.ModeDir, r.File: 0o600, r.File + ".json": 0o600} {
		if st, err := os.Stat(path); err != nil || st.Mode() != mode {
			t.Errorf("%s: got %v, %v; want %v", path, st.Mode(), err, mode)
		}
	}
	b := backuptest.ReadFile(t, r.File)
	if r.Bytes != int64(len(b)) || r.SHA256 != wire.HashHex(b) {
		t.Errorf("got %d bytes, %s; want %d, %s", r.Bytes, r.SHA256, len(b), wire.HashHex(b))
	}
	if r.N != 1 || r.Items != 20 || r.Enrolments != 2 || r.Fingerprint != backuptest.RelayKey.Fingerprint() || !r.Verified || r.Epoch == "" || r.Encrypted {
		t.Errorf("got %+v; want number 1, 20 items, 2 hosts, verified", r)
	}
	if want := "agentmbx relay restore " + r.File + " --store-dir " + s.Dir(); r.Restore != want {
		t.Errorf("got command %q; want %q", r.Restore, want)
	}
	if on, err := ReadManifest(r.File); err != nil || on.key != backuptest.RelayKey || on.SHA256 != r.SHA256 || !on.At.Equal(backuptest.Day0) {
		t.Errorf("receipt: got %+v, %v; want what was answered", on, err)
	}
	for _, stage := range []string{"copy", "verify: read", "verify: items"} {
		if !stages[stage] {
			t.Errorf("got stages %v; want %s among them", stages, stage)
		}
	}
	if next := takeBackup(t, f, s); next.N != 2 || next.Contents != r.Contents {
		t.Errorf("got number %d, contents %s; want 2 and the same contents", next.N, next.Contents)
	}
}

// A backup to a named file has no number and never overwrites a file.
func TestCreateToAFile(t *testing.T) {
	s := backuptest.FilledStore(t, t.TempDir())
	f := folderOf(t, s)
	dir := t.TempDir()
	file := filepath.Join(dir, "it's mine.db")
	r, err := f.Create(t.Context(), s, file, nil)
	if err != nil || r.N != 0 || r.File != file || !strings.Contains(r.Restore, `it'\''s mine.db' --store-dir`) {
		t.Errorf("got %+v, %v; want number 0 at %s and a quoted command", r, err, file)
	}
	if got := backuptest.NamesIn(t, dir); len(got) != 2 {
		t.Errorf("got %v; want the file and its receipt", got)
	}
	before := backuptest.ReadFile(t, file)
	backuptest.WriteFile(t, filepath.Join(dir, "receipt only.db.json"), []byte("{}"))
	backuptest.WriteFile(t, filepath.Join(dir, "a file"), nil)
	if err := os.Symlink(filepath.Join(dir, "nowhere"), filepath.Join(dir, "link.db")); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		name, file string
		want       error
	}{
		{"a file that exists", file, ErrExists},
		{"a receipt that exists", filepath.Join(dir, "receipt only.db"), ErrExists},
		{"a dangling link", filepath.Join(dir, "link.db"), ErrExists},
		{"a folder", dir, ErrExists},
		{"no folder", filepath.Join(dir, "none", "x.db"), fs.ErrNotExist},
		{"a file as its folder", filepath.Join(dir, "a file", "x.db"), ErrRefused},
		{"a relative path", "x.db", ErrRefused},
		{"a receipt's name", filepath.Join(dir, "x.json"), ErrRefused},
		{"an unfinished file's name", filepath.Join(dir, "x.partial"), ErrRefused},
		{"the store's database", filepath.Join(s.Dir(), "relay.db"), ErrRefused},
		{"the store's log", filepath.Join(s.Dir(), "relay.db-journal"), ErrRefused},
	} {
		was := backuptest.NamesIn(t, dir)
		if _, err := f.Create(t.Context(), s, c.file, nil); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v; want %v", c.name, err, c.want)
		}
		if got := backuptest.NamesIn(t, dir); !reflect.DeepEqual(got, was) {
			t.Errorf("%s: got %v; want %v, as before", c.name, got, was)
		}
	}
	if string(backuptest.ReadFile(t, file)) != string(before) {
		t.Error("the backup changed")
	}
}

// failingSource is a Source whose Copy method the test replaces.
type failingSource struct {
	Source
	copy func(path string) error
}

func (f failingSource) Copy(_ context.Context, path string, _ sqlite.CopyOptions) error {
	return f.copy(path)
}

// A failed backup leaves no files behind and does not change earlier backups.
func TestCreateFails(t *testing.T) {
	s := backuptest.FilledStore(t, t.TempDir())
	f := folderOf(t, s)
	first := takeBackup(t, f, s)
	want := backuptest.NamesIn(t, f.Dir)
	ctx, stop := context.WithCancel(t.Context())
	copied := func(change func(path string)) func(string) error {
		return func(path string) error {
			if err := s.Copy(t.Context(), path, sqlite.CopyOptions{}); err != nil {
				return err
			}
			change(path)
			return nil
		}
	}
	for _, c := range []struct {
		name string
		copy func(path string) error
		want error
		says string
	}{
		{"the disk is full", func(string) error { return syscall.ENOSPC }, ErrNoSpace, "the disk filled up"},
		{"the disk is full, as the store says it", func(string) error { return store.ErrFull }, ErrNoSpace, "the disk filled up"},
		{"a read-only disk", func(string) error { return syscall.EROFS }, syscall.EROFS, ""},
		{"the copy is damaged", copied(func(path string) { backuptest.Flip(t, path, 20_000, 20) }), ErrBad, "failed verification"},
		{"the copy is of another store", func(path string) error {
			return backuptest.OtherStore(t, backuptest.Key("another").Public()).Copy(t.Context(), path, sqlite.CopyOptions{})
		}, ErrBad, "another relay's store"},
		{"it is stopped", copied(func(string) { stop() }), context.Canceled, ""},
	} {
		_, err := f.Create(ctx, failingSource{s, c.copy}, "", nil)
		if !errors.Is(err, c.want) || !strings.Contains(err.Error(), c.says) {
			t.Errorf("%s: got %v; want %v with %q", c.name, err, c.want, c.says)
		}
		if got := backuptest.NamesIn(t, f.Dir); !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %v; want %v", c.name, got, want)
		}
	}
	// Fail each step after the copy by putting a folder at the path that it needs.
	for _, obstacle := range []string{".json", ".json" + f.partialSuffix()} {
		path := filepath.Join(f.Dir, f.backupName(backuptest.Day0, 2))
		f.onStep = func(step string) {
			if step == "verify" {
				if err := os.Mkdir(path+obstacle, 0o700); err != nil {
					t.Fatal(err)
				}
			}
		}
		if _, err := f.Create(t.Context(), s, "", nil); !errors.Is(err, fs.ErrExist) && !errors.Is(err, ErrExists) {
			t.Errorf("a folder at %q: got %v; want an error that it exists", obstacle, err)
		}
		if err := os.Remove(path + obstacle); err != nil {
			t.Error(err)
		}
		if got := backuptest.NamesIn(t, f.Dir); !reflect.DeepEqual(got, want) {
			t.Errorf("a folder at %q: got %v; want %v", obstacle, got, want)
		}
	}
	f.onStep = nil
	if r := takeBackup(t, f, s); r.N != 2 || r.N <= first.N {
		t.Errorf("got number %d; want 2", r.N)
	}
}

// Backups are ordered by number, even if the clock is wrong.
func TestCreateWithTheClockBack(t *testing.T) {
	s := backuptest.FilledStore(t, t.TempDir())
	f := folderOf(t, s)
	f.Keep = 1
	takeBackup(t, f, s)
	f.Now = testkit.NewClock(backuptest.Day0.Add(-2 * time.Hour)).Now
	back := takeBackup(t, f, s)
	f.Now = testkit.NewClock(backuptest.Day0.AddDate(0, 0, 40)).Now
	ahead := takeBackup(t, f, s)
	f.Now = testkit.NewClock(backuptest.Day0).Now
	last := takeBackup(t, f, s)
	if back.N != 2 || ahead.N != 3 || last.N != 4 {
		t.Errorf("got numbers %d, %d, %d; want 2, 3, 4", back.N, ahead.N, last.N)
	}
	if _, err := f.Prune(t.Context()); err != nil {
		t.Fatal(err)
	}
	list, err := f.List(t.Context())
	if err != nil || len(list) != 1 || list[0].Receipt.N != 4 || !list[0].Verified {
		t.Errorf("got %+v, %v; want number 4 alone", list, err)
	}
}

// Free space is checked before anything is written. Older backups are removed if that frees
// enough, but never the newest.
func TestCreateWithoutFreeSpace(t *testing.T) {
	s := backuptest.FilledStore(t, t.TempDir())
	f := folderOf(t, s)
	for range 3 {
		takeBackup(t, f, s)
	}
	want := backuptest.NamesIn(t, f.Dir)
	z, err := s.Size(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	need := z.Data + z.Log - z.Reusable + space.Reserved(0)
	free := int64(1) // the error rounds it down
	f.Free = func(string) (int64, error) { return free, nil }

	if _, err := f.Create(t.Context(), s, "", nil); !errors.Is(err, ErrNoSpace) || !strings.Contains(err.Error(), space.Mebibytes(need)) || !strings.Contains(err.Error(), "0 MiB free") {
		t.Errorf("nothing free: got %v; want what is needed and what is free", err)
	}
	if _, err := f.Create(t.Context(), s, filepath.Join(t.TempDir(), "x.db"), nil); !errors.Is(err, ErrNoSpace) {
		t.Errorf("to a file: got %v; want ErrNoSpace", err)
	}
	if got := backuptest.NamesIn(t, f.Dir); !reflect.DeepEqual(got, want) {
		t.Errorf("got %v; want %v: what cannot help is not removed", got, want)
	}
	list, err := f.List(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	free = need - list[2].Receipt.Bytes - 1 // removing one backup frees one byte too little
	r, err := f.Create(t.Context(), s, "", nil)
	if err != nil || r.N != 4 {
		t.Fatalf("got %+v, %v; want number 4", r, err)
	}
	if list, err := f.List(t.Context()); err != nil || len(list) != 2 || list[1].Receipt.N != 3 {
		t.Errorf("got %+v, %v; want the new one and number 3", list, err)
	}
	f.Free = func(string) (int64, error) { return 0, errors.New("no such device") }
	if _, err := f.Create(t.Context(), s, "", nil); err == nil || !strings.Contains(err.Error(), "no such device") {
		t.Errorf("got %v; want why the free space is unknown", err)
	}
}

// limitedChild runs createChild with a file size limit and expects it to fail. Its
// arguments are the store's folder, the limit and the recipient.
func limitedChild(args []string) error {
	if err := backuptest.LimitFileSize(args[1]); err != nil {
		return err
	}
	if err := createChild([]string{args[0], "", "", "0", args[2]}); err == nil {
		return errors.New("the backup was taken")
	}
	return nil
}

// If any write runs out of space, the new backup is removed and earlier ones are kept.
func TestCreateWritesFail(t *testing.T) {
	dir := t.TempDir()
	s := backuptest.FilledStore(t, dir)
	f := folderOf(t, s)
	r := takeBackup(t, f, s)
	want := backuptest.NamesIn(t, f.Dir)
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	id := backuptest.NewIdentity(t)
	for _, recipient := range []string{"", id.Recipient().String()} {
		for _, limit := range []int64{8192, r.Bytes / 2, r.Bytes - 1, r.Bytes} {
			if limit == r.Bytes && recipient == "" {
				continue // the unencrypted backup fits
			}
			backuptest.RunChild(t, "limited", dir, fmt.Sprint(limit), recipient)
			if got := backuptest.NamesIn(t, f.Dir); !reflect.DeepEqual(got, want) {
				t.Errorf("no file over %d bytes, encrypted %v: got %v; want %v", limit, recipient != "", got, want)
			}
		}
	}
	if report, err := Verify(t.Context(), r.File, VerifyOptions{Key: backuptest.RelayKey}); err != nil || !report.Good {
		t.Errorf("got %+v, %v; want the backup before it good", report, err)
	}
}

// A power cut can keep a backup or its manifest and lose the other.
func TestHalfOfABackupDoesNotBlockTheNext(t *testing.T) {
	t.Parallel()
	for _, lost := range []string{"", manifestSuffix} {
		s := backuptest.FilledStore(t, t.TempDir())
		f := folderOf(t, s)
		first := takeBackup(t, f, s)
		if err := os.Remove(first.File + lost); err != nil {
			t.Fatal(err)
		}
		if next := takeBackup(t, f, s); !next.Verified || !next.At.Equal(first.At) {
			t.Errorf("without %s: got %+v; want a verified backup in the same second", first.File+lost, next)
		}
	}
}
