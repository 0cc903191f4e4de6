package tables

import "github.com/agentmbx/agentmbx/relay/wire"

func (r Reader) Head(target wire.PublicKey) (head int64, err error) {
	_, err = r.Conn.One(func(row Row) { head = row.Int(0) - 1 }, "SELECT next_seq FROM seqs WHERE target_pubkey = ?", target)
	return head, err
}

func (t *Tx) Head(target wire.PublicKey) (int64, error) {
	q, err := currentValue(t.counters.queue(target))
	return max(q.nextSeq-1, 0), err
}

func (r Reader) Acked(target wire.PublicKey) (int64, error) {
	return r.Conn.Int("SELECT acked_through FROM acked WHERE target_pubkey = ?", target)
}

// TakeSeq allocates a queue's next seq. Seqs never fall behind the clock, so that a store
// restored from a backup does not reuse one.
func (t *Tx) TakeSeq(target wire.PublicKey) (int64, error) {
	q, err := t.counters.queue(target)
	if err != nil {
		return 0, err
	}
	seq := max(q.now.nextSeq, t.seqNow(), 1)
	now := q.now
	now.nextSeq = seq + 1
	setCounter(t.counters, q, now)
	return seq, nil
}

// RaiseNextSeq makes a queue's future seqs at least next, and reports whether that is a change.
func (t *Tx) RaiseNextSeq(target wire.PublicKey, next int64) (raised bool, err error) {
	q, err := t.counters.queue(target)
	if err != nil || next <= q.now.nextSeq {
		return false, err
	}
	now := q.now
	now.nextSeq = next
	setCounter(t.counters, q, now)
	return true, nil
}
