package sqlite

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	sqlite3 "modernc.org/sqlite/lib"

	"github.com/agentmbx/agentmbx/relay/internal/sqlitefile"
	"github.com/agentmbx/agentmbx/relay/internal/walvfs"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
)

// writer owns the store's only writing connection. Apart from Open and Close, only the
// goroutine that Open starts may use it.
type writer struct {
	store     *Store
	path      string
	space     *diskSpace
	seqNow    func() int64
	fault     func(query string, done bool) error
	committed func(Commit)

	conn         *tables.Conn // nil after a reopen failed
	tx           *tables.Tx
	checkpointer checkpointer

	expectedCalls        int           // how many callers to expect in a group
	groupTime            time.Duration // a field so that tests can prevent a group from being split
	callTimer            *time.Timer   // bounds the wait for another call
	commitTime           time.Duration // how long the last COMMIT took
	checkpointedWhileLow bool          // the WAL was checkpointed since disk space became low
	autoCheckpointOff    bool          // automatic checkpoints are turned off
	walOversized         bool          // the WAL is longer than its limit
	blockedAt            int64         // 1 + the WAL frame at which a reader blocked the last reset, or 0
}

// A call is one request to the writer.
type call struct {
	fn     func(store.Tx) error
	direct func(*tables.Conn) error // if set, runs alone, outside a transaction
	err    error
	done   chan struct{}
}

const (
	groupCalls = 256                   // the most calls in one commit
	groupTime  = 20 * time.Millisecond // a group takes no more calls after this long
	groupWait  = 2 * time.Millisecond  // a group waits for more calls until this long after its start
)

// Commit describes one group commit.
type Commit struct {
	Calls int           // calls that shared the commit
	Took  time.Duration // from the first statement to the end of the commit
	Sync  time.Duration // the part spent in COMMIT; 0 if there was none
	Err   bool          // it failed, or its outcome is unknown

	// On PostgreSQL, these say for how long, and for how many round trips, it held the write lock.
	Locked      time.Duration
	LockedTrips int
}

// Update passes fn to the writer and returns after its changes are committed.
func (s *Store) Update(ctx context.Context, fn func(store.Tx) error) error {
	return s.submitCall(ctx, &call{fn: fn})
}

func (s *Store) submitCall(ctx context.Context, c *call) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	c.done = make(chan struct{})
	s.submitted.Add(1)
	s.callers.Add(1)
	defer s.callers.Add(-1)
	select {
	case <-s.closing:
		return store.ErrClosed
	default:
	}
	select {
	case s.calls <- c:
		<-c.done
		return c.err
	case <-s.closing:
		return store.ErrClosed
	case <-ctx.Done():
		return ctx.Err()
	}
}

// writeLoop is the writer: the only goroutine that changes the database. It runs all
// waiting calls in one transaction and commits once. The next group gathers while a
// commit waits for the disk.
func (w *writer) writeLoop() {
	defer close(w.store.writerDone)
	var reclaim <-chan time.Time // nil while there is no space to reclaim
	for {
		if reclaim == nil && w.vacuumDue() {
			reclaim = time.After(0)
		} else if reclaim == nil && w.space.low.Load() {
			reclaim = time.After(vacuumRetry)
		}
		select {
		case c := <-w.store.calls:
			w.serveGroup(c)
		case <-reclaim:
			reclaim = nil
			if next := w.reclaimSpace(); next > 0 {
				reclaim = time.After(next)
			}
		case <-w.store.closing:
			for { // serve calls that arrived before Close
				select {
				case c := <-w.store.calls:
					w.serveGroup(c)
				default:
					return
				}
			}
		}
	}
}

