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
	hosts   tables.HostVersion // shows whether the transaction has changed hosts

	stamp, hostsStamp int64 // of the state that the caches hold
	commitTime        time.Duration

	blocked   error // see blockedFor
	blockedAt time.Time
}

func newWriter(s *Store, seqNow func() int64) *writer {
	w := &writer{store: s, session: s.newSession()}
	w.conn = tables.NewRemoteConn(w.session)
	unlimited := func() int64 { return math.MaxInt64 / 2 }
	w.tx = &tx{Tx: tables.NewTx(w.conn, unlimited, seqNow), sharedReader: sharedReader{w.conn, &w.state}, woken: map[wire.PublicKey]bool{}}
	w.conn.MakeWriter(&w.hosts)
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

// serveGroup commits group and the calls that arrive while it waits for the lock.
func (w *writer) serveGroup(group []*call) {
	began := time.Now()
	w.commitTime = 0
	err := w.begin()
	group = w.gatherCalls(group)
	if err == nil {
		err = w.runAndCommit(group)
		w.recordBlocked(err)
	} else {
		failCalls(group, err)
	}
	w.recordResult(err)
	if w.store.committed != nil && len(group) > 0 {
		w.store.committed(sqlite.Commit{Calls: len(group), Took: time.Since(began), Sync: w.commitTime, Err: err != nil})
	}
	for _, c := range group {
		close(c.done)
	}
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
	if err := w.begin(); err != nil {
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
	if err := w.prefetchReads(calls); err != nil {
		return len(calls), false, err
	}
	for ; ran < len(calls) && !mustRestart && w.conn.Failed == nil && w.tx.Inserted < groupBytes; ran++ {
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

func (w *writer) prefetchReads(calls []*call) error {
	return w.tx.Call(func() error {
		return w.conn.Prefetch(func() {
			for _, c := range calls {
				if c.reads != nil {
					w.tx.PrefetchTotals()
					c.reads(w.tx)
				}
			}
		})
	})
}

// begin takes the write lock, drops the caches that another process has outdated, and
// handles lost commits.
func (w *writer) begin() error {
	err := w.takeWriteLock()
	if errors.Is(err, errLocked) { // the session has ended the holder, if it was frozen
		err = w.takeWriteLock()
	}
	m := w.store.member.Load()
	if err == nil && m != nil && w.state.rewindReason() != "" { // the connection may be to a former primary
		w.abortTx()
		w.store.pool.reset()
		err = w.takeWriteLock()
	}
	if err != nil {
		return err
	}
	if w.state.hostsStamp != w.hostsStamp {
		w.conn.MakeWriter(&w.hosts)
	}
	w.tx.Committed = w.tx.Committed && w.state.stamp == w.stamp
	w.tx.Begin()
	w.conn.Failed, w.conn.Writes, w.tx.routineWrites, w.tx.wokeAll = nil, 0, 0, false
	clear(w.tx.woken)
	if m != nil && w.state.rewindReason() != "" {
		return w.commitRewind(m)
	}
	return nil
}

func (w *writer) takeWriteLock() error {
	w.session.begin(beginWrite)
	w.session.enqueue(w.store.writerSettings, nil, nil)
	w.session.enqueue(lockWriter, nil, nil)
	w.store.readState(w.session, &w.state, nil) // after the wait, so that it sees the last holder's commit
	err := w.session.flushQueue()
	if err != nil {
		w.abortTx()
	}
	return err
}

// commit writes the counters, the wake-ups and the writer row, and commits.
func (w *writer) commit() error {
	if err := errors.Join(w.conn.FlushInserts(), w.tx.FlushCounters()); err != nil {
		return cmp.Or(w.conn.Failed, err)
	}
	st := w.state
	if w.conn.Writes == 0 && !w.tx.wokeAll && len(w.tx.woken) == 0 {
		w.session.rollback()
	} else {
		st.commits, st.stamp = st.commits+1, rand.Int64()
		routine := w.conn.Writes == w.tx.routineWrites && !w.tx.wokeAll && len(w.tx.woken) == 0
		if routine {
			st.stamp = w.state.stamp&changeBits | st.stamp&^changeBits
		}
		if _, unchanged := w.hosts.Get(); !unchanged {
			st.hostsStamp = rand.Int64()
			if !routine { // makes peers poll, so that the leader uploads a revocation without delay
				w.session.enqueue("NOTIFY "+notifyChannel, nil, nil)
			}
		}
		w.session.enqueue("UPDATE writer SET commits = ?, stamp = ?, hosts_stamp = ?, server = ? WHERE one",
			[]driver.Value{st.commits, st.stamp, st.hostsStamp, st.lastServer}, nil)
		w.store.sendWakeups(w.session, st.commits, w.tx)
		began := time.Now()
		err := w.session.commit()
		if errors.Is(err, store.ErrUnknownOutcome) {
			// It may commit after the callers have woken their polls, so the watcher must
			// treat it as another process's.
			w.store.id.Store(rand.Int64())
		}
		w.commitTime = time.Since(began)
		if err != nil {
			return err
		}
		w.store.recordCommits(st.commits)
		w.store.recordStamp(st.stamp)
		w.store.watcher.committedAt.Store(&began)
	}
	w.hosts.End()
	w.tx.Committed, w.stamp, w.hostsStamp = true, st.stamp, st.hostsStamp
	return nil
}

// abortTx rolls back, and empties the caches.
func (w *writer) abortTx() {
	w.session.rollback()
	w.hosts.End()
	w.conn.MakeWriter(&w.hosts)
	w.tx.Committed = false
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
