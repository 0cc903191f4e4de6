package postgres

import (
	"cmp"
	"context"
	"database/sql/driver"
	"errors"
	"math"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// call is one Update that waits for the writer.
type call struct {
	reads func(store.Reader)
	fn    func(store.Tx) error
	term  int64
	err   error
	done  chan struct{}
}

// A commit takes no more calls once it has this many, or this many bytes of mail.
const (
	groupCalls = 256
	groupBytes = 4 << 20
)

// Update implements [store.Store].
func (s *Store) Update(ctx context.Context, fn func(store.Tx) error) error {
	if err := s.checkAvailable(ctx); err != nil {
		return err
	}
	c := &call{reads: store.Prefetch(ctx), fn: fn, term: store.Term(ctx), done: make(chan struct{})}
	select {
	case s.calls <- c:
		<-c.done
		return c.err
	case <-s.closing.Done():
		return store.ErrClosed
	case <-ctx.Done():
		return ctx.Err()
	}
}

// retryWrite starts an empty transaction, which handles lost commits and updates Problem.
func (s *Store) retryWrite() {
	select {
	case s.retry <- struct{}{}:
	default:
	}
}

// writer runs the Updates of one process, on one goroutine.
type writer struct {
	store   *Store
	session *session
	conn    *tables.Conn
	tx      *tx
	state   writerRow

	hostsStamp hostsStamp    // of the state that the cache of hosts holds
	held       lockHold      // the open transaction's
	report     sqlite.Commit // of the current group

	blocked   error // see blockedFor
	blockedAt time.Time
}

func newWriter(s *Store, seqNow func() int64) *writer {
	w := &writer{store: s, session: s.newSession()}
	w.conn = tables.NewRemoteConn(w.session)
	unlimited := func() int64 { return math.MaxInt64 / 2 }
	w.tx = &tx{Tx: tables.NewTx(w.conn, unlimited, seqNow), sharedReader: sharedReader{w.conn, &w.state}, woken: map[wire.PublicKey]bool{}}
	w.conn.MakeWriter(s.versions)
	return w
}

func (w *writer) run() {
	for {
		select {
		case c := <-w.store.calls:
			w.serveGroup([]*call{c})
		case <-w.store.retry:
			w.serveGroup(nil)
		case <-w.store.closing.Done():
			return
		}
	}
}

// serveGroup commits group and the other calls that are waiting. Calls that arrive while it waits for
// the lock form the next group, because their reads would prolong the hold.
func (w *writer) serveGroup(group []*call) {
	began := time.Now()
	group = w.gatherCalls(group)
	// A call that has not described its reads may write anything, which would discard the others' prefetch.
	slices.SortStableFunc(group, func(a, b *call) int { return cmp.Compare(a.rank(), b.rank()) })
	w.report = sqlite.Commit{Calls: len(group)}
	err := w.begin(group)
	if err == nil {
		err = w.runAndCommit(group)
		w.recordBlocked(err)
	} else {
		failCalls(group, err)
	}
	w.recordResult(err)
	if w.store.committed != nil && len(group) > 0 {
		w.report.Took, w.report.Err = time.Since(began), err != nil
		w.store.committed(w.report)
	}
	for _, c := range group {
		close(c.done)
	}
}

func (c *call) rank() int {
	if c.reads == nil {
		return 1
	}
	return 0
}

func (w *writer) gatherCalls(group []*call) []*call {
	for len(group) < groupCalls {
		select {
		case c := <-w.store.calls:
			group = append(group, c)
		default:
			return group
		}
	}
	return group
}

func failCalls(calls []*call, err error) {
	for _, c := range calls {
		c.err = err
	}
}

// runInNewTx is runAndCommit in a new transaction.
func (w *writer) runInNewTx(calls []*call) error {
	if err := w.begin(calls); err != nil {
		failCalls(calls, err)
		return err
	}
	return w.runAndCommit(calls)
}

// runAndCommit runs calls in the open transaction, and in further ones if they do not fit. It
// sets each call's result, and returns the error of the database, if there was one.
func (w *writer) runAndCommit(calls []*call) error {
	ran, mustRestart, err := w.runGroup(calls)
	if !mustRestart && err == nil {
		err = w.commit()
	}
	if mustRestart || err != nil {
		w.abortTx()
	}
	group, rest := calls[:ran], calls[ran:]
	switch {
	case mustRestart: // the last call keeps its error
		rest = slices.Concat(group[:ran-1], rest)
	case err != nil && len(group) > 1 && !isOutage(err): // writes are sent late, so the error may be any call's
		for ; len(group) > 0 && !isOutage(err); group = group[1:] {
			err = w.runInNewTx(group[:1])
		}
		rest = slices.Concat(group, rest)
	case err != nil && len(group) == 1 && errors.Is(group[0].err, err):
		// A lone call keeps the context that it added to err.
	case err != nil:
		failCalls(group, err)
	}
	if len(rest) > 0 && !isOutage(err) {
		restErr := w.runInNewTx(rest)
		return cmp.Or(restErr, err)
	}
	if len(rest) > 0 {
		failCalls(rest, unavailableError("an earlier write failed"))
	}
	return err
}

// runGroup runs calls until the group is full, a statement fails, or a call fails after a
// write and forces a restart. A failed prefetch counts as having run them all.
func (w *writer) runGroup(calls []*call) (ran int, mustRestart bool, err error) {
	if err := w.prefetch(calls); err != nil {
		return len(calls), false, err
	}
	for ; ran < len(calls) && !mustRestart && w.conn.Failed == nil && w.tx.Inserted < groupBytes; ran++ {
		if ran > 0 {
			if err := w.prefetchAgain(calls[ran:]); err != nil {
				return len(calls), false, err
			}
		}
		c, writes := calls[ran], w.conn.Writes
		if c.term != 0 && c.term != w.state.lease.Term {
			c.err = store.ErrNotLeader
			continue
		}
		w.tx.routine = false
		c.err = w.tx.Call(func() error { return c.fn(w.tx) })
		if w.tx.routine {
			w.tx.routineWrites += w.conn.Writes - writes
		}
		mustRestart = c.err != nil && w.conn.Writes != writes && w.conn.Failed == nil
	}
	return ran, mustRestart, w.conn.Failed
}

// commit writes the counters, the wake-ups and the writer row, and commits.
func (w *writer) commit() error {
	if err := errors.Join(w.conn.FlushInserts(), w.tx.FlushCounters()); err != nil {
		return cmp.Or(w.conn.Failed, err)
	}
	scope, changed := w.conn.Changes()
	for _, key := range changed { // other replicas learn only from this that their caches are outdated
		w.tx.Wake(key)
	}
	wakes := w.tx.wokeAll || len(w.tx.woken) > 0
	if w.conn.Writes == 0 && !wakes {
		w.session.rollback()
	} else if err := w.sendCommit(scope, w.conn.Writes == w.tx.routineWrites && !wakes); err != nil {
		return err
	}
	for key := range w.tx.woken {
		w.store.versions.OutdateQueue(key)
	}
	w.endTx()
	return nil
}

func (w *writer) sendCommit(scope tables.Scope, routine bool) error {
	st := w.state
	st.commits, st.stamp, st.hostsStamp = st.commits+1, rand.Int64(), st.hostsStamp.after(scope)
	if routine {
		st.stamp = w.state.stamp&changeBits | st.stamp&^changeBits
	}
	w.session.enqueue("UPDATE writer SET commits = ?, stamp = ?, hosts_stamp = ?, server = ?"+whereLocked,
		[]driver.Value{st.commits, st.stamp, int64(st.hostsStamp), st.lastServer}, nil)
	w.store.sendWakeups(w.session, st.commits, w.tx, scope >= tables.SomeHosts && !routine)
	began := time.Now()
	err := w.session.commit()
	if errors.Is(err, store.ErrUnknownOutcome) {
		// It may commit after the callers have woken their polls, so the watcher must
		// treat it as another process's.
		w.store.id.Store(rand.Int64())
	}
	w.report.Sync = time.Since(began)
	if err != nil {
		return err
	}
	w.store.recordCommits(st.commits)
	w.store.recordStamp(st.stamp)
	w.store.watcher.committedAt.Store(&began)
	w.state.commits, w.hostsStamp = st.commits, st.hostsStamp
	return nil
}

// abortTx rolls back, and empties the caches.
func (w *writer) abortTx() {
	w.session.rollback()
	w.endTx()
	w.conn.MakeWriter(w.store.versions)
}

// endTx records that the transaction has ended, and released the lock.
func (w *writer) endTx() {
	w.store.versions.End()
	if !w.held.since.IsZero() {
		held := time.Since(w.held.since)
		w.store.lockMeter.add(held)
		w.report.Locked += held
		w.report.LockedTrips += w.session.sent - w.held.sent
	}
	w.held = lockHold{}
}

// blockedFor is how long a locked or forbidden table counts as a problem, unless new mail
// is stored sooner. Writes to other tables succeed meanwhile, and prove nothing.
const blockedFor = 30 * time.Second

// recordBlocked records the result of a transaction that got the write lock.
func (w *writer) recordBlocked(err error) {
	switch {
	case errors.Is(err, errLocked), errors.Is(err, ErrRejected), errors.Is(err, store.ErrGone):
		w.blocked, w.blockedAt = err, time.Now()
	case err == nil && w.tx.Inserted > 0, time.Since(w.blockedAt) > blockedFor:
		w.blocked = nil
	}
}

// recordResult records the result of a transaction for Problem and Size.
func (w *writer) recordResult(err error) {
	if errors.Is(err, store.ErrFull) {
		w.store.fullAt.Store(new(time.Now()))
	}
	err = cmp.Or(err, w.blocked)
	if errors.Is(err, store.ErrUnavailable) {
		w.store.writeProblem.Store(&err)
	} else {
		w.store.writeProblem.Store(nil)
	}
}