func (w *writer) serveGroup(first *call) {
	if err := w.store.guard.Err(); err != nil {
		w.wakeCallers([]*call{first}, tables.Tag(err, store.ErrClosed))
		return
	}
	if w.conn == nil { // a reopen failed earlier
		if err := w.reopenConn(); err != nil {
			w.wakeCallers([]*call{first}, err)
			return
		}
	}
	if first.direct != nil {
		w.tx.Committed = false
		w.wakeCallers([]*call{first}, first.direct(w.conn))
		if w.conn != nil {
			w.conn.Failed = nil
		}
		return
	}
	began := time.Now()
	w.commitTime = 0
	group, alone, err := w.runGroup(first, began)
	if sqlitefile.IsFull(err) && !errors.Is(err, store.ErrUnknownOutcome) && w.space.handleDiskFull() {
		// The disk filled up and SQLite dropped the transaction. Retry, now that deleting the
		// reserve has freed space for acks and new mail is refused.
		w.rollback()
		err = w.rerunCalls(group)
	}
	if culpritUnknown(err) && len(group) > 1 && !errors.Is(err, store.ErrUnknownOutcome) {
		w.runSeparately(group)
	} else if err != nil {
		w.rollback()
		for _, c := range group {
			c.err = dbfile.TranslateError(err, w.path)
		}
	}
	if w.committed != nil {
		w.committed(Commit{Calls: len(group), Took: time.Since(began), Sync: w.commitTime, Err: err != nil})
	}
	w.measureFiles()
	w.wakeCallers(group, nil)
	w.boundWAL()
	w.checkpointWhenLow()
	if err == nil && w.tx.Inserted >= largeCommit && w.tx.Left >= ampleSpace {
		w.checkpointer.startCheckpoint(w.reportUpkeep)
	}
	if alone != nil {
		w.serveGroup(alone)
	}
}

// runGroup runs first, and any calls that arrive meanwhile, in one transaction. err applies
// to the whole group. alone is a call that arrived but must run separately.
func (w *writer) runGroup(first *call, began time.Time) (group []*call, alone *call, err error) {
	group = []*call{first}
	if err = w.beginGroup(); err != nil {
		return group, nil, err
	}
	for i := 0; i < len(group); i++ {
		if mustRestart, err := w.runCall(group[i]); err != nil {
			return group, alone, err
		} else if mustRestart {
			return group, alone, w.restartGroup(group, nil)
		}
		if alone != nil || len(group) == groupCalls || time.Since(began) > w.groupTime {
			continue
		}
		c := w.takeWaitingCall()
		if c == nil && i == len(group)-1 && 2*len(group) < w.expectedCalls {
			c = w.awaitCall(groupWait - time.Since(began))
		}
		if c != nil && c.direct != nil {
			alone = c
		} else if c != nil {
			group = append(group, c)
		}
	}
	err = w.commitGroup()
	w.expectedCalls = max(int(w.store.callers.Load()), w.expectedCalls-1)
	return group, alone, err
}

// restartGroup rolls back after the last call in ran failed part-way. It runs the other
// calls in ran, followed by rest, in a new transaction.
func (w *writer) restartGroup(ran, rest []*call) error {
	w.rollback()
	if w.conn == nil {
		if err := w.reopenConn(); err != nil {
			return err
		}
	}
	calls := slices.Concat(ran[:len(ran)-1], rest)
	if len(calls) == 0 {
		return nil
	}
	return w.rerunCalls(calls)
}

// takeWaitingCall returns a call that is already waiting, or nil.
func (w *writer) takeWaitingCall() *call {
	select {
	case c := <-w.store.calls:
		return c
	default:
		return nil
	}
}

// awaitCall waits briefly for a call. A group waits only until it has half of the calls
// that were recently in flight: one half then works on its requests while the other
// waits for the disk. One or two callers never wait.
func (w *writer) awaitCall(wait time.Duration) *call {
	if wait <= 0 {
		return nil
	}
	w.callTimer.Reset(wait)
	defer w.callTimer.Stop()
	select {
	case c := <-w.store.calls:
		return c
	case <-w.callTimer.C:
		w.expectedCalls = 0 // callers are too slow to be worth waiting for
		return nil
	}
}

// rerunCalls runs calls again in a new transaction, and commits it.
func (w *writer) rerunCalls(calls []*call) error {
	if w.conn == nil {
		return store.ErrFull
	}
	if err := w.beginGroup(); err != nil {
		return err
	}
	for i, c := range calls {
		if mustRestart, err := w.runCall(c); err != nil {
			return err
		} else if mustRestart {
			return w.restartGroup(calls[:i+1], calls[i+1:])
		}
	}
	return w.commitGroup()
}

func (w *writer) beginGroup() error {
	w.conn.Failed = nil
	w.tx.Begin()
	return w.conn.Run("BEGIN IMMEDIATE")
}

