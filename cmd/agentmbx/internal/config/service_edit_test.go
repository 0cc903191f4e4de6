package config

import (
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func editFile(t *testing.T, path string, edit func(*EnvFile)) string {
	t.Helper()
	f, err := ReadEnvFile(path)
	testkit.NoError(t, err)
	edit(f)
	testkit.NoError(t, f.Save())
	return string(testkit.Must(os.ReadFile(path)))
}

func TestEnvFileEdits(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ name, file, want string }{
		{"empty", "", "KEY=new\n"},
		{"comments stay", "# keys\nKEY=old\n\n; other\nA='b c'\n", "# keys\n# KEY=old\n\n; other\nA='b c'\nKEY=new\n"},
		{"no last newline", "A=1\nKEY=old", "A=1\n# KEY=old\nKEY=new\n"},
		{"saved on Windows", "\ufeffKEY=old\r\nA=1\r\n", "# KEY=old\nA=1\nKEY=new\n"},
		{"several lines", "KEY=\"old\nolder\"\nA=1\n", "# KEY=\"old\n# older\"\nA=1\nKEY=new\n"},
		{"set twice", "KEY=older\n KEY = old\n", "# KEY=older\n#  KEY = old\nKEY=new\n"},
		{"blank", "KEY=\n", "KEY=new\n"},
		{"contained in the new value", "KEY=ne\n", "KEY=new\n"},
		{"name inside another value", "A=\"x\nKEY=y\"\n", "A=\"x\nKEY=y\"\nKEY=new\n"},
		{"unchanged", "KEY=new\r\nA=1", "KEY=new\r\nA=1"},
	} {
		path := filepath.Join(t.TempDir(), "relay.env")
		testkit.NoError(t, os.WriteFile(path, []byte(c.file), 0o600))
		testkit.Equal(t, c.name, editFile(t, path, func(f *EnvFile) { f.Set("KEY", "new") }), c.want)
	}
}

func TestMissingEnvFileIsCreated(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "relay.env")
	testkit.Equal(t, "the file", editFile(t, path, func(f *EnvFile) { f.Set("KEY", "new") }), "KEY=new\n")
	testkit.Equal(t, "its mode", testkit.Must(os.Stat(path)).Mode(), 0o600)
}

func TestEnvFileKeepsLinkAndMode(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	target, link := filepath.Join(dir, "target"), filepath.Join(dir, "relay.env")
	testkit.NoError(t, os.WriteFile(target, []byte("A=1\nB=2\n"), 0o600), os.Chmod(target, 0o644), os.Symlink("target", link))
	testkit.NoError(t, os.WriteFile(filepath.Join(dir, ".target.partial"), []byte("from a crash"), 0o600))
	editFile(t, link, func(f *EnvFile) { f.Delete("A") })
	testkit.Equal(t, "the target", string(testkit.Must(os.ReadFile(target))), "B=2\n")
	testkit.Equal(t, "its mode", testkit.Must(os.Lstat(target)).Mode(), 0o640)
	testkit.Equal(t, "files", len(testkit.Must(os.ReadDir(dir))), 2)
}

// An edit changes one variable, whatever the rest of the file is.
func FuzzEnvFileEdit(f *testing.F) {
	for _, seed := range []string{"KEY=old\nA=1", "A=\"x\\\ny\"\nKEY='a\nb'\n", "# c \\\nA=b\\\nc\n", "A=\"open\n", "A=b\\", "A=b\\\n"} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, file []byte) {
		path := filepath.Join(t.TempDir(), "relay.env")
		testkit.NoError(t, os.WriteFile(path, file, 0o600))
		before, err := ReadEnvFile(path)
		if err != nil || len(file) > maxEnvFile/4 {
			return
		}
		const value = "first\nsecond"
		want := before.Variables()
		want["KEY"] = value
		text := editFile(t, path, func(f *EnvFile) { f.Set("KEY", value) })
		if got := testkit.Must(ReadEnvFile(path)).Variables(); !maps.Equal(got, want) {
			t.Errorf("got %q from %q; want %q", got, strings.TrimSpace(text), want)
		}
	})
}
