package safefile

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestCanCreateIn(t *testing.T) {
	dir := t.TempDir()
	file, readOnly := filepath.Join(dir, "file"), filepath.Join(dir, "read-only")
	if err := errors.Join(os.WriteFile(file, nil, 0o700), os.Mkdir(readOnly, 0o500)); err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{dir, filepath.Join(dir, "a", "b"), file, filepath.Join(file, "a"), readOnly, filepath.Join(readOnly, "a")} {
		got := CanCreateIn(path)
		if want := os.MkdirAll(filepath.Join(path, "new"), 0o700); (got == nil) != (want == nil) {
			t.Errorf("%s: got %v, but creating a folder there gives %v", path, got, want)
		}
	}
}
