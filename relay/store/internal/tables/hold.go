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
	if !t.reserveSpace(it.Size) {
		return store.ErrFull
	}
	return t.moveToQuarantine(it, at, actor, reason)
}

// moveToQuarantine moves a queued item to the quarantine.
func (t *Tx) moveToQuarantine(it store.Item, at time.Time, actor, reason string) error {
	if err := t.Conn.Run("INSERT INTO quarantine ("+ItemColumns+", held_at, actor, reason, wire) SELECT "+ItemColumns+
		", ?, ?, ?, wire FROM items WHERE target_pubkey = ? AND seq = ?", at, actor, reason, it.Target, it.Seq); err != nil {
		return err
	}
	if err := t.Conn.Run("DELETE FROM items WHERE target_pubkey = ? AND seq = ?", it.Target, it.Seq); err != nil {
		return err
	}
	return t.counters.countHeld(it.Target, it.Size)
}

func (t *Tx) Release(target wire.PublicKey, seq int64) (int64, error) {
	it, err := t.HeldItem(target, seq)
	if err != nil {
		return 0, err
	}
	if !t.reserveSpace(it.Size) {
		return 0, store.ErrFull
	}
	newSeq, err := t.TakeSeq(target)
	if err != nil {
		return 0, err
	}
	if err := t.Conn.Run(`INSERT INTO items (target_pubkey, seq, kind, item_id, sender_pubkey, sender_host, wire_hash, bytes, accepted_at, expires_at, wire)
		SELECT target_pubkey, ?, kind, item_id, sender_pubkey, sender_host, wire_hash, bytes, accepted_at, expires_at, wire
		FROM quarantine WHERE target_pubkey = ? AND seq = ?`, newSeq, target, seq); err != nil {
		return 0, err
	}
	if err := t.Conn.Run("DELETE FROM quarantine WHERE target_pubkey = ? AND seq = ?", target, seq); err != nil {
		return 0, err
	}
	if _, err := t.updateDedup(it.Item, newSeq, "", time.Time{}); err != nil {
		return 0, err
	}
	return newSeq, t.counters.countReleased(target, it.Size, it.AcceptedAt)
}

const heldColumns = ItemColumns + ", held_at, actor, reason"

func heldItemOf(row Row) store.HeldItem {
	h := store.HeldItem{Item: ItemOf(row), HeldAt: row.Time(10), Actor: row.Text(11), Reason: row.Text(12)}
	h.Item.Held = true
	return h
}

func (r Reader) HeldItem(target wire.PublicKey, seq int64) (store.HeldItem, error) {
	return r.Conn.findOne(heldItemOf, "SELECT "+heldColumns+" FROM quarantine WHERE target_pubkey = ? AND seq = ?", target, seq)
}

func (r Reader) Held(each func(store.HeldItem) bool) error {
	return r.scanRanges(func(row Row) bool {
		h := heldItemOf(row)
		h.Wire = row.Bytes(13)
		return each(h)
	}, indexRange{"SELECT " + heldColumns + ", wire FROM quarantine ORDER BY target_pubkey, seq", nil})
}

func (r Reader) Quarantine(after *store.HeldItem, each func(store.HeldItem) bool) error {
	const head, tail = "SELECT " + heldColumns + " FROM quarantine", " ORDER BY held_at DESC, target_pubkey, seq"
	yield := func(row Row) bool { return each(heldItemOf(row)) }
	if after == nil {
		return r.scanRanges(yield, indexRange{head + " WHERE held_at < ?" + tail, []any{int64(math.MaxInt64)}})
	}
	at, target := after.HeldAt, after.Target
	return r.scanRanges(yield,
		indexRange{head + " WHERE held_at = ? AND target_pubkey = ? AND seq > ? ORDER BY seq", []any{at, target, after.Seq}},
		indexRange{head + " WHERE held_at = ? AND target_pubkey > ? ORDER BY target_pubkey, seq", []any{at, target}},
		indexRange{head + " WHERE held_at < ?" + tail, []any{at}})
}
