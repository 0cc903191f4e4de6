package host

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/homefile"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdir"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestHomeOnFSGroupVolume(t *testing.T) {
	o := Options{Home: filepath.Join(t.TempDir(), "home")}
	testkit.NoError(t, Init(t.Context(), o, "alpha"))
	testkit.NoError(t, os.Chmod(o.Home, fs.ModeSetgid|0o770))
	for _, e := range testkit.Must(os.ReadDir(o.Home)) {
		testkit.NoError(t, os.Chmod(filepath.Join(o.Home, e.Name()), 0o660))
	}
	testkit.NoError(t, testkit.Must(Open(t.Context(), o)).Close())
}

func TestKeysMountedAsSecret(t *testing.T) {
	o := Options{Home: filepath.Join(t.TempDir(), "home")}
	testkit.NoError(t, Init(t.Context(), o, "alpha"))
	link, secret := filepath.Join(o.Home, hostdir.KeysFile), filepath.Join(t.TempDir(), "secret")
	testkit.NoError(t, errors.Join(os.Rename(link, secret), os.Symlink(secret, link), os.Chmod(secret, 0o444)))
	_, err := Open(t.Context(), o)
	testkit.Equal(t, "world-readable secret refused", errors.Is(err, homefile.ErrUnsafe), true)

	testkit.NoError(t, os.Chmod(secret, 0o440))
	if os.Geteuid() == 0 {
		testkit.NoError(t, testkit.Must(Open(t.Context(), o)).Close())
		_, _, err = hostdir.RotateKeys(o.Home, "alpha", time.Now(), func(string) {})
		testkit.Equal(t, "rotation refused", errors.Is(err, homefile.ErrUnsafe), true)
		testkit.NoError(t, os.Chown(secret, 10001, -1))
	}
	_, err = Open(t.Context(), o)
	testkit.Equal(t, "secret that root does not own refused", errors.Is(err, homefile.ErrUnsafe), true)
}
