package tables

import (
	"math"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Hold and Release copy the whole item, so they return store.ErrFull when the disk is nearly
// full. The remaining space is for acks and drops.
func (t *Tx) Hold(target wire.PublicKey, seq int64, at time.Time, actor, reason string) error {
	it, err := t.Item(target, seq)
	if err != nil {
		return err
	}
	if !t.reserve(it.Size) {
		return store.ErrFull
	}
	return t.quarantine(it, at, actor, reason)
}

// quarantine moves a queued item to the quarantine.
func (t *Tx) quarantine(it store.Item, at time.Time, actor, reason string) error {
	if _, err := t.Conn.Exec("INSERT INTO quarantine ("+ItemColumns+", held_at, actor, reason, wire) SELECT "+ItemColumns+
		", ?, ?, ?, wire FROM items WHERE target_pubkey = ? AND seq = ?", at, actor, reason, it.Target, it.Seq); err != nil {
		return err
	}
	if _, err := t.Conn.Exec("DELETE FROM items WHERE target_pubkey = ? AND seq = ?", it.Target, it.Seq); err != nil {
		return err
	}
	return t.counters.hold(it.Target, it.Size)
}

func (t *Tx) Release(target wire.PublicKey, seq int64) (int64, error) {
	it, err := t.HeldItem(target, seq)
	if err != nil {
		return 0, err
	}
	if !t.reserve(it.Size) {
		return 0, store.ErrFull
	}
	newSeq, err := t.TakeSeq(target)
	if err != nil {
		return 0, err
	}
	if _, err := t.Conn.Exec(`INSERT INTO items (target_pubkey, seq, kind, item_id, sender_pubkey, sender_host, wire_hash, bytes, accepted_at, expires_at, wire)
		SELECT target_pubkey, ?, kind, item_id, sender_pubkey, sender_host, wire_hash, bytes, accepted_at, expires_at, wire
		FROM quarantine WHERE target_pubkey = ? AND seq = ?`, newSeq, target, seq); err != nil {
		return 0, err
	}
	if _, err := t.Conn.Exec("DELETE FROM quarantine WHERE target_pubkey = ? AND seq = ?", target, seq); err != nil {
		return 0, err
	}
	if _, err := t.updateDedup(it.Item, newSeq, "", time.Time{}); err != nil {
		return 0, err
	}
	return newSeq, t.counters.release(target, it.Size, it.AcceptedAt)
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

func (r Reader) Held(each func(store.HeldItem) bool) error {
	err := r.Conn.scan(func(row Row) error {
		h := store.HeldItem{Item: ItemOf(row), HeldAt: row.Time(10), Actor: row.Text(11), Reason: row.Text(12)}
		h.Item.Held, h.Wire = true, row.Bytes(13)
		if !each(h) {
			return ErrStop
		}
		return nil
	}, "SELECT "+ItemColumns+", held_at, actor, reason, wire FROM quarantine ORDER BY target_pubkey, seq")
	if err == ErrStop {
		return nil
	}
	return err
}

func (r Reader) Quarantine(after *store.HeldItem, each func(store.HeldItem) bool) error {
	const head, tail = "SELECT " + heldColumns + " FROM quarantine", " ORDER BY held_at DESC, target_pubkey, seq"
	yield := func(row Row) bool { return each(heldItem(row)) }
	if after == nil {
		return r.list(yield, span{head + " WHERE held_at < ?" + tail, []any{int64(math.MaxInt64)}})
	}
	at, target := after.HeldAt, after.Target
	return r.list(yield,
		span{head + " WHERE held_at = ? AND target_pubkey = ? AND seq > ? ORDER BY seq", []any{at, target, after.Seq}},
		span{head + " WHERE held_at = ? AND target_pubkey > ? ORDER BY target_pubkey, seq", []any{at, target}},
		span{head + " WHERE held_at < ?" + tail, []any{at}})
}
