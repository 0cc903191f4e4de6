package backup

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

func TestFolderOnFSGroupVolume(t *testing.T) {
	f := Folder{Dir: t.TempDir()}
	// Another program's file keeps prepare from changing the mode.
	if err := os.WriteFile(filepath.Join(f.Dir, "other"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for mode, want := range map[fs.FileMode]error{0o770: nil, 0o775: nil, 0o777: ErrRefused} {
		if err := os.Chmod(f.Dir, fs.ModeSetgid|mode); err != nil {
			t.Fatal(err)
		}
		if err := f.prepareDir(); !errors.Is(err, want) {
			t.Errorf("%v: got %v; want %v", mode, err, want)
		}
	}
}
