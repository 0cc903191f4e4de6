package host

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

func TestHomeOnFSGroupVolume(t *testing.T) {
	o := Options{Home: filepath.Join(t.TempDir(), "home")}
	noError(t, Init(t.Context(), o, "alpha"))
	noError(t, os.Chmod(o.Home, fs.ModeSetgid|0o770))
	for _, e := range must(os.ReadDir(o.Home)) {
		noError(t, os.Chmod(filepath.Join(o.Home, e.Name()), 0o660))
	}
	noError(t, must(Open(t.Context(), o)).Close())
}