// runCall runs one call and stores its result in c.err. The transaction must restart if the
// call failed after a write or a failed statement. err fails the whole group.
func (w *writer) runCall(c *call) (mustRestart bool, err error) {
	writes := w.conn.Writes
	c.err = w.tx.Call(func() error { return c.fn(w.tx) })
	if broken := w.conn.Failed; broken != nil {
		c.err = dbfile.TranslateError(cmp.Or(c.err, broken), w.path) // the closure may have ignored the error
		if sqlitefile.IsFull(broken) || culpritUnknown(broken) {
			return true, broken
		}
		return true, nil
	}
	return c.err != nil && w.conn.Writes != writes, nil
}

// culpritUnknown reports whether err may have been caused by any single call in a group.
func culpritUnknown(err error) bool {
	if Damaged(err) {
		return true
	}
	return errors.Is(err, tables.ErrBufferedInsert) && !sqlitefile.IsFull(err)
}

// commitGroup commits the group's transaction. Writes to a deleted or replaced file succeed
// but are lost, so it checks the file here, after the last call has joined. If COMMIT
// fails, the state on disk is unknown. The connection is then reopened, which rolls back an
// incomplete transaction, before any call returns.
func (w *writer) commitGroup() error {
	if w.store.fileReplaced() {
		return store.ErrGone
	}
	if err := w.conn.FlushInserts(); err != nil {
		return err
	}
	if err := w.tx.FlushCounters(); err != nil {
		if sqlitefile.Code(err) == sqlite3.SQLITE_CONSTRAINT { // a counter disagrees with the rows it counts
			err = tables.Tag(err, store.ErrDamaged)
			w.store.recordDamage(err)
		}
		return err
	}
	began := time.Now()
	_, err := w.conn.Exec("COMMIT")
	w.commitTime = time.Since(began)
	if err != nil {
		if sqlitefile.IsFull(err) {
			return err // the last frame was not written, so the transaction is known to be lost
		}
		return errors.Join(store.ErrUnknownOutcome, err, w.reopenConn())
	}
	w.tx.Committed = true
	return nil
}

// rollback rolls back any open transaction. If that fails, it replaces the connection.
func (w *writer) rollback() {
	if w.conn == nil {
		return
	}
	w.conn.Failed = nil
	w.conn.DiscardInserts()
	if err := w.conn.Run("ROLLBACK"); err != nil && sqlitefile.Code(err) != sqlite3.SQLITE_ERROR { // "no transaction is active"
		_ = w.reopenConn() // the next call retries and reports the error
	}
}

// reopenConn replaces the writer's connection.
func (w *writer) reopenConn() error {
	if w.conn != nil {
		_ = w.conn.Close() // closing rolls back any open transaction
		w.conn = nil
	}
	c, err := openWriter(w.path, w.space.walPages())
	if err != nil {
		return err
	}
	w.setConn(c)
	return nil
}

func (w *writer) setConn(c *tables.Conn) {
	c.Fault, c.OnError = w.fault, w.store.recordDamage
	c.MakeWriter(&w.store.hostVersion)
	w.autoCheckpointOff = false
	w.conn, w.tx = c, tables.NewTx(c, w.space.mailHeadroom, w.seqNow)
}

// wakeCallers wakes the callers after their transaction has ended.
func (w *writer) wakeCallers(calls []*call, err error) {
	w.store.hostVersion.End()
	for _, c := range calls {
		if err != nil {
			c.err = err
		}
		close(c.done)
	}
}

// runSeparately runs each call of a group in its own transaction. After a corruption error
// SQLite refuses further writes in that transaction, whichever pages they touch.
func (w *writer) runSeparately(group []*call) {
	for _, c := range group {
		w.rollback()
		if err := w.rerunCalls([]*call{c}); err != nil {
			c.err = dbfile.TranslateError(err, w.path)
		}
	}
	w.rollback()
}

// writerPragmas returns the pragmas for the writer's URI. They go in the URI because a
// PRAGMA statement affects only the connection that runs it.
func writerPragmas(walPages int64) []string {
	return []string{
		"journal_mode(wal)", "synchronous(full)", "busy_timeout(5000)",
		"foreign_keys(on)", "trusted_schema(off)", "temp_store(memory)", "cache_size(-16384)",
		fmt.Sprintf("journal_size_limit(%d)", walLimit(walPages)), fmt.Sprintf("wal_autocheckpoint(%d)", walPages),
	}
}

// openWriter opens a store's writing connection.
func openWriter(path string, walPages int64) (*tables.Conn, error) {
	return dbfile.OpenVFS(walvfs.Joined, path, "rw", writerPragmas(walPages))
}
