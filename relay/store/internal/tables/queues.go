package tables

import (
	"fmt"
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
	q.Acked, err = r.Acked(target) // an ack of an empty queue creates no seqs row
	return q, err
}

// queueOrders describes each order of queues: the condition of its partial index, its
// column, and a queue's value in that column.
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
		return fmt.Errorf("unknown queue order %q", by)
	}
	head, tail := "SELECT "+queueColumns+" FROM seqs s WHERE "+o.has, " ORDER BY "+o.order+", target_pubkey"
	yield := func(row Row) bool { return each(queueOf(row)) }
	if after == nil {
		return r.scanRanges(yield, indexRange{head + tail, nil})
	}
	cursor := o.place(*after)
	return r.scanRanges(yield,
		indexRange{head + " AND " + o.column + " = ? AND target_pubkey > ? ORDER BY target_pubkey", []any{cursor, after.Target}},
		indexRange{head + " AND " + o.column + " " + o.further + " ?" + tail, []any{cursor}})
}

func (r Reader) Shares(target, after wire.PublicKey, each func(wire.PublicKey, store.Usage) bool) error {
	return r.scanRanges(func(row Row) bool { return each(row.Key(0), store.Usage{Items: row.Int(1), Bytes: row.Int(2)}) },
		indexRange{"SELECT sender_pubkey, items, bytes FROM shares WHERE target_pubkey = ? AND sender_pubkey > ? ORDER BY sender_pubkey", []any{target, after}})
}

func (r Reader) SharesOf(sender, after wire.PublicKey, each func(wire.PublicKey, store.Usage) bool) error {
	return r.scanRanges(func(row Row) bool { return each(row.Key(0), store.Usage{Items: row.Int(1), Bytes: row.Int(2)}) },
		indexRange{"SELECT target_pubkey, items, bytes FROM shares WHERE sender_pubkey = ? AND target_pubkey > ? ORDER BY target_pubkey", []any{sender, after}})
}

func (t *Tx) Queue(target wire.PublicKey) (store.Queue, error) {
	c, err := t.counters.loadFreshQueue(target)
	if err != nil {
		return store.Queue{}, err
	}
	q := store.Queue{Target: target, Usage: c.value.Usage, Held: c.value.held, Head: max(c.value.nextSeq-1, 0)}
	if c.value.queuedCount() > 0 {
		q.Oldest = time.UnixMilli(c.value.oldest).UTC()
	}
	q.Acked, err = t.Acked(target)
	return q, err
}

// A Tx caches queues and shares, so it writes them before it lists them.

func (t *Tx) Queues(by store.QueueOrder, after *store.Queue, each func(store.Queue) bool) error {
	if err := t.counters.flush(); err != nil {
		return err
	}
	return t.Reader.Queues(by, after, each)
}

func (t *Tx) Shares(target, after wire.PublicKey, each func(wire.PublicKey, store.Usage) bool) error {
	if err := t.counters.flush(); err != nil {
		return err
	}
	return t.Reader.Shares(target, after, each)
}

func (t *Tx) SharesOf(sender, after wire.PublicKey, each func(wire.PublicKey, store.Usage) bool) error {
	if err := t.counters.flush(); err != nil {
		return err
	}
	return t.Reader.SharesOf(sender, after, each)
}

func (r Reader) Head(target wire.PublicKey) (head int64, err error) {
	_, err = r.Conn.One(func(row Row) { head = row.Int(0) - 1 }, "SELECT next_seq FROM seqs WHERE target_pubkey = ?", target)
	return head, err
}

func (t *Tx) Head(target wire.PublicKey) (int64, error) {
	q, err := currentValue(t.counters.loadQueue(target))
	return max(q.nextSeq-1, 0), err
}

func (r Reader) Acked(target wire.PublicKey) (int64, error) {
	return r.Conn.Int("SELECT acked_through FROM acked WHERE target_pubkey = ?", target)
}

// TakeSeq allocates a queue's next seq. Seqs never fall behind the clock, so that a store
// restored from a backup does not reuse one.
func (t *Tx) TakeSeq(target wire.PublicKey) (int64, error) {
	q, err := t.counters.loadQueue(target)
	if err != nil {
		return 0, err
	}
	seq := max(q.value.nextSeq, t.seqNow(), 1)
	now := q.value
	now.nextSeq = seq + 1
	t.counters.setCounter(q, now)
	return seq, nil
}

// RaiseNextSeq makes a queue's future seqs at least next, and reports whether that is a change.
func (t *Tx) RaiseNextSeq(target wire.PublicKey, next int64) (raised bool, err error) {
	q, err := t.counters.loadQueue(target)
	if err != nil || next <= q.value.nextSeq {
		return false, err
	}
	now := q.value
	now.nextSeq = next
	t.counters.setCounter(q, now)
	return true, nil
}
