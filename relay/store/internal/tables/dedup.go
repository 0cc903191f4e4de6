package tables

import (
	"cmp"
	"errors"
	"math"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// maxRecentKeys is the chain length from which a host's keys are found through its
// lineage instead of one rotation at a time.
const maxRecentKeys = 16

// dedupEntry is a dedup row with the keys that it is stored under.
type dedupEntry struct {
	store.DedupKey
	store.Dedup
}

// DedupKeyOf converts a row that starts with the sender, the item ID and the target.
func DedupKeyOf(row Row) store.DedupKey {
	return store.DedupKey{Sender: row.Key(0), ItemID: row.Text(1), Target: row.Key(2)}
}

// keyLister is the RecentKeys method of a Reader or a Tx.
type keyLister func(wire.PublicKey) ([]wire.PublicKey, error)

// RecentKeys lists up to maxRecentKeys keys that led to key.
func (r Reader) RecentKeys(key wire.PublicKey) ([]wire.PublicKey, error) {
	return r.RotatedFrom(key, maxRecentKeys)
}

func (r Reader) Dedup(sender wire.PublicKey, itemID string, target wire.PublicKey) (store.Dedup, error) {
	d, err := r.findDedup(store.DedupKey{Sender: sender, ItemID: itemID, Target: target}, r.RecentKeys)
	return d.Dedup, err
}

func (t *Tx) Dedup(sender wire.PublicKey, itemID string, target wire.PublicKey) (store.Dedup, error) {
	d, err := t.findDedup(store.DedupKey{Sender: sender, ItemID: itemID, Target: target}, t.RecentKeys)
	return d.Dedup, err
}

// findDedup looks for an item under the given keys, then under the former keys
// of its sender and target: a rotation does not rewrite old rows.
func (r Reader) findDedup(k store.DedupKey, recent keyLister) (dedupEntry, error) {
	if isNew, err := r.isNewID(k.ItemID); isNew || err != nil {
		return dedupEntry{}, cmp.Or(err, store.ErrNotFound)
	}
	d, err := r.DedupRow(k.Sender, k.ItemID, k.Target)
	switch {
	case errors.Is(err, store.ErrNotFound):
		return r.findFormerDedup(k, recent)
	case errors.Is(err, errNotFetched):
		_, _ = r.findFormerDedup(k, recent) // its first lookups share the round trip
	}
	return d, err
}

// isNewID reports whether SQLite's writer has no row of an ID, which settles most pushes with one
// query. It returns false on any other connection.
func (r Reader) isNewID(itemID string) (bool, error) {
	if b := r.Conn.inserts; b == nil || r.Conn.remote != nil || b.hasID(itemID) {
		return false, nil
	}
	exists, err := r.Conn.Exists(idExists, itemID)
	return !exists, err
}

// findDedupOfAny returns the item's dedup row for the first of senders that has one.
func (r Reader) findDedupOfAny(senders []wire.PublicKey, itemID string, target wire.PublicKey) (d dedupEntry, err error) {
	for _, s := range senders {
		if d, err = r.DedupRow(s, itemID, target); !errors.Is(err, store.ErrNotFound) {
			return d, err
		}
	}
	return d, store.ErrNotFound
}

// ByDedupKey selects one dedup row by sender, item ID and target.
const ByDedupKey = " WHERE sender_pubkey = ? AND item_id = ? AND target_pubkey = ?"

const (
	selectDedup = "SELECT wire_hash, seq, accepted_at FROM dedup" + ByDedupKey
	dedupExists = "SELECT 1 FROM dedup" + ByDedupKey
	idExists    = "SELECT 1 FROM dedup WHERE item_id = ? LIMIT 1"
)

// DedupRow returns the dedup row with exactly these keys. It follows no rotation.
func (r Reader) DedupRow(sender wire.PublicKey, itemID string, target wire.PublicKey) (d dedupEntry, err error) {
	d.DedupKey = store.DedupKey{Sender: sender, ItemID: itemID, Target: target}
	if b := r.Conn.inserts; b != nil {
		if buffered, ok := b.findDedup(d.DedupKey); ok {
			return dedupEntry{d.DedupKey, buffered}, nil
		}
		// Most rows do not exist, and SQLite's driver describes every column even of an empty result.
		if r.Conn.remote == nil {
			if ok, err := r.Conn.Exists(dedupExists, sender, itemID, target); !ok || err != nil {
				return d, requireFound(ok, err)
			}
		}
	}
	ahead := r.Conn.prefetched
	if ahead != nil {
		if cached, ok := ahead.dedup[d.DedupKey]; ok {
			return dedupEntry{d.DedupKey, cached}, requireFound(cached.Seq != 0, nil)
		}
	}
	ok, err := r.Conn.One(func(row Row) { d.Dedup = store.Dedup{Hash: row.Hash(0), Seq: row.Int(1), AcceptedAt: row.Time(2)} },
		selectDedup, sender, itemID, target)
	if ahead != nil && err == nil {
		ahead.dedup[d.DedupKey] = d.Dedup
	}
	return d, requireFound(ok, err)
}

// updateDedup records in an item's dedup row that the item was released under a new seq, or was
// dropped with an outcome. The outcome is empty for a release. If the sender has rotated its key,
// the row may be under another of its keys, so those are tried too.
//
// It reports whether it found the row. A damaged item has none. If a host used two keys, a
// rotation can also merge two items with one ID into a queue, and only the first keeps its row.
func (t *Tx) updateDedup(it store.Item, seq int64, outcome string, droppedAt time.Time) (bool, error) {
	const update = "UPDATE dedup SET seq = ?, dropped = ?, outcome = ?, dropped_at = ?" + ByDedupKey + " AND seq = ?"
	argsFor := func(sender wire.PublicKey) []any {
		return []any{seq, outcome != "", Optional(outcome), droppedAt, sender, it.ID, it.Target, it.Seq}
	}
	key := store.DedupKey{Sender: it.Sender, ItemID: it.ID, Target: it.Target}
	if p := t.Conn.prefetched; p != nil && seq == it.Seq && p.dedup[key].Seq == seq { // the row exists, and its cached columns stay
		clear(p.wasAcked)
		return true, t.Conn.sendMaintained(update, argsFor(it.Sender)...)
	}
	if n, err := t.Conn.Exec(update, argsFor(it.Sender)...); n > 0 || err != nil {
		return n > 0, err
	}
	others, err := t.allKeysOf(it.Sender, maxRecentKeys)
	if err != nil {
		return false, err
	}
	var argLists [][]any
	for _, sender := range others {
		argLists = append(argLists, argsFor(sender))
	}
	n, err := t.Conn.countChanged(update, argLists)
	return n > 0, err
}

func (r Reader) WasAcked(k store.DedupKey) (bool, error) {
	_, acked, err := r.FindAcked(k, r.RecentKeys)
	return acked, err
}

func (t *Tx) WasAcked(k store.DedupKey) (bool, error) {
	_, acked, err := t.FindAcked(k, t.RecentKeys)
	return acked, err
}

func (t *Tx) ForgetAcked(k store.DedupKey) error {
	d, acked, err := t.FindAcked(k, t.RecentKeys)
	if err != nil || !acked {
		return err
	}
	t.Conn.prefetched.removeDedup(d.DedupKey)
	return t.Conn.sendMaintained("DELETE FROM dedup"+ByDedupKey, d.Sender, d.ItemID, d.Target)
}

// FindAcked returns an item's dedup row and whether an ack removed the item.
// Acks do not write dedup rows: an item was acked if the ack position has
// passed it and it is neither held nor dropped.
func (r Reader) FindAcked(k store.DedupKey, recent keyLister) (d dedupEntry, acked bool, err error) {
	if d, err = r.findDedup(k, recent); errors.Is(err, store.ErrNotFound) {
		return d, false, nil
	} else if err != nil {
		return d, false, err
	}
	ahead := r.Conn.prefetched
	if ahead != nil {
		if acked, ok := ahead.wasAcked[d.DedupKey]; ok {
			return d, acked, nil
		}
	}
	acked, err = r.Conn.Exists("SELECT 1 FROM dedup d JOIN acked USING (target_pubkey)"+ByDedupKey+
		" AND seq <= acked_through AND dropped = 0 AND "+ItemGone, d.Sender, d.ItemID, d.Target)
	if ahead != nil && err == nil {
		ahead.wasAcked[d.DedupKey] = acked
	}
	return d, acked, err
}

// isPrunable is true of a dedup row d that is older than the argument and has no item.
const isPrunable = "d.accepted_at < ? AND " + ItemGone

// ItemGone is true of a dedup row d whose item is neither queued nor held. A row that a
// rotation moved keeps the seq of another queue after its item has gone, so the seq alone
// does not identify the item. Nor does the sender, who may have rotated.
const ItemGone = "NOT EXISTS (SELECT 1 FROM items i" + sameItem + ") AND NOT EXISTS (SELECT 1 FROM quarantine i" + sameItem + ")"

// sameItem selects the item i of a dedup row d. The OFFSET keeps PostgreSQL from turning
// the lookup into a join, which may read the whole queue.
const sameItem = " WHERE i.target_pubkey = d.target_pubkey AND i.seq = d.seq AND i.item_id = d.item_id LIMIT 1 OFFSET 0"

func (r Reader) Prunable(before time.Time, limit int) ([]store.DedupKey, error) {
	query := r.Conn.selectByTime("sender_pubkey, item_id, target_pubkey", ItemGone, allPrefixes) + " ORDER BY accepted LIMIT ?3"
	return r.Conn.Collect(DedupKeyOf, query, int64(math.MinInt64), before.UnixMilli()-1, limit)
}

func (t *Tx) Forget(rows []store.DedupKey, before time.Time) (pruned int64, err error) {
	args := make([][]any, len(rows))
	for i, k := range rows {
		args[i] = []any{k.Sender, k.ItemID, k.Target, before}
	}
	return t.Conn.countChanged("DELETE FROM dedup AS d"+ByDedupKey+" AND "+isPrunable, args)
}
