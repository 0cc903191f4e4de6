package backup

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
)

// Foreign or edited manifests do not affect numbering. A new backup follows this relay's
// newest one, is listed as verified and is pruned as usual.
func TestNumberingIgnoresForeignManifests(t *testing.T) {
	s := backuptest.FilledStore(t, t.TempDir())
	another := backuptest.Key("another").Public()
	theirs := func(r *Manifest) { r.RelayKey, r.Fingerprint = another.String(), another.Fingerprint() }
	for name, plant := range map[string]func(f *Folder){
		"another relay's, under a free name": func(f *Folder) { f.addFakeAt(t, filepath.Join(f.Dir, "theirs.db"), 1<<50-1, theirs) },
		"another relay's, in our way": func(f *Folder) {
			f.addFakeAt(t, filepath.Join(f.Dir, f.backupName(backuptest.Day0, maxBackupNumber)), maxBackupNumber, theirs)
		},
		"one that cannot be read": func(f *Folder) {
			backuptest.WriteFile(t, filepath.Join(f.Dir, f.backupName(backuptest.Day0, maxBackupNumber)+".json"), []byte("{"))
		},
		"ours, under a free name": func(f *Folder) { f.addFakeAt(t, filepath.Join(f.Dir, "ours.db"), maxBackupNumber, nil) },
		"ours, edited":            func(f *Folder) { f.addFake(t, 7, func(r *Manifest) { r.N = maxBackupNumber }) },
		"ours, edited beyond":     func(f *Folder) { f.addFake(t, 7, func(r *Manifest) { r.N = maxBackupNumber + 1 }) },
		"ours, renamed": func(f *Folder) {
			f.addFakeAt(t, filepath.Join(f.Dir, f.backupName(backuptest.Day0, maxBackupNumber)), 7, nil)
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := fakeFolder(t, 1)
			plant(f)
			strange := backuptest.NamesIn(t, f.Dir)
			for n := int64(1); n <= 3; n++ {
				if r := takeBackup(t, f, s); r.N != n || numberInName(filepath.Base(r.File)) != n {
					t.Fatalf("got number %d in %s; want %d", r.N, r.File, n)
				}
			}
			list, err := f.List(t.Context())
			if err != nil || len(countedBackups(list)) != 3 {
				t.Fatalf("got %+v, %v; want three that count", list, err)
			}
			for _, e := range list {
				if e.Receipt.N > 3 && e.Problem == "" {
					t.Errorf("got %+v; want its problem told", e)
				}
			}
			if _, err := f.Prune(t.Context()); err != nil {
				t.Fatal(err)
			}
			last := f.backupName(backuptest.Day0, 3)
			if got := backuptest.NamesIn(t, f.Dir); len(got) != len(strange)+2 || !strings.Contains(fmt.Sprint(got), last) {
				t.Errorf("got %v; want %v and number 3", got, strange)
			}
		})
	}
	f := fakeFolder(t, 1)
	f.addFakeAt(t, filepath.Join(f.Dir, f.backupName(backuptest.Day0, maxBackupNumber)), maxBackupNumber, nil)
	was := backuptest.NamesIn(t, f.Dir)
	if _, err := f.Create(t.Context(), s, "", nil); !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), "move it and its manifest out") {
		t.Errorf("no number left: got %v; want a refusal that says what to do", err)
	}
	if got := backuptest.NamesIn(t, f.Dir); !reflect.DeepEqual(got, was) {
		t.Errorf("got %v; want %v", got, was)
	}
}

