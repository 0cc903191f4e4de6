package api

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestLongPathNeedsNoTemporaryFolder(t *testing.T) {
	dir := filepath.Join(t.TempDir(), strings.Repeat("d", 2*maxPath))
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	t.Setenv("TMPDIR", filepath.Join(dir, "missing"))
	l, err := Listen(dir)
	if err != nil {
		t.Fatal(err)
	}
	c, err := dialSocket(t.Context(), dir)
	if err != nil {
		t.Fatal(err)
	}
	c.Close()
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("got %v, %v; want an empty folder", left, err)
	}
	if _, err := dialSocket(t.Context(), dir); err != ErrNotRunning {
		t.Errorf("got %v; want ErrNotRunning", err)
	}
}
