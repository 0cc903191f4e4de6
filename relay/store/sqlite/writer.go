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
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
)

// call is one caller's wait for the writer.
type call struct {
	fn     func(store.Tx) error
	direct func(*conn) error // runs outside a transaction, alone
	err    error
	done   chan struct{}
}

const (
	groupCalls = 256                   // most calls in one commit
	groupTime  = 20 * time.Millisecond // a group that has worked so long takes no more
	groupWait  = 2 * time.Millisecond  // how long after its beginning a group waits for one more
)

// Commit describes one group commit.
type Commit struct {
	Calls int           // callers that shared it
	Took  time.Duration // from its first statement to its end
	Sync  time.Duration // the part spent in COMMIT; 0 if there was none
	Err   bool          // it failed, or its outcome is unknown
}

// Update hands fn to the writer and returns after the commit that carries it.
func (s *Store) Update(ctx context.Context, fn func(store.Tx) error) error {
	return s.send(ctx, &call{fn: fn})
}

func (s *Store) send(ctx context.Context, c *call) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	c.done = make(chan struct{})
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

// write is the writer: the only goroutine that changes the database. It runs all
// waiting calls in one transaction and commits once. The next group gathers while a
// commit waits for the disk.
func (s *Store) write() {
	defer close(s.written)
	var reclaim <-chan time.Time // nil while there is no space to reclaim
	for {
		if reclaim == nil && s.vacuumDue() {
			reclaim = time.After(0)
		} else if reclaim == nil && s.space.low.Load() {
			reclaim = time.After(vacuumRetry)
		}
		select {
		case c := <-s.calls:
			s.serve(c)
		case <-reclaim:
			reclaim = nil
			if next := s.reclaim(); next > 0 {
				reclaim = time.After(next)
			}
		case <-s.closing:
			for { // whoever got in before the close is served
				select {
				case c := <-s.calls:
					s.serve(c)
				default:
					return
				}
			}
		}
	}
}

func (s *Store) serve(first *call) {
	if err := s.guard.Err(); err != nil {
		s.finish([]*call{first}, tables.Tag(err, store.ErrClosed))
		return
	}
	if s.w == nil { // a reopen failed earlier
		if err := s.reopen(); err != nil {
			s.finish([]*call{first}, err)
			return
		}
	}
	if first.direct != nil {
		s.tx.Committed = false
		s.finish([]*call{first}, first.direct(s.w))
		if s.w != nil {
			s.w.Failed = nil
		}
		return
	}
	began := time.Now()
	s.synced = 0
	group, alone, err := s.group(first, began)
	if dbfile.IsFull(err) && !errors.Is(err, store.ErrUnknownOutcome) && s.space.full() {
		// The disk filled up under us and SQLite dropped the transaction. With
		// the reserve given back, acks have room; new mail is now refused.
		s.rollback()
		err = s.rerun(group)
	}
	if culpritUnknown(err) && len(group) > 1 && !errors.Is(err, store.ErrUnknownOutcome) {
		s.isolate(group)
	} else if err != nil {
		s.rollback()
		for _, c := range group {
			c.err = dbfile.TranslateError(err, s.path)
		}
	}
	if s.committed != nil {
		s.committed(Commit{Calls: len(group), Took: time.Since(began), Sync: s.synced, Err: err != nil})
	}
	s.measure()
	s.finish(group, nil)
	s.boundWAL()
	s.foldWhenLow()
	if err == nil && s.tx.Inserted >= largeCommit && s.tx.Left >= ampleSpace {
		s.checkpointer.start()
	}
	if alone != nil {
		s.serve(alone)
	}
}

// foldWhenLow folds the log into the database when room becomes scarce, while
// there is still enough for it: at once the log's own space serves what comes,
// acks above all. Without enough room half a fold would take what acks need,
// so that commits are kept from trying.
func (s *Store) foldWhenLow() {
	if s.w == nil || !s.space.low.Load() && !s.folded && !s.unfold {
		return
	}
	if !s.space.low.Load() { // there is room again
		s.folded = false
		s.space.keepReserve()
	} else if !s.folded && s.checkpointShortfall() <= 0 {
		c, _ := s.checkpoint("PASSIVE") // tried again after the next group
		s.folded = c.complete()
	}
	if unfold := s.space.low.Load() && !s.folded; unfold != s.unfold {
		pages := s.space.logPages()
		if unfold {
			pages = 0
		}
		_ = s.w.Drain(fmt.Sprintf("PRAGMA wal_autocheckpoint = %d", pages)) // no I/O: it cannot fail
		s.unfold = unfold
	}
	s.w.Failed = nil
}

// group runs first, and whoever joins meanwhile, in one transaction. The error
// is that of the whole group. alone is a call that cannot share it.
func (s *Store) group(first *call, began time.Time) (group []*call, alone *call, err error) {
	group = []*call{first}
	if err = s.begin(); err != nil {
		return group, nil, err
	}
	for i := 0; i < len(group); i++ {
		if spoiled, err := s.run(group[i]); err != nil {
			return group, alone, err
		} else if spoiled {
			return group, alone, s.restart(group, nil)
		}
		if alone != nil || len(group) == groupCalls || time.Since(began) > s.groupTime {
			continue
		}
		c := s.waitingCall()
		if c == nil && i == len(group)-1 && 2*len(group) < s.crowd {
			c = s.nextCall(groupWait - time.Since(began))
		}
		if c != nil && c.direct != nil {
			alone = c
		} else if c != nil {
			group = append(group, c)
		}
	}
	err = s.commit()
	s.crowd = max(int(s.callers.Load()), s.crowd-1)
	return group, alone, err
}

