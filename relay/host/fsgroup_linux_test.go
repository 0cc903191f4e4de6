package host

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdir"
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

func TestKeysMountedAsSecret(t *testing.T) {
	o := Options{Home: filepath.Join(t.TempDir(), "home")}
	noError(t, Init(t.Context(), o, "alpha"))
	link, secret := filepath.Join(o.Home, hostdir.KeysFile), filepath.Join(t.TempDir(), "secret")
	noError(t, errors.Join(os.Rename(link, secret), os.Symlink(secret, link), os.Chmod(secret, 0o444)))
	_, err := Open(t.Context(), o)
	same(t, "world-readable secret refused", errors.Is(err, ErrUnsafe), true)

	noError(t, os.Chmod(secret, 0o440))
	if os.Geteuid() == 0 {
		noError(t, must(Open(t.Context(), o)).Close())
		_, _, err = hostdir.RotateKeys(o.Home, "alpha", time.Now(), func(string) {})
		same(t, "rotation refused", errors.Is(err, ErrUnsafe), true)
		noError(t, os.Chown(secret, 10001, -1))
	}
	_, err = Open(t.Context(), o)
	same(t, "secret that root does not own refused", errors.Is(err, ErrUnsafe), true)
}
