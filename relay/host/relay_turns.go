package host

import (
	"context"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdir"
)

// The daemon and any number of commands share one identity at the relay. They take turns to open
// their sessions, so that each sees the enrolment, token and sender list that the last one left.
// A key rotation waits for nobody: it ends the sessions of the former key.

const (
	turnTimeout = 10 * time.Second
	turnPoll    = 10 * time.Millisecond

	// maxRaces is how often a step is repeated because another process has overtaken it.
	maxRaces = 4
)

// takeTurn waits until no other process is setting up a session. It goes ahead without the lock
// if that fails, because neither a suspended process nor a full disk may stop the mail. Older
// versions take no lock either, so the steps that it covers must survive a race.
func (rt *relayTransport) takeTurn(ctx context.Context) (release func()) {
	lock, err := hostdir.NewLock(rt.opts.Home, hostdir.SessionLockFile)
	if err == nil {
		waitCtx, cancel := context.WithTimeout(ctx, rt.turnTimeout)
		defer cancel()
		_, err = lock.TryLockContext(waitCtx, turnPoll)
	}
	if err != nil {
		rt.log.Debug("using the relay without the session lock", "err", err)
	}
	return func() {
		if err := lock.Unlock(); err != nil {
			rt.log.Warn("cannot release the session lock", "err", err)
		}
	}
}

// errKeyRotated ends a session whose key this home has replaced. It says nothing about the relay,
// so it is neither logged nor stored as the relay's state.
var errKeyRotated = &relayError{state: hostdb.RelayUnavailable, detail: "this host's key was rotated during the sync"}

// checkKey returns errKeyRotated if any process has replaced the session's key.
func (s *session) checkKey() error {
	if s.self.HasReplaced(s.hostKey.Public()) {
		return errKeyRotated
	}
	return nil
}

// withCurrentKey runs a command's step, and repeats it with the new key if it fails after a rotation.
func (h *Host) withCurrentKey[T any](ctx context.Context, step func() (T, error)) (T, error) {
	for races := 0; ; races++ {
		key := h.Key()
		result, err := step()
		if err == nil || races == maxRaces || !h.self.HasReplaced(key) {
			return result, err
		}
		if err := h.reloadFiles(ctx); err != nil {
			return result, err
		}
	}
}
