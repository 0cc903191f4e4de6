package tables

import (
	"fmt"
	"math"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const queueColumns = `s.target_pubkey, s.items, s.bytes, s.held_items, s.held_bytes, s.oldest, s.next_seq - 1,
	(SELECT acked_through FROM acked a WHERE a.target_pubkey = s.target_pubkey)`

func queueOf(row Row) store.Queue {
	return store.Queue{Target: row.Key(0), Usage: store.Usage{Items: row.Int(1), Bytes: row.Int(2)},
		Held: store.Usage{Items: row.Int(3), Bytes: row.Int(4)}, Oldest: row.Time(5), Head: row.Int(6), Acked: row.Int(7)}
}

func (r Reader) Queue(target wire.PublicKey) (q store.Queue, err error) {
	ok, err := r.Conn.One(func(row Row) { q = queueOf(row) }, "SELECT "+queueColumns+" FROM seqs s WHERE target_pubkey = ?", target)
	if err != nil || ok {
		return q, err
	}
	q.Target = target
	q.Acked, err = r.Acked(target) // an ack of nothing leaves no other trace
	return q, err
}

// queueOrders are the orders of queues: the terms that the index has and that an
// order begins with, and what of a queue is its place.
var queueOrders = map[store.QueueOrder]struct {
	has, column, further, order string
	place                       func(store.Queue) any
}{
	store.ByDepth:  {"items > 0", "items", "<", "items DESC", func(q store.Queue) any { return q.Items }},
	store.ByBytes:  {"mib > 0", "mib", "<", "mib DESC", func(q store.Queue) any { return q.MiB() }},
	store.ByOldest: {"oldest IS NOT NULL", "oldest", ">", "oldest", func(q store.Queue) any { return q.Oldest }},
}

func (r Reader) Queues(by store.QueueOrder, after *store.Queue, each func(store.Queue) bool) error {
	o, ok := queueOrders[by]
	if !ok {
		return fmt.Errorf("there is no order of queues %q", by)
	}
	head, tail := "SELECT "+queueColumns+" FROM seqs s WHERE "+o.has, " ORDER BY "+o.order+", target_pubkey"
	give := func(row Row) bool { return each(queueOf(row)) }
	if after == nil {
		return r.list(give, span{head + tail, nil})
	}
	place := o.place(*after)
	return r.list(give,
		span{head + " AND " + o.column + " = ? AND target_pubkey > ? ORDER BY target_pubkey", []any{place, after.Target}},
		span{head + " AND " + o.column + " " + o.further + " ?" + tail, []any{place}})
}

// span is one range of an index. A list that goes on after a row is read as the
// rest of those that are equal to it, and then the others: with one condition for
// both SQLite would read them all and sort.
type span struct {
	query string
	args  []any
}

// list calls each for the rows of the spans, until it answers false.
func (r Reader) list(each func(Row) bool, spans ...span) error {
	for _, p := range spans {
		err := r.Conn.scan(func(row Row) error {
			if !each(row) {
				return ErrStop
			}
			return nil
		}, p.query, p.args...)
		if err == ErrStop {
			return nil
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (r Reader) Shares(target, after wire.PublicKey, each func(wire.PublicKey, store.Usage) bool) error {
	return r.list(func(row Row) bool { return each(row.Key(0), store.Usage{Items: row.Int(1), Bytes: row.Int(2)}) },
		span{"SELECT sender_pubkey, items, bytes FROM shares WHERE target_pubkey = ? AND sender_pubkey > ? ORDER BY sender_pubkey", []any{target, after}})
}

func (r Reader) SharesOf(sender, after wire.PublicKey, each func(wire.PublicKey, store.Usage) bool) error {
	return r.list(func(row Row) bool { return each(row.Key(0), store.Usage{Items: row.Int(1), Bytes: row.Int(2)}) },
		span{"SELECT target_pubkey, items, bytes FROM shares WHERE sender_pubkey = ? AND target_pubkey > ? ORDER BY target_pubkey", []any{sender, after}})
}

func (r Reader) Items(after store.ItemMark, each func(store.Item) bool) error {
	return r.list(func(row Row) bool { return each(ItemOf(row)) },
		span{"SELECT " + ItemColumns + " FROM items WHERE target_pubkey = ? AND seq > ? ORDER BY seq", []any{after.Target, after.Seq}},
		span{"SELECT " + ItemColumns + " FROM items WHERE target_pubkey > ? ORDER BY target_pubkey, seq", []any{after.Target}})
}

func (r Reader) Item(target wire.PublicKey, seq int64) (it store.Item, err error) {
	ok, err := r.Conn.One(func(row Row) { it = ItemOf(row) }, "SELECT "+ItemColumns+" FROM items WHERE target_pubkey = ? AND seq = ?", target, seq)
	return it, found(ok, err)
}

const heldColumns = ItemColumns + ", held_at, actor, reason"

func heldItem(row Row) store.HeldItem {
	h := store.HeldItem{Item: ItemOf(row), HeldAt: row.Time(10), Actor: row.Text(11), Reason: row.Text(12)}
	h.Item.Held = true
	return h
}

func (r Reader) HeldItem(target wire.PublicKey, seq int64) (h store.HeldItem, err error) {
	ok, err := r.Conn.One(func(row Row) { h = heldItem(row) }, "SELECT "+heldColumns+" FROM quarantine WHERE target_pubkey = ? AND seq = ?", target, seq)
	return h, found(ok, err)
}

func (r Reader) Quarantine(after *store.HeldItem, each func(store.HeldItem) bool) error {
	const head, tail = "SELECT " + heldColumns + " FROM quarantine", " ORDER BY held_at DESC, target_pubkey, seq"
	give := func(row Row) bool { return each(heldItem(row)) }
	if after == nil {
		return r.list(give, span{head + " WHERE held_at < ?" + tail, []any{int64(math.MaxInt64)}})
	}
	at, target := after.HeldAt, after.Target
	return r.list(give,
		span{head + " WHERE held_at = ? AND target_pubkey = ? AND seq > ? ORDER BY seq", []any{at, target, after.Seq}},
		span{head + " WHERE held_at = ? AND target_pubkey > ? ORDER BY target_pubkey, seq", []any{at, target}},
		span{head + " WHERE held_at < ?" + tail, []any{at}})
}

func (t *Tx) Queue(target wire.PublicKey) (store.Queue, error) {
	c, err := t.Counters.whole(target)
	if err != nil {
		return store.Queue{}, err
	}
	q := store.Queue{Target: target, Usage: c.Now.Usage, Held: c.Now.held, Head: max(c.Now.NextSeq-1, 0)}
	if c.Now.queued() > 0 {
		q.Oldest = time.UnixMilli(c.Now.oldest).UTC()
	}
	q.Acked, err = t.Acked(target)
	return q, err
}

// A transaction has queues and shares in memory: to list them it writes them first.

func (t *Tx) Queues(by store.QueueOrder, after *store.Queue, each func(store.Queue) bool) error {
	if err := t.Counters.Flush(); err != nil {
		return err
	}
	return t.Reader.Queues(by, after, each)
}

func (t *Tx) Shares(target, after wire.PublicKey, each func(wire.PublicKey, store.Usage) bool) error {
	if err := t.Counters.Flush(); err != nil {
		return err
	}
	return t.Reader.Shares(target, after, each)
}

func (t *Tx) SharesOf(sender, after wire.PublicKey, each func(wire.PublicKey, store.Usage) bool) error {
	if err := t.Counters.Flush(); err != nil {
		return err
	}
	return t.Reader.SharesOf(sender, after, each)
}
