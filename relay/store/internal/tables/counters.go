package tables

import (
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Names of the totals rows.
const (
	TotalEnrolments = "enrolments"
	TotalItems      = "items"
	TotalBytes      = "bytes"
	totalHeld       = "held"
)

// counters caches the rows that most writes change, and writes each once before a commit.
// It records each row's value before the current call, so that revertCall can undo the call.
type counters struct {
	r        Reader
	queues   map[wire.PublicKey]*counter[queueRow]
	shares   map[shareKey]*counter[store.Usage]
	accounts map[string]*counter[store.Usage]
	totals   map[string]*counter[int64]
	call     int      // the current call
	undo     []func() // reverts the current call
}

type queueRow struct {
	nextSeq     int64 // 0: there is no row yet
	store.Usage       // queued and held
	held        store.Usage
	oldest      int64 // when the first queued item was accepted, in ms; unused while none is queued
	stale       bool  // oldest must be read again: the first item may have been removed
}

// queuedCount returns how many items are not held.
func (q queueRow) queuedCount() int64 { return q.Items - q.held.Items }

// afterAppend updates oldest after an item was appended and counted.
func (q queueRow) afterAppend(accepted time.Time) queueRow {
	if q.queuedCount() == 1 {
		q.oldest, q.stale = accepted.UnixMilli(), false
	}
	return q
}

type shareKey struct{ target, sender wire.PublicKey }

type counter[T comparable] struct {
	value       T
	stored      T   // the value in the database, in this transaction
	savedInCall int // the call whose undo log has it
}

func newCounters(r Reader) *counters {
	c := &counters{r: r}
	c.reset()
	return c
}

// reset empties the cache.
func (c *counters) reset() {
	c.queues = map[wire.PublicKey]*counter[queueRow]{}
	c.shares = map[shareKey]*counter[store.Usage]{}
	c.accounts = map[string]*counter[store.Usage]{}
	c.totals = map[string]*counter[int64]{}
	c.call, c.undo = 0, nil
}

// maxCachedCounters is how many rows stay in memory after a commit. flush visits them all.
const maxCachedCounters = 512

func (c *counters) len() int { return len(c.queues) + len(c.shares) + len(c.accounts) + len(c.totals) }

// beginCall starts the undo log of a call.
func (c *counters) beginCall() { c.call, c.undo = c.call+1, c.undo[:0] }

// revertCall undoes the current call's changes.
func (c *counters) revertCall() {
	for _, f := range slices.Backward(c.undo) {
		f()
	}
	c.undo = c.undo[:0]
}

// loadCounter returns a cached counter, or reads its row.
func loadCounter[K, T comparable](m map[K]*counter[T], k K, read func() (T, error)) (*counter[T], error) {
	if c, ok := m[k]; ok {
		return c, nil
	}
	v, err := read()
	if err != nil {
		return nil, err
	}
	c := &counter[T]{value: v, stored: v}
	m[k] = c
	return c, nil
}

// setCounter changes a counter and records how to revert it.
func (c *counters) setCounter[T comparable](entry *counter[T], v T) {
	if entry.savedInCall != c.call {
		entry.savedInCall = c.call
		was := entry.value
		c.undo = append(c.undo, func() { entry.value, entry.savedInCall = was, 0 })
	}
	entry.value = v
}

func (c *counters) loadQueue(target wire.PublicKey) (*counter[queueRow], error) {
	return loadCounter(c.queues, target, func() (q queueRow, err error) {
		_, err = c.r.Conn.One(func(r Row) {
			q = queueRow{nextSeq: r.Int(0), Usage: store.Usage{Items: r.Int(1), Bytes: r.Int(2)},
				held: store.Usage{Items: r.Int(3), Bytes: r.Int(4)}, oldest: r.Int(5)}
		}, "SELECT next_seq, items, bytes, held_items, held_bytes, oldest FROM seqs WHERE target_pubkey = ?", target)
		return q, err
	})
}

// loadFreshQueue returns a queue's row with an up-to-date oldest. One query serves any
// number of removals.
func (c *counters) loadFreshQueue(target wire.PublicKey) (*counter[queueRow], error) {
	q, err := c.loadQueue(target)
	if err != nil {
		return nil, err
	}
	return q, c.refreshOldest(target, q)
}

const oldestQuery = "SELECT accepted_at FROM items WHERE target_pubkey = ? ORDER BY seq LIMIT 1"

func (c *counters) refreshOldest(target wire.PublicKey, q *counter[queueRow]) error {
	now := q.value
	switch {
	case now.queuedCount() == 0:
		now.oldest = 0
	case now.stale:
		if _, err := c.r.Conn.One(func(r Row) { now.oldest = r.Int(0) }, oldestQuery, target); err != nil {
			return err
		}
	}
	now.stale = false
	if now != q.value {
		c.setCounter(q, now)
	}
	return nil
}

// setOldest saves the query of refreshOldest for a caller that knows its result.
func (c *counters) setOldest(target wire.PublicKey, accepted time.Time) error {
	q, err := c.loadQueue(target)
	if err != nil {
		return err
	}
	now := q.value
	now.oldest, now.stale = accepted.UnixMilli(), false
	c.setCounter(q, now)
	return nil
}

func (c *counters) loadShare(target, sender wire.PublicKey) (*counter[store.Usage], error) {
	return loadCounter(c.shares, shareKey{target, sender}, func() (store.Usage, error) { return c.r.ShareUsage(target, sender) })
}

func (c *counters) loadAccount(name string) (*counter[store.Usage], error) {
	return loadCounter(c.accounts, name, func() (store.Usage, error) { return c.r.AccountUsage(name) })
}

func (c *counters) loadTotal(name string) (*counter[int64], error) {
	return loadCounter(c.totals, name, func() (int64, error) { return c.r.readTotal(name) })
}

// currentValue returns the value of a counter that was just loaded.
func currentValue[T comparable](c *counter[T], err error) (value T, _ error) {
	if err != nil {
		return value, err
	}
	return c.value, nil
}

func (c *counters) addTotal(name string, n int64) error {
	t, err := c.loadTotal(name)
	if err != nil {
		return err
	}
	c.setCounter(t, t.value+n)
	return nil
}

// addItem adds an item to its queue, its sender's share, the account and the totals. It
// is held, or last in the queue.
func (c *counters) addItem(it store.Item, account string) error {
	q, err := c.loadQueue(it.Target)
	if err != nil {
		return err
	}
	now, one := q.value, store.Usage{Items: 1, Bytes: it.Size}
	now.Usage = now.Usage.Plus(one)
	if it.Held {
		now.held = now.held.Plus(one)
	} else {
		now = now.afterAppend(it.AcceptedAt)
	}
	c.setCounter(q, now)
	return c.addUsage(it.Target, it.Sender, account, one, it.Held)
}

// subtractItems subtracts one sender's queued or held items.
func (c *counters) subtractItems(target, sender wire.PublicKey, account string, u store.Usage, held bool) error {
	q, err := c.loadQueue(target)
	if err != nil {
		return err
	}
	now := q.value
	now.Usage = now.Usage.Plus(negateUsage(u))
	if held {
		now.held = now.held.Plus(negateUsage(u))
	} else {
		now.stale = true
	}
	c.setCounter(q, now)
	return c.addUsage(target, sender, account, negateUsage(u), held)
}

// countHeld counts a queued item as held, and countReleased does the reverse. Usage is unchanged.
func (c *counters) countHeld(target wire.PublicKey, size int64) error {
	q, err := c.loadQueue(target)
	if err != nil {
		return err
	}
	now := q.value
	now.held, now.stale = now.held.Plus(store.Usage{Items: 1, Bytes: size}), true
	c.setCounter(q, now)
	return c.addTotal(totalHeld, 1)
}

func (c *counters) countReleased(target wire.PublicKey, size int64, accepted time.Time) error {
	q, err := c.loadQueue(target)
	if err != nil {
		return err
	}
	now := q.value
	now.held = now.held.Plus(store.Usage{Items: -1, Bytes: -size})
	c.setCounter(q, now.afterAppend(accepted))
	return c.addTotal(totalHeld, -1)
}

// addUsage adds u, which may be negative, to a share, an account and the totals.
func (c *counters) addUsage(target, sender wire.PublicKey, account string, u store.Usage, held bool) error {
	s, err := c.loadShare(target, sender)
	if err != nil {
		return err
	}
	c.setCounter(s, s.value.Plus(u))
	if err := c.addAccountUsage(account, u); err != nil {
		return err
	}
	if held {
		if err := c.addTotal(totalHeld, u.Items); err != nil {
			return err
		}
	}
	if err := c.addTotal(TotalItems, u.Items); err != nil {
		return err
	}
	return c.addTotal(TotalBytes, u.Bytes)
}

func (c *counters) addAccountUsage(account string, u store.Usage) error {
	if account == "" {
		return nil
	}
	a, err := c.loadAccount(account)
	if err != nil {
		return err
	}
	c.setCounter(a, a.value.Plus(u))
	return nil
}
