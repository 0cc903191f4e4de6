package tables

import (
	"errors"
	"fmt"
	"runtime/debug"

	"github.com/agentmbx/agentmbx/relay/store"
)

// Tx implements [store.Tx]. It lives as long as the writer's connection, and serves one
// transaction after another. A transaction runs a group of calls.
type Tx struct {
	Reader
	counters *counters

	Left      int64 // free bytes for new mail
	Inserted  int64 // bytes of mail in this transaction
	Committed bool  // the last transaction was committed, and nothing else can have written since

	freeSpace func() int64
	seqNow    func() int64
}

var _ store.Tx = (*Tx)(nil)

// NewTx returns a Tx on c. freeSpace returns the free bytes for new mail, and seqNow the lowest
// sequence number that may be allocated.
func NewTx(c *Conn, freeSpace, seqNow func() int64) *Tx {
	t := &Tx{Reader: Reader{Conn: c}, freeSpace: freeSpace, seqNow: seqNow}
	t.counters = newCounters(t.Reader)
	return t
}

// Backend implements [store.Reader]; see [TxOf].
func (t *Tx) Backend() store.Reader { return t }

// Backend implements [store.Reader]; see [ReaderOf].
func (r Reader) Backend() store.Reader { return r }

// TxOf returns the tables behind a write transaction of either backend.
func TxOf(tx store.Tx) *Tx { return tx.Backend().(*Tx) }

// ReaderOf is like [TxOf] for any transaction.
func ReaderOf(r store.Reader) Reader {
	if t, ok := r.Backend().(*Tx); ok {
		return t.Reader
	}
	return r.Backend().(Reader)
}

// Begin prepares t for a new transaction. It always checks the free space, so that even a
// heartbeat notices a change.
func (t *Tx) Begin() {
	t.Left = t.freeSpace()
	if !t.Committed || t.counters.len() > maxCachedCounters {
		t.counters.reset()
	}
	t.Committed, t.Inserted = false, 0
	if t.Conn.remote != nil {
		t.Conn.prefetched, t.Conn.changed = newPrefetched(), keyChanges{}
		t.Conn.DropResults()
	}
}

// Call runs one call of the transaction, and returns a panic as an error. If the call
// fails, Call reverts what it changed in memory, but not what it wrote.
func (t *Tx) Call(fn func() error) (err error) {
	t.counters.beginCall()
	unfinished := t.Left
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("panic in a store transaction: %v\n%s", p, debug.Stack())
		}
		if err != nil {
			t.counters.revertCall()
			t.Left = unfinished
		}
	}()
	return fn()
}

// FlushCounters writes the counters that have changed. Call it before the commit, and
// before a statement that reads their tables.
func (t *Tx) FlushCounters() error { return t.counters.flush() }

// spareBytes is the free space, one page, that Room requires.
const spareBytes = 8192

func (t *Tx) Room() bool { return t.reserveSpace(0) }

// reserveSpace claims disk space for n bytes of mail.
func (t *Tx) reserveSpace(n int64) bool {
	// Mail is stored twice until the WAL is checkpointed.
	if need := 2*n + spareBytes; need > t.Left {
		return false
	}
	t.Left -= 2 * n
	return true
}

// Erasing runs fn with secure_delete, so that SQLite overwrites the rows and pages that it
// frees. Copies of rows that SQLite moved may remain in pages that are still in use. Other
// writes do without it, because every ack would have to write the pages that it frees.
func (t *Tx) Erasing(fn func() error) error {
	if t.Conn.remote != nil {
		return fn()
	}
	err := t.Conn.secureDelete("on")
	if err == nil {
		err = fn()
	}
	return errors.Join(err, t.Conn.secureDelete("off"))
}

// secureDelete sets the pragma, which takes effect when it is prepared. Unlike Exec, it
// also works after a failed statement.
func (c *Conn) secureDelete(state string) error {
	query := "PRAGMA secure_delete = " + state
	if c.Fault != nil {
		if err := c.Fault(query, false); err != nil {
			return c.recordFailure(err)
		}
	}
	s, err := c.local.Prepare(query)
	if err == nil {
		err = s.Close()
	}
	if err == nil && c.Fault != nil {
		err = c.Fault(query, true)
	}
	return c.recordFailure(err)
}
