package postgres

import (
	"sync"
	"sync/atomic"
	"time"
)

const (
	pollWhileListening = 2 * time.Second
	pollWhileBusy      = 250 * time.Millisecond // with requests to serve, or a problem
	pollWithoutListen  = 100 * time.Millisecond
	pollTimeout        = 5 * time.Second
)

// watcher reads the state and the wake-ups for a replica. Everything that asks for a read
// while one is in progress shares the next.
type watcher struct {
	store         *Store
	session       *session
	pollRequested chan struct{}
	listening     atomic.Bool
	problem       atomic.Pointer[error]
	recent        atomic.Pointer[poll] // the last one that ended

	committedAt atomic.Pointer[time.Time] // when this process last committed

	hostsStamp hostsStamp // up to which Store.versions has counted the changes; only run uses it

	mu       sync.Mutex
	next     *poll
	through  int64          // the last commit that was read from the ring; only run changes it
	notified map[int64]bool // later commits whose notifications were reported
}

// poll is one read of the state.
type poll struct {
	done       chan struct{}
	commits    int64
	hostsStamp hostsStamp
	ok         bool
	changes    uint64 // Store.Changes before it
	began, at  time.Time
}

func newWatcher(s *Store) *watcher {
	w := &watcher{store: s, pollRequested: make(chan struct{}, 1), next: &poll{done: make(chan struct{})}, notified: map[int64]bool{}}
	w.session = w.newSession()
	return w
}

// newSession returns a session for background work, which ends when the store closes.
func (w *watcher) newSession() *session {
	c := w.store.newSession()
	c.base, c.timeout, c.trips = w.store.closing, w.store.pollTimeout, nil
	return c
}

// requestPoll returns a poll that has not started yet.
func (w *watcher) requestPoll() *poll {
	w.mu.Lock()
	defer w.mu.Unlock()
	select {
	case w.pollRequested <- struct{}{}:
	default:
	}
	return w.next
}

func (w *watcher) run() {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-timer.C:
			if w.maySkipPoll() {
				timer.Reset(pollWhileBusy)
				continue
			}
		case <-w.pollRequested:
		case <-w.store.closing.Done():
			return
		}
		w.mu.Lock()
		p := w.next
		w.next = &poll{done: make(chan struct{})}
		select {
		case <-w.pollRequested: // this poll serves it
		default:
		}
		w.mu.Unlock()
		p.changes, p.began = w.store.Changes(), time.Now()
		st, err := w.readWakeups()
		p.commits, p.hostsStamp, p.ok, p.at = st.commits, st.hostsStamp, err == nil, time.Now()
		if err == nil && st.readOnly {
			err = errReadOnly
			// An open connection may stay read-only after the database accepts writes again.
			w.store.pool.reset()
		}
		w.recordResult(err)
		w.recent.Store(p)
		close(p.done)
		switch {
		case err != nil, w.store.writeProblem.Load() != nil:
			timer.Reset(pollWhileBusy)
		case w.listening.Load():
			timer.Reset(pollWhileListening)
		default:
			timer.Reset(pollWithoutListen)
		}
	}
}

// recordResult records the result of a read, and logs changes.
func (w *watcher) recordResult(err error) {
	if w.store.closing.Err() != nil {
		return
	}
	if err == nil {
		if w.problem.Swap(nil) != nil {
			w.store.log.Info("the database is available again")
		}
		if w.store.writeProblem.Load() != nil {
			w.store.retryWrite()
		}
	} else if was := w.problem.Swap(&err); was == nil || (*was).Error() != err.Error() {
		w.store.log.Error("requests fail until the database can be used", "err", err)
	}
}
