package host

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// sessionHolder holds the current session, and counts the reasons to doubt its info. Passes set the
// session. The dispatcher, its jobs and the long poll read it, and the long poll drops it after a failure.
// Any goroutine may mark it as stale or raise a doubt.
//
// It stores and returns copies, so a caller's changes to a session do not affect other callers.
type sessionHolder struct {
	opened chan struct{} // signals awaitLongPoll that there is a session
	doubts atomic.Uint64

	mu         sync.Mutex // guards the fields below
	session    *session   // the session that was opened last
	lastOpened *session   // as it was set, and never reset after a failure
}

func newSessionHolder() *sessionHolder { return &sessionHolder{opened: make(chan struct{}, 1)} }

// set replaces the current session with s, which may be nil.
func (sh *sessionHolder) set(s *session) {
	sh.mu.Lock()
	sh.session = s.clone()
	if s != nil {
		sh.lastOpened = s.clone()
	}
	sh.mu.Unlock()
	if s.usesLongPoll() {
		select {
		case sh.opened <- struct{}{}:
		default:
		}
	}
}

// current returns the current session, or nil.
func (sh *sessionHolder) current() *session {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	return sh.session.clone()
}

// last returns the session that was set last, even if it has failed since, or nil.
func (sh *sessionHolder) last() *session {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	return sh.lastOpened.clone()
}

// awaitLongPoll waits until a session that uses the long poll has been set, or ctx ends. That session
// may be gone again.
func (sh *sessionHolder) awaitLongPoll(ctx context.Context) {
	select {
	case <-ctx.Done():
	case <-sh.opened:
	}
}

// markPeerSyncDue makes the next pass call continueSession, which syncs with the peers.
func (sh *sessionHolder) markPeerSyncDue() {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if sh.session != nil {
		sh.session.continued = time.Time{}
	}
}

// markStale makes the next tick open a new session.
func (sh *sessionHolder) markStale() {
	sh.doubtInfo()
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if sh.session != nil {
		sh.session.opened = time.Time{}
	}
}

// drop discards a failed session, unless one with another URL, epoch or key has replaced it.
func (sh *sessionHolder) drop(s *session) {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if sh.session != nil && sh.session.epoch == s.epoch && sh.session.url == s.url && sh.session.hostKey.Public() == s.hostKey.Public() {
		sh.session = nil
	}
}

// doubtInfo records a reason to ask for the relay's info again; see hasCurrentInfo.
func (sh *sessionHolder) doubtInfo() { sh.doubts.Add(1) }

// doubtCount returns the number of calls of doubtInfo.
func (sh *sessionHolder) doubtCount() uint64 { return sh.doubts.Load() }
