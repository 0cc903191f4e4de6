package hostdir

import (
	"cmp"
	"context"
	"errors"
	"path/filepath"
	"time"

	"github.com/gofrs/flock"
)

// maxStandInWait ends the wait for a stand-in that was suspended.
const maxStandInWait = 2 * time.Minute

// LockAsStandIn is like LockDaemon for a process that will unlock soon. It also returns
// ErrDaemonRuns during another stand-in's turn.
func LockAsStandIn(home string) (unlock func() error, err error) {
	if runs, err := DaemonRuns(home); err != nil || runs {
		return nil, cmp.Or(err, ErrDaemonRuns)
	}
	mark, err := NewLock(home, StandInLockFile)
	if err != nil {
		return nil, err
	}
	if locked, err := mark.TryLock(); err != nil || !locked {
		return nil, cmp.Or(err, ErrDaemonRuns)
	}
	lock, err := LockDaemon(home)
	if err != nil {
		return nil, errors.Join(err, mark.Unlock())
	}
	return func() error { return errors.Join(lock.Unlock(), mark.Unlock()) }, nil
}

// LockDaemonAfterStandIn is like LockDaemon, but waits while a stand-in has the lock.
func LockDaemonAfterStandIn(ctx context.Context, home string) (*flock.Flock, error) {
	ctx, cancel := context.WithTimeout(ctx, maxStandInWait)
	defer cancel()
	mark := filepath.Join(home, StandInLockFile)
	for {
		before, errBefore := isLocked(mark)
		lock, err := LockDaemon(home)
		if !errors.Is(err, ErrDaemonRuns) || ctx.Err() != nil {
			return lock, err
		}
		after, errAfter := isLocked(mark)
		if !before && !after {
			return nil, errors.Join(err, errBefore, errAfter)
		}
	}
}
