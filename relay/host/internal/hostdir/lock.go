package hostdir

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"time"

	"github.com/gofrs/flock"

	"github.com/agentmbx/agentmbx/relay/host/homefile"
)

// LockDaemon makes this process the home's only daemon. The operating system holds
// it, so that it ends with the process.
func LockDaemon(home string) (*flock.Flock, error) {
	l := flock.New(filepath.Join(home, LockFile), flock.SetPermissions(0o600))
	// A command that looks whether a daemon runs holds it for a moment.
	ctx, cancel := context.WithTimeout(context.Background(), 300*time.Millisecond)
	defer cancel()
	ok, err := l.TryLockContext(ctx, 20*time.Millisecond)
	if err != nil && !errors.Is(err, context.DeadlineExceeded) {
		return nil, err
	}
	if !ok {
		return nil, ErrDaemonRuns
	}
	return l, nil
}

// ErrDaemonRuns is returned when another process is the home's daemon.
var ErrDaemonRuns = errors.New("a daemon is already running for this host: stop it before starting another")

// DaemonRuns reports whether a process is the home's daemon. It makes no file.
func DaemonRuns(home string) (bool, error) {
	path := filepath.Join(home, LockFile)
	if err := homefile.Check(path); errors.Is(err, os.ErrNotExist) {
		return false, nil
	} else if err != nil {
		return false, err
	}
	// A shared lock, for a moment: a daemon that starts right now waits for it.
	l := flock.New(path, flock.SetFlag(os.O_RDONLY))
	free, err := l.TryRLock()
	return !free && err == nil, errors.Join(err, l.Close())
}