// restart rolls back a spoiled transaction. It then runs ran without its last call,
// which spoiled it, and rest in a new one.
func (s *Store) restart(ran, rest []*call) error {
	s.rollback()
	if s.w == nil {
		if err := s.reopen(); err != nil {
			return err
		}
	}
	calls := slices.Concat(ran[:len(ran)-1], rest)
	if len(calls) == 0 {
		return nil
	}
	return s.rerun(calls)
}

// waitingCall takes a caller that waits already, or nil.
func (s *Store) waitingCall() *call {
	select {
	case c := <-s.calls:
		return c
	default:
		return nil
	}
}

// nextCall waits briefly for a call. A group waits only until it has half of the calls
// that were recently in flight: one half then works on its requests while the other
// waits for the disk. One or two callers never wait.
func (s *Store) nextCall(wait time.Duration) *call {
	if wait <= 0 {
		return nil
	}
	s.pause.Reset(wait)
	defer s.pause.Stop()
	select {
	case c := <-s.calls:
		return c
	case <-s.pause.C:
		s.crowd = 0 // they do not come back that fast
		return nil
	}
}

// rerun is group for calls that already had their turn.
func (s *Store) rerun(calls []*call) error {
	if s.w == nil {
		return store.ErrFull
	}
	if err := s.begin(); err != nil {
		return err
	}
	for i, c := range calls {
		if spoiled, err := s.run(c); err != nil {
			return err
		} else if spoiled {
			return s.restart(calls[:i+1], calls[i+1:])
		}
	}
	return s.commit()
}

// begin opens a group's transaction.
func (s *Store) begin() error {
	s.w.Failed = nil
	s.tx.Begin()
	return s.w.Run("BEGIN IMMEDIATE")
}

// run runs one call and stores its result in c.err. The transaction is spoiled if the
// call failed after a write or a failed statement. err fails the whole group.
func (s *Store) run(c *call) (spoiled bool, err error) {
	writes := s.w.Writes
	c.err = s.tx.Call(func() error { return c.fn(s.tx) })
	if broken := s.w.Failed; broken != nil {
		c.err = dbfile.TranslateError(cmp.Or(c.err, broken), s.path) // the closure may have ignored the error
		if dbfile.IsFull(broken) || culpritUnknown(broken) {
			return true, broken
		}
		return true, nil
	}
	return c.err != nil && s.w.Writes != writes, nil
}

// culpritUnknown reports whether any one call of a group may have caused err.
func culpritUnknown(err error) bool {
	return Damaged(err) || errors.Is(err, tables.ErrBufferedInsert) && !dbfile.IsFull(err)
}

// commit ends the group's transaction. A file that was deleted or replaced takes
// writes as if nothing were, and loses them: that is looked at here, after the
// last call has joined. When COMMIT fails nobody can say what the disk holds: the
// connection is opened anew, which rolls back whatever is not whole, before anyone
// is answered.
func (s *Store) commit() error {
	if s.gone() {
		return store.ErrGone
	}
	if err := s.w.FlushInserts(); err != nil {
		return err
	}
	if err := s.tx.FlushCounters(); err != nil {
		if sqlitefile.Code(err) == sqlite3.SQLITE_CONSTRAINT { // a counter disagrees with the rows it counts
			err = tables.Tag(err, ErrDamaged)
			s.noteError(err)
		}
		return err
	}
	began := time.Now()
	_, err := s.w.Exec("COMMIT")
	s.synced = time.Since(began)
	if err != nil {
		if dbfile.IsFull(err) {
			return err // its last frame found no room, so SQLite has dropped it: that much is known
		}
		return errors.Join(store.ErrUnknownOutcome, err, s.reopen())
	}
	s.tx.Committed = true
	return nil
}

// rollback leaves no transaction open. When even that fails the connection is
// given up.
func (s *Store) rollback() {
	if s.w == nil {
		return
	}
	s.w.Failed = nil
	s.w.DiscardInserts()
	if err := s.w.Run("ROLLBACK"); err != nil && sqlitefile.Code(err) != sqlite3.SQLITE_ERROR { // "no transaction is active"
		_ = s.reopen() // its error comes back with the next call
	}
}

// reopen replaces the writer's connection.
func (s *Store) reopen() error {
	if s.w != nil {
		_ = s.w.Close() // it is being given up; what it holds is rolled back
		s.w = nil
	}
	w, err := openWriter(s.path, s.space.logPages())
	if err != nil {
		return err
	}
	s.setWriter(w)
	return nil
}

func (s *Store) setWriter(w *conn) {
	w.Fault, w.OnError = s.fault, s.noteError
	w.MakeWriter(&s.hostVersion)
	s.unfold = false
	s.w, s.tx = w, tables.NewTx(w, s.space.headroom, s.seqNow)
}

// finish wakes the callers, whose transaction is over.
func (s *Store) finish(calls []*call, err error) {
	s.hostVersion.End()
	for _, c := range calls {
		if err != nil {
			c.err = err
		}
		close(c.done)
	}
}
