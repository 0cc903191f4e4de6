package tables

import (
	"fmt"
	"runtime/debug"

	"github.com/agentmbx/agentmbx/relay/store"
)

// Tx implements [store.Tx]. It lives as long as the writer's connection, and serves one
// transaction after another. A transaction runs a group of calls.
type Tx struct {
	Reader
	Counters *counters

	Left      int64 // free bytes for new mail
	Inserted  int64 // bytes of mail in this transaction
	Committed bool  // the last transaction was committed, and nothing else has written since

	room   func() int64
	seqNow func() int64
}

var _ store.Tx = (*Tx)(nil)

// NewTx returns a Tx on c. room returns the free bytes for new mail, and seqNow the lowest
// sequence number that may be allocated.
func NewTx(c *Conn, room, seqNow func() int64) *Tx {
	t := &Tx{Reader: Reader{c}, room: room, seqNow: seqNow}
	t.Counters = newCounters(t.Reader)
	return t
}

// Begin prepares t for a new transaction. It always checks the free space, so that even a
// heartbeat notices a change.
func (t *Tx) Begin() {
	t.Left = t.room()
	if !t.Committed || t.Counters.len() > keptCounters {
		t.Counters.reset()
	}
	t.Committed, t.Inserted = false, 0
	if t.Conn.remote != nil {
		t.Conn.ahead = newPrefetched()
	}
}

// Call runs one call of the transaction, and returns a panic as an error. If the call
// fails, Call reverts what it changed in memory, but not what it wrote.
func (t *Tx) Call(fn func() error) (err error) {
	t.Counters.next()
	left := t.Left
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("panic in a store transaction: %v\n%s", p, debug.Stack())
		}
		if err != nil {
			t.Counters.back()
			t.Left = left
		}
	}()
	return fn()
}
