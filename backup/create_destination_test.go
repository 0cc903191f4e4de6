package backup

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"syscall"
	"testing"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
	"github.com/agentmbx/agentmbx/backup/internal/rollback"
)

// An unusable backup folder must not prevent a backup to a named file, since it may be the
// reason for that backup.
func TestCreateWithUnusableFolder(t *testing.T) {
	s := backuptest.FilledStore(t, t.TempDir())
	f := folderOf(t, s)
	backuptest.WriteFile(t, f.Dir, []byte("no folder"))
	if r, err := f.Create(t.Context(), s, filepath.Join(t.TempDir(), "x.db"), nil); err != nil || !r.Verified {
		t.Errorf("got %+v, %v; want a backup", r, err)
	}
	f.Recipients = []age.Recipient{backuptest.NewIdentity(t).Recipient()}
	if _, err := f.Create(t.Context(), s, filepath.Join(t.TempDir(), "x.db"), nil); !errors.Is(err, ErrRefused) {
		t.Errorf("encrypted: got %v; want a refusal: it has no private place", err)
	}
	if _, err := f.List(t.Context()); !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), "MBX_BACKUP_DIR") {
		t.Errorf("list: got %v; want a refusal that says what to do", err)
	}
}

// Reserved names are refused, even if the path reaches the folder through a link.
func TestCreateRefusesNames(t *testing.T) {
	s := backuptest.FilledStore(t, t.TempDir())
	f := folderOf(t, s)
	takeBackup(t, f, s)
	out := t.TempDir()
	alias := filepath.Join(out, "alias")
	if err := errors.Join(os.Symlink(s.Dir(), alias), os.Mkdir(filepath.Join(s.Dir(), rollback.FolderName), 0o700)); err != nil {
		t.Fatal(err)
	}
	backuptest.WriteFile(t, filepath.Join(out, "live.db-wal"), nil)
	for _, dir := range []string{s.Dir(), alias} {
		was := backuptest.NamesIn(t, s.Dir())
		for _, name := range []string{"agentmbx.yaml", "relay.db", "relay.db-wal", "relay.key", "relay.key.next", "relay.lock", "RELAY.KEY", "admin.sock", "admin.addr", "admin.new",
			"reserve", "rollback", "restore.partial", "mine.db-wal", "mine.db-shm", "mine.db-journal", "rollback/mine.db", "backups/" + f.backupName(backuptest.Day0, 9), "backups/.making-x"} {
			_, err := f.Create(t.Context(), s, filepath.Join(dir, name), nil)
			if !errors.Is(err, ErrRefused) && !errors.Is(err, ErrExists) {
				t.Errorf("%s in %s: got %v; want a refusal", name, dir, err)
			}
		}
		if got := backuptest.NamesIn(t, s.Dir()); !reflect.DeepEqual(got, was) {
			t.Errorf("got %v; want %v", got, was)
		}
	}
	other := *f
	other.Dir = filepath.Join(s.Dir(), "later")
	if _, err := other.Create(t.Context(), s, filepath.Join(alias, "later"), nil); !errors.Is(err, ErrRefused) {
		t.Errorf("the place of the backup folder: got %v; want a refusal", err)
	}
	if _, err := f.Create(t.Context(), s, filepath.Join(out, "live.db"), nil); !errors.Is(err, ErrExists) {
		t.Errorf("beside a log: got %v; want a refusal", err)
	}
	if _, err := f.Create(t.Context(), s, filepath.Join(s.Dir(), "mine.db"), nil); err != nil {
		t.Errorf("a name that is nobody's: got %v; want a backup", err)
	}
}

// The error for an unwritable folder says how to fix it.
func TestCreateNotWritable(t *testing.T) {
	s := backuptest.FilledStore(t, t.TempDir())
	f := folderOf(t, s)
	for _, errno := range []syscall.Errno{syscall.EROFS, syscall.EACCES, syscall.EPERM} {
		src := failingSource{s, func(path string) error { return &fs.PathError{Op: "open", Path: path, Err: errno} }}
		for file, wantText := range map[string]string{"": "set MBX_BACKUP_DIR to another folder", filepath.Join(t.TempDir(), "x.db"): "choose another folder"} {
			if _, err := f.Create(t.Context(), src, file, nil); !errors.Is(err, errno) || !strings.Contains(err.Error(), wantText) {
				t.Errorf("%v, to %q: got %v; want %q", errno, file, err, wantText)
			}
		}
	}
}
