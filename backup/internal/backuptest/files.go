package backuptest

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/agentmbx/agentmbx/backup/internal/rollback"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// NamesIn returns the sorted names in dir.
func NamesIn(t testing.TB, dir string) (list []string) {
	t.Helper()
	entries, err := os.ReadDir(dir)
	if err != nil && !os.IsNotExist(err) {
		t.Fatal(err)
	}
	for _, e := range entries {
		list = append(list, e.Name())
	}
	return list
}

// FolderBytes is the size of the files under dir, except the link to the replaced store.
func FolderBytes(dir string) (n int64, err error) {
	err = filepath.WalkDir(dir, func(_ string, e fs.DirEntry, err error) error {
		if err == nil && e.Name() == rollback.FolderName {
			return fs.SkipDir
		}
		if err != nil || e.IsDir() {
			return err
		}
		st, err := e.Info()
		if err == nil {
			n += st.Size()
		}
		return err
	})
	return n, err
}

// WriteFile writes a private file, and ends the test if that fails.
func WriteFile(t testing.TB, path string, b []byte) {
	t.Helper()
	testkit.NoError(t, os.WriteFile(path, b, 0o600))
}

// ReadFile reads a file, and ends the test if that fails.
func ReadFile(t testing.TB, path string) []byte {
	t.Helper()
	b, err := os.ReadFile(path)
	testkit.NoError(t, err)
	return b
}
