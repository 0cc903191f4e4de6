package safefile_test

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

const otherUID = 10001

// otherUsersFolder returns a folder that another user owns. It skips the test unless run as root.
func otherUsersFolder(t *testing.T) string {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("only root can give files away")
	}
	dir := filepath.Join(t.TempDir(), "store")
	if err := errors.Join(os.Mkdir(dir, 0o700), os.Chown(dir, otherUID, otherUID)); err != nil {
		t.Fatal(err)
	}
	return dir
}

func uid(t *testing.T, path string) uint32 {
	t.Helper()
	st, err := os.Lstat(path)
	if err != nil {
		t.Fatal(err)
	}
	return st.Sys().(*syscall.Stat_t).Uid
}

// Files that root creates in another user's folder belong to that user. In root's own
// folder they stay root's.
func TestRootCreatesFilesForTheFolderOwner(t *testing.T) {
	dir := otherUsersFolder(t)
	makes := map[string]func(dir string) (string, error){
		"file": func(dir string) (string, error) {
			f, err := safefile.OpenOwned(filepath.Join(dir, "file"), os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
			return f.Name(), errors.Join(err, f.Close())
		},
		"temp file": func(dir string) (string, error) {
			f, err := safefile.CreateTemp(dir, "x.*")
			return f.Name(), errors.Join(err, f.Close())
		},
		"folder":      func(dir string) (string, error) { p := filepath.Join(dir, "f"); return p, safefile.Mkdir(p, 0o700) },
		"temp folder": func(dir string) (string, error) { return safefile.MkdirTemp(dir, "x") },
		"folders": func(dir string) (string, error) {
			p := filepath.Join(dir, "a/b/c")
			return p, safefile.MkdirAll(p, 0o700)
		},
		"left by root": func(dir string) (string, error) {
			p := filepath.Join(dir, "old")
			if err := os.WriteFile(p, nil, 0o600); err != nil {
				return p, err
			}
			f, err := safefile.OpenOwned(p, os.O_WRONLY, 0)
			return p, errors.Join(err, f.Close())
		},
	}
	for name, do := range makes {
		for at, want := range map[string]uint32{dir: otherUID, t.TempDir(): 0} {
			path, err := do(at)
			if err != nil {
				t.Errorf("%s: %v", name, err)
				continue
			}
			for p := path; p != at; p = filepath.Dir(p) {
				if got := uid(t, p); got != want {
					t.Errorf("%s: got owner %d of %s; want %d", name, got, p, want)
				}
			}
		}
	}
	if err := safefile.MkdirAll(filepath.Join(dir, "file", "x"), 0o700); !errors.Is(err, syscall.ENOTDIR) {
		t.Errorf("below a file: got %v; want %v", err, syscall.ENOTDIR)
	}
}

// The folder's owner cannot gain a file by planting a link where root will create one.
func TestNothingElseIsGivenAway(t *testing.T) {
	dir, root := otherUsersFolder(t), t.TempDir()
	secret := filepath.Join(root, "secret")
	if err := os.WriteFile(secret, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	link, second, way := filepath.Join(dir, "link"), filepath.Join(dir, "second"), filepath.Join(dir, "way")
	if err := errors.Join(os.Symlink(secret, link), os.Link(secret, second), os.Symlink(root, way)); err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{link, second, filepath.Join(way, "secret")} {
		f, err := safefile.OpenOwned(path, os.O_WRONLY|os.O_CREATE, 0o600)
		if err != nil {
			t.Fatal(err)
		}
		f.Close()
		if got := uid(t, secret); got != 0 {
			t.Fatalf("through %s: got owner %d; want it to stay root's", path, got)
		}
	}
}

func TestOurs(t *testing.T) {
	dir := otherUsersFolder(t)
	for want, who := range map[bool]int{true: otherUID, false: 4711} {
		path := filepath.Join(dir, fmt.Sprint(who))
		if err := errors.Join(os.WriteFile(path, nil, 0o600), os.Chown(path, who, who)); err != nil {
			t.Fatal(err)
		}
		st, err := os.Lstat(path)
		if err != nil {
			t.Fatal(err)
		}
		if got := safefile.IsOurs(path, st); got != want {
			t.Errorf("%s: got %v; want %v", path, got, want)
		}
	}
}

func TestExplain(t *testing.T) {
	path := filepath.Join(t.TempDir(), "relay.db")
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	err := safefile.ExplainOwner(fmt.Errorf("lock: %w", &fs.PathError{Op: "open", Path: path, Err: syscall.EACCES}))
	me := os.Geteuid()
	want := fmt.Sprintf("permission denied (%s: mode -rw-------, owner uid %d, running as uid %d): run the command as its owner, or run chown %d %s", path, me, me, me, path)
	if !errors.Is(err, fs.ErrPermission) || !strings.HasSuffix(err.Error(), want) {
		t.Errorf("got %v; want it to end in %q", err, want)
	}
	for _, err := range []error{nil, errors.New("no"), fs.ErrPermission, &fs.PathError{Op: "open", Path: path, Err: syscall.EIO}} {
		if got := safefile.ExplainOwner(err); got != err {
			t.Errorf("got %v; want %v as it is", got, err)
		}
	}
}

// Code that writes to a store's folder must not create files with package os, which would
// leave root-owned files there.
func TestStoresAreWrittenByOwner(t *testing.T) {
	makes := regexp.MustCompile(`os\.(Create|CreateTemp|WriteFile|Mkdir|MkdirAll|MkdirTemp)\(|os\.OpenFile\(.*O_CREATE`)
	// A preview and an inspection, which are outside the store's folder.
	allowed := map[string]string{"sqlite/import.go": `os.MkdirTemp("", `, "dbfile/inspect.go": `os.MkdirTemp("", `}
	seen := 0
	for _, dir := range []string{"../..", "../../store/sqlite", "../../store/sqlite/internal/*", "../../../backup", "../../../backup/drill", "../../../backup/restore",
		"../../../backup/internal/fileio", "../../../backup/internal/rollback"} {
		files, err := filepath.Glob(filepath.Join(dir, "*.go"))
		if err != nil {
			t.Fatal(err)
		}
		for _, file := range files {
			if strings.HasSuffix(file, "_test.go") {
				continue
			}
			seen++
			b, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			for line := range strings.Lines(string(b)) {
				if ok := allowed[filepath.Base(filepath.Dir(file))+"/"+filepath.Base(file)]; makes.MatchString(line) && (ok == "" || !strings.Contains(line, ok)) {
					t.Errorf("%s: %s: want that of package safefile", file, strings.TrimSpace(line))
				}
			}
		}
	}
	if seen < 50 {
		t.Errorf("got %d files; want those of relay, sqlite, backup, restore and drill", seen)
	}
}
