package tables

import (
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// ItemTable is where an item stands.
func ItemTable(held bool) string {
	if held {
		return "quarantine"
	}
	return "items"
}

// Hold and Release copy the whole item. Where room is scarce they wait: what is
// left belongs to acks and drops, and an item that stays where it is is not lost.
func (t *Tx) Hold(target wire.PublicKey, seq int64, at time.Time, actor, reason string) error {
	it, err := t.Item(target, seq)
	if err != nil {
		return err
	}
	if !t.take(it.Size) {
		return store.ErrFull
	}
	return t.putAside(it, at, actor, reason)
}

// putAside moves a queued item into the quarantine.
func (t *Tx) putAside(it store.Item, at time.Time, actor, reason string) error {
	if _, err := t.Conn.Exec("INSERT INTO quarantine ("+ItemColumns+", held_at, actor, reason, wire) SELECT "+ItemColumns+
		", ?, ?, ?, wire FROM items WHERE target_pubkey = ? AND seq = ?", at, actor, reason, it.Target, it.Seq); err != nil {
		return err
	}
	if _, err := t.Conn.Exec("DELETE FROM items WHERE target_pubkey = ? AND seq = ?", it.Target, it.Seq); err != nil {
		return err
	}
	return t.Counters.hold(it.Target, it.Size)
}

func (t *Tx) Release(target wire.PublicKey, seq int64) (int64, error) {
	it, err := t.HeldItem(target, seq)
	if err != nil {
		return 0, err
	}
	if !t.take(it.Size) {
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
	return newSeq, t.Counters.release(target, it.Size, it.AcceptedAt)
}

// updateDedup sets the seq and outcome in an item's dedup row, and reports whether it
// has one. An empty outcome means that the item was not dropped. A damaged item has no
// row, nor has the second of two items with one ID that a rotation brought together.
// The row may be under another key of the sender.
func (t *Tx) updateDedup(it store.Item, seq int64, outcome string, droppedAt time.Time) (bool, error) {
	follow := func(sender wire.PublicKey) (bool, error) {
		n, err := t.Conn.Exec("UPDATE dedup SET seq = ?, dropped = ?, outcome = ?, dropped_at = ?"+ByDedupKey+" AND seq = ?",
			seq, outcome != "", Optional(outcome), droppedAt, sender, it.ID, it.Target, it.Seq)
		return n > 0, err
	}
	if done, err := follow(it.Sender); done || err != nil {
		return done, err
	}
	others, err := t.everyKey(it.Sender, formerKeys)
	if err != nil {
		return false, err
	}
	for _, sender := range others {
		if done, err := follow(sender); done || err != nil {
			return done, err
		}
	}
	return false, nil
}
