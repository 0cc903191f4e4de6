package postgres

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
)

// lockHold is the start of a hold of the write lock. It is zero while the lock is not held.
type lockHold struct {
	since time.Time // half a round trip late, as is the end of the hold
	sent  int       // session.sent after the round trip that took the lock
}

// begin takes the write lock, and handles lost commits. In the lock's own round trip, it reads
// what calls will look up, so that a group of pushes and acks needs only one more to commit.
//
// The error of such a read is left in w.conn.Failed, because it may be the fault of one call.
func (w *writer) begin(calls []*call) error {
	err := w.takeWriteLock(calls)
	if errors.Is(err, errLocked) { // the session has ended the holder, if it was frozen
		err = w.takeWriteLock(calls)
	}
	m := w.store.member.Load()
	isRewound := func() bool { return err == nil && w.conn.Failed == nil && m != nil && w.state.rewindReason() != "" }
	if isRewound() { // the connection may be to a former primary
		w.abortTx()
		w.store.pool.reset()
		err = w.takeWriteLock(nil)
	}
	if isRewound() {
		return w.commitRewind(m)
	}
	return err
}

func (w *writer) takeWriteLock(calls []*call) error {
	w.conn.Failed, w.conn.Writes, w.tx.routineWrites, w.tx.wokeAll = nil, 0, 0, false
	clear(w.tx.woken)
	reads, err := w.findReads(calls)
	if err != nil || w.conn.Failed != nil {
		return err
	}
	w.session.begin(beginWrite)
	w.session.enqueue(w.store.writerSettings, nil, nil)
	w.session.enqueue(lockWriter, nil, nil)
	if len(reads) > 0 {
		reads = append(reads, tables.Statement{Query: selectClock})
	}
	if err := w.fetch(reads); err != nil { // after the wait, so that it sees the last holder's commit
		return err
	}
	w.held = lockHold{time.Now(), w.session.sent}
	if len(reads) > 0 && w.conn.Failed == nil { // the reads have already taken some of the lock's time
		_, err = w.conn.One(func(r tables.Row) { w.held.since = w.held.since.Add(-max(0, r.Time(0).Sub(w.state.now))) }, selectClock)
	}
	return err
}

const selectClock = "SELECT " + nowMillis

// hostRounds bounds the round trips of findReads.
const hostRounds = 4

// findReads returns the lookups of calls that must be made under the lock. Which those are depends on
// the hosts, such as on an enrolment's account, so it first fills the cache of hosts without the lock.
//
// Nothing else that it reads is kept. The stamp in the locked row shows whether that cache is still current.
func (w *writer) findReads(calls []*call) ([]tables.Statement, error) {
	if p := w.store.watcher.recent.Load(); p != nil && p.ok && p.commits > w.state.commits {
		w.updateHostCache(p.hostsStamp)
	}
	w.tx.Begin()
	for round := 0; ; round++ {
		missing := w.missingReads(calls)
		ofHosts := slices.DeleteFunc(slices.Clone(missing), func(s tables.Statement) bool { return !tables.ReadsHosts(s.Query) })
		if len(ofHosts) == 0 || round == hostRounds || w.conn.Failed != nil {
			if round == 0 {
				return missing, nil
			}
			w.tx.Begin()
			return w.missingReads(calls), nil
		}
		w.session.begin("")
		stamp := w.hostsStamp
		if err := w.fetch(ofHosts); err != nil || w.conn.Failed != nil {
			return nil, err
		}
		if round > 0 && w.hostsStamp != stamp { // earlier results must not enter the cache again
			w.conn.DropResults()
		}
	}
}

// fetch reads the writer row and then list, in one round trip. It returns an error only if the
// row could not be read.
func (w *writer) fetch(list []tables.Statement) error {
	hasState := false
	w.store.readState(w.session, &w.state, func() error { hasState = true; return nil })
	if err := w.conn.Fetch(list); err != nil && !hasState {
		w.abortTx()
		return err
	}
	w.updateHostCache(w.state.hostsStamp)
	return nil
}

// updateHostCache removes what other processes have outdated, given a stamp that the database has had.
func (w *writer) updateHostCache(stamp hostsStamp) {
	w.conn.ForgetHosts(stamp.scopeSince(w.hostsStamp))
	w.hostsStamp = stamp
}

// readsOf returns a function that makes the lookups which calls have described.
func (w *writer) readsOf(calls []*call) func() {
	return func() {
		for _, c := range calls {
			if c.reads != nil {
				w.tx.PrefetchTotals()
				c.reads(w.tx)
			}
		}
	}
}

// missingReads returns the lookups of calls whose results are not known. It records a panic in w.conn.Failed.
func (w *writer) missingReads(calls []*call) (missing []tables.Statement) {
	err := w.tx.Call(func() error {
		missing = w.conn.Missing(w.readsOf(calls))
		return nil
	})
	w.conn.Failed = cmp.Or(w.conn.Failed, err)
	return missing
}

// prefetch completes the reads of calls under the lock. It usually has nothing left to fetch.
func (w *writer) prefetch(calls []*call) error {
	if w.conn.Failed != nil {
		return w.conn.Failed
	}
	return w.tx.Call(func() error { return w.conn.Prefetch(w.readsOf(calls)) })
}

// refetchedCalls bounds the work of prefetchAgain, because each call may discard the results again.
const refetchedCalls = 32

// prefetchAgain reads for the first few of calls together, if an earlier call has discarded what the first needs.
func (w *writer) prefetchAgain(calls []*call) error {
	if len(w.missingReads(calls[:1])) == 0 {
		return w.conn.Failed
	}
	return w.prefetch(calls[:min(len(calls), refetchedCalls)])
}
