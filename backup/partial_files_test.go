package backup

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"syscall"
	"testing"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
)

// A failure in the last steps of a backup leaves no partial backup, and never removes a
// file that another process created.
func TestCreateRemoveFails(t *testing.T) {
	s := backuptest.FilledStore(t, t.TempDir())
	f := folderOf(t, s)
	takeBackup(t, f, s)
	out := t.TempDir()
	want := backuptest.NamesIn(t, f.Dir)
	for _, sealed := range []bool{false, true} {
		f.Recipients = nil
		calls := 2 // the temporary names of the backup and its manifest
		if sealed {
			f.Recipients, calls = []age.Recipient{backuptest.NewIdentity(t).Recipient()}, 3
		}
		for _, file := range []string{"", filepath.Join(out, "mine")} {
			for n := 1; n <= calls; n++ {
				left := n
				f.unlink = func(path string) error {
					if left--; left == 0 {
						return &fs.PathError{Op: "remove", Path: path, Err: syscall.EIO}
					}
					return os.Remove(path)
				}
				when := fmt.Sprintf("encrypted %v, to %q, call %d", sealed, file, n)
				if _, err := f.Create(t.Context(), s, file, nil); !errors.Is(err, syscall.EIO) {
					t.Errorf("%s: got %v; want what the device said", when, err)
				}
				if got := backuptest.NamesIn(t, f.Dir); !reflect.DeepEqual(got, want) || backuptest.NamesIn(t, out) != nil {
					t.Errorf("%s: got %v and %v; want %v and nothing", when, got, backuptest.NamesIn(t, out), want)
				}
			}
			// If no file can be removed, the next sweep cleans up.
			f.unlink = func(path string) error { return &fs.PathError{Op: "remove", Path: path, Err: syscall.EIO} }
			if _, err := f.Create(t.Context(), s, file, nil); !errors.Is(err, syscall.EIO) {
				t.Errorf("encrypted %v, to %q: got %v; want what the device said", sealed, file, err)
			}
			f.unlink = nil
			if err := f.SweepPartials(); err != nil {
				t.Fatal(err)
			}
			for _, dir := range []string{f.Dir, out} {
				for _, name := range backuptest.NamesIn(t, dir) {
					_, err := os.Lstat(filepath.Join(dir, name+manifestSuffix))
					if !strings.HasSuffix(name, manifestSuffix) && err != nil || strings.HasPrefix(name, ".") || strings.HasSuffix(name, ".partial") {
						t.Errorf("encrypted %v, to %q: got %v; want whole backups alone", sealed, file, backuptest.NamesIn(t, dir))
					}
				}
			}
			want = backuptest.NamesIn(t, f.Dir)
			if file != "" {
				for _, name := range backuptest.NamesIn(t, out) {
					if err := os.Remove(filepath.Join(out, name)); err != nil {
						t.Fatal(err)
					}
				}
			}
		}
	}
	theirs := filepath.Join(out, "theirs")
	f.onStep = func(step string) {
		if step == "name file" {
			backuptest.WriteFile(t, theirs, []byte("precious"))
		}
	}
	if _, err := f.Create(t.Context(), s, theirs, nil); !errors.Is(err, ErrExists) || string(backuptest.ReadFile(t, theirs)) != "precious" || len(backuptest.NamesIn(t, out)) != 1 {
		t.Errorf("a file that came meanwhile: got %v, %v; want it left alone", err, backuptest.NamesIn(t, out))
	}
}

