package hostdir

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"

	"github.com/gofrs/flock"

	"github.com/agentmbx/agentmbx/relay/host/homefile"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// lockFlags neither follow a link nor wait for a FIFO that has replaced a checked lock file.
const lockFlags = os.O_RDONLY | syscall.O_NOFOLLOW | syscall.O_NONBLOCK

// NewLock returns the lock on a file in home, without taking it. It creates the file if needed.
func NewLock(home, file string) (*flock.Flock, error) {
	path := filepath.Join(home, file)
	return flock.New(path, flock.SetFlag(lockFlags)), homefile.Touch(path)
}

// LockDaemon takes the lock that makes this process the home's only daemon. The operating
// system releases it when the process exits.
func LockDaemon(home string) (*flock.Flock, error) {
	l, err := NewLock(home, LockFile)
	if err != nil {
		return nil, err
	}
	locked, err := safefile.TryLockBriefly(l) // DaemonRuns in another process may hold the lock for a moment
	if err != nil {
		return nil, err
	}
	if !locked {
		return nil, ErrDaemonRuns
	}
	return l, nil
}

// ErrDaemonRuns is returned when another process is the home's daemon.
var ErrDaemonRuns = errors.New("a daemon is already running for this host: stop it before starting another")

// DaemonRuns reports whether a daemon is running for the home. It creates no files.
func DaemonRuns(home string) (bool, error) { return isLocked(filepath.Join(home, LockFile)) }

func isLocked(path string) (bool, error) {
	if err := homefile.Check(path); errors.Is(err, os.ErrNotExist) {
		return false, nil
	} else if err != nil {
		return false, err
	}
	// Take a shared lock briefly. A daemon that starts meanwhile waits for it.
	l := flock.New(path, flock.SetFlag(lockFlags))
	free, err := l.TryRLock()
	return !free && err == nil, errors.Join(err, l.Close())
}