// Files that others put into the folder are never changed, counted or followed, whatever
// their names.
func TestFolderOfOthers(t *testing.T) {
	f := fakeFolder(t, 1)
	outside := t.TempDir()
	backuptest.WriteFile(t, filepath.Join(outside, "precious"), []byte("mail"))
	path := func(name string) string { return filepath.Join(f.Dir, name) }
	f.addFake(t, 1, nil)
	f.addFake(t, 2, nil)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	receipt := backuptest.ReadFile(t, filepath.Join(f.Dir, f.backupName(backuptest.Day0.Add(time.Hour), 1)+".json"))
	for name, b := range map[string]string{
		"holiday.jpg": "x", "holiday.json": `{"at":"the sea"}`, "relay-notes.txt": "x", "relay-20261130T031700Z-000009.db": "no receipt",
		"somebody.partial": "x", "relay-20261130T031700Z-000009.db.partial": "x", ".hidden": "x",
		"relay-20261130T031700Z-000009.db.00000000.partial": "another relay's", "copied.db.json": string(receipt), "copied.db": "mail",
		"..json": string(receipt), ".json": "{}", ".decrypted-mine.partial": "x", ".decrypted-123.partial": "x",
		decryptedPrefix(backuptest.Key("another").Public()) + "123.partial": "another relay's", decryptedPrefix(f.Key) + "mine.partial": "x",
		(&Folder{Key: backuptest.Key("another").Public()}).markerName(): path("x.partial") + "\n",
	} {
		backuptest.WriteFile(t, path(name), []byte(b))
	}
	must(os.Mkdir(path("lost+found"), 0o700))
	must(os.Mkdir(path("relay-20261130T041700Z-000003.db"), 0o700))
	must(os.Mkdir(path("relay-20261130T041700Z-000004.db.json"), 0o700))
	must(os.Mkdir(path("x"+f.partialSuffix()), 0o700))
	must(os.Symlink(filepath.Join(outside, "precious"), path("relay-20261130T041700Z-000005.db")))
	must(os.Symlink(path("relay-20261130T041700Z-000001.db.json"), path("relay-20261130T041700Z-000006.db.json")))
	must(os.Symlink(filepath.Join(outside, "precious"), path("linked"+f.partialSuffix())))
	must(os.Symlink(outside, path(DrillPrefix(f.Key)+"link")))
	must(os.Symlink(filepath.Join(outside, "precious"), path(decryptedPrefix(f.Key)+"1.partial")))
	must(os.Symlink(filepath.Join(outside, "precious"), path(f.markerName())))
	for _, n := range []string{"3", "5"} { // our manifests, next to a folder and a link
		name := "relay-20261130T041700Z-00000" + n + ".db"
		b := strings.ReplaceAll(string(receipt), f.backupName(backuptest.Day0.Add(time.Hour), 1), name)
		backuptest.WriteFile(t, path(name+".json"), []byte(strings.Replace(b, `"n": 1`, `"n": `+n, 1)))
	}
	was := backuptest.NamesIn(t, f.Dir)

	list, err := f.List(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	count := 0
	for _, e := range list {
		if e.Verified {
			count++
		}
		if strings.Contains(e.Path, "holiday") || strings.Contains(e.Path, "000006") {
			t.Errorf("got %+v in the list; want it left out", e)
		}
	}
	if count != 2 {
		t.Errorf("got %d backups that count, %+v; want the 2 of ours", count, list)
	}
	must(f.SweepPartials())
	if now := backuptest.NamesIn(t, f.Dir); !reflect.DeepEqual(now, was) {
		t.Errorf("after a sweep: got %v; want %v", now, was)
	}
	if _, err := f.Prune(t.Context()); err != nil {
		t.Fatal(err)
	}
	gone := f.backupName(backuptest.Day0.Add(time.Hour), 1)
	var want []string
	for _, n := range was {
		if n != gone && n != gone+".json" {
			want = append(want, n)
		}
	}
	if now := backuptest.NamesIn(t, f.Dir); !reflect.DeepEqual(now, want) {
		t.Errorf("after a prune: got %v; want %v", now, want)
	}
	if string(backuptest.ReadFile(t, filepath.Join(outside, "precious"))) != "mail" {
		t.Error("what a link leads to was touched")
	}
}

// A listing that overlaps with a backup and its pruning shows the new backup, not an empty folder.
func TestListDuringPruning(t *testing.T) {
	f := fakeFolder(t, 1)
	old, newest := f.addFake(t, 1, nil), ""
	f.onStep = func(string) {
		f.onStep, newest = nil, f.addFake(t, 2, nil)
		if err := errors.Join(os.Remove(old+manifestSuffix), os.Remove(old)); err != nil {
			t.Fatal(err)
		}
	}
	list, err := f.List(t.Context())
	if err != nil || len(list) != 1 || list[0].Path != newest || !list[0].Verified {
		t.Errorf("got %+v, %v; want only %s", list, err, newest)
	}
}

// The backup folder must be private and must not be a symbolic link.
func TestCreateFolder(t *testing.T) {
	s := backuptest.FilledStore(t, t.TempDir())
	at := func(dir string) *Folder { f := folderOf(t, s); f.Dir = dir; return f }
	base := t.TempDir()
	backuptest.WriteFile(t, filepath.Join(base, "file"), nil)
	for _, dir := range []string{"real", "open", "ours", "readable"} {
		if err := os.Mkdir(filepath.Join(base, dir), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Symlink(filepath.Join(base, "real"), filepath.Join(base, "link")); err != nil {
		t.Fatal(err)
	}
	backuptest.WriteFile(t, filepath.Join(base, "open", "holiday.jpg"), nil)
	backuptest.WriteFile(t, filepath.Join(base, "readable", "holiday.jpg"), nil)
	for dir, mode := range map[string]fs.FileMode{"open": 0o777, "ours": 0o777, "readable": 0o755} {
		if err := os.Chmod(filepath.Join(base, dir), mode); err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range []struct {
		name, dir, says string
	}{
		{"a file", "file", "is not a folder"},
		{"a link", "link", "is a symbolic link"},
		{"others may write and it holds their files", "open", "other users can write"},
	} {
		if _, err := at(filepath.Join(base, c.dir)).Create(t.Context(), s, "", nil); !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), c.says) {
			t.Errorf("%s: got %v; want a refusal with %q", c.name, err, c.says)
		}
	}
	if got := backuptest.NamesIn(t, filepath.Join(base, "real")); got != nil {
		t.Errorf("got %v behind the link; want nothing", got)
	}
	for dir, mode := range map[string]fs.FileMode{"ours": 0o700, "readable": 0o755, "new/deep": 0o700} {
		path := filepath.Join(base, dir)
		if _, err := at(path).Create(t.Context(), s, "", nil); err != nil {
			t.Errorf("%s: %v", dir, err)
		}
		if st, err := os.Stat(path); err != nil || st.Mode().Perm() != mode {
			t.Errorf("%s: got %v, %v; want mode %v", dir, st.Mode(), err, mode)
		}
	}
}