// The sweep follows the marker of a backup to a named file only to this relay's unfinished files.
func TestSweepFollowsOnlyValidMarkers(t *testing.T) {
	f := fakeFolder(t, 1)
	out := t.TempDir()
	note := filepath.Join(f.Dir, f.markerName())
	half, theirs := filepath.Join(out, "x.db")+f.partialSuffix(), filepath.Join(out, "x.db")+(&Folder{Key: backuptest.Key("another").Public()}).partialSuffix()
	for name, c := range map[string]struct {
		says string
		gone bool
	}{
		"ours":                  {half + "\n", true},
		"another relay's":       {theirs + "\n", false},
		"no unfinished file":    {filepath.Join(out, "precious") + "\n", false},
		"a torn one":            {half, false},
		"torn earlier":          {half[:len(half)-3], false},
		"empty":                 {"", false},
		"a relative path":       {filepath.Base(half) + "\n", false},
		"a path around corners": {out + "/../" + filepath.Base(out) + "/" + filepath.Base(half) + "\n", false},
		"two lines":             {half + "\n" + half + "\n", false},
		"a null byte":           {"/\x00" + half + "\n", false},
		"what is not there":     {filepath.Join(out, "none", "y.db") + f.partialSuffix() + "\n", false},
		"a folder":              {filepath.Join(out, "folder") + f.partialSuffix() + "\n", false},
		"a link":                {filepath.Join(out, "link") + f.partialSuffix() + "\n", false},
	} {
		if err := os.RemoveAll(out); err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(os.MkdirAll(filepath.Join(out, "folder"+f.partialSuffix()), 0o700), os.Symlink(filepath.Join(out, "precious"), filepath.Join(out, "link"+f.partialSuffix()))); err != nil {
			t.Fatal(err)
		}
		for _, p := range []string{half, theirs, filepath.Join(out, "precious")} {
			backuptest.WriteFile(t, p, []byte("half"))
		}
		backuptest.WriteFile(t, note, []byte(c.says))
		was := backuptest.NamesIn(t, out)
		if err := f.SweepPartials(); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		want := was
		if c.gone {
			want = nil
			for _, n := range was {
				if n != filepath.Base(half) {
					want = append(want, n)
				}
			}
		}
		if got := backuptest.NamesIn(t, out); !reflect.DeepEqual(got, want) || backuptest.NamesIn(t, f.Dir) != nil {
			t.Errorf("%s: got %v and %v; want %v and no note", name, got, backuptest.NamesIn(t, f.Dir), want)
		}
	}
	// A marker that is a symbolic link is not followed.
	real := filepath.Join(out, "note")
	backuptest.WriteFile(t, real, []byte(half+"\n"))
	backuptest.WriteFile(t, half, []byte("half"))
	if err := os.Symlink(real, note); err != nil {
		t.Fatal(err)
	}
	if err := f.SweepPartials(); err != nil || string(backuptest.ReadFile(t, half)) != "half" {
		t.Errorf("a link: got %v; want it left alone", err)
	}
}

func TestSweepPartials(t *testing.T) {
	s := backuptest.FilledStore(t, t.TempDir())
	f := folderOf(t, s)
	if err := f.SweepPartials(); err != nil || backuptest.NamesIn(t, s.Dir()) == nil {
		t.Errorf("no folder: got %v; want nothing done", err)
	}
	r := takeBackup(t, f, s)
	want := backuptest.NamesIn(t, f.Dir)
	for _, name := range []string{"relay-20261201T031700Z-000002.db", "relay-20261201T031700Z-000002.db.age", "relay-20261201T031700Z-000002.db.json"} {
		backuptest.WriteFile(t, filepath.Join(f.Dir, name+f.partialSuffix()), []byte("half"))
	}
	backuptest.WriteFile(t, filepath.Join(f.Dir, decryptedPrefix(f.Key)+"123.partial"), []byte("half"))
	drill := filepath.Join(f.Dir, DrillPrefix(f.Key)+"123")
	if err := errors.Join(os.Mkdir(drill, 0o700), os.Symlink(r.File, filepath.Join(drill, "link"))); err != nil {
		t.Fatal(err)
	}
	if err := f.SweepPartials(); err != nil {
		t.Fatal(err)
	}
	if got := backuptest.NamesIn(t, f.Dir); !reflect.DeepEqual(got, want) {
		t.Errorf("got %v; want %v", got, want)
	}
	// A temporary manifest of another backup must not turn this file into a backup.
	backuptest.WriteFile(t, filepath.Join(f.Dir, "relay-20261201T031700Z-000002.db"), []byte("mail"))
	backuptest.WriteFile(t, filepath.Join(f.Dir, "relay-20261201T031700Z-000002.db.json"+f.partialSuffix()), backuptest.ReadFile(t, r.File+".json"))
	if err := f.SweepPartials(); err != nil {
		t.Fatal(err)
	}
	if list, err := f.List(t.Context()); err != nil || len(list) != 1 {
		t.Errorf("got %+v, %v; want the one backup", list, err)
	}
}
