package tables

import (
	"cmp"
	"errors"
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

// RecentKeys lists up to formerKeys keys that led to key.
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
	d, err := r.DedupRow(k.Sender, k.ItemID, k.Target)
	if !errors.Is(err, store.ErrNotFound) {
		return d, err
	}
	senders, err := recent(k.Sender)
	if err != nil {
		return d, err
	}
	targets, err := recent(k.Target)
	if err != nil || len(senders)+len(targets) == 0 {
		return d, cmp.Or(err, store.ErrNotFound)
	}
	if r.hasSchema(7) && max(len(senders), len(targets)) == maxRecentKeys {
		if d, complete, err := r.DedupByLineage(k); complete || !errors.Is(err, store.ErrNotFound) {
			return d, err
		}
	}
	for _, t := range append([]wire.PublicKey{k.Target}, targets...) {
		if d, err := r.findDedupOfAny(append([]wire.PublicKey{k.Sender}, senders...), k.ItemID, t); !errors.Is(err, store.ErrNotFound) {
			return d, err
		}
	}
	return d, store.ErrNotFound
}

// MaxSameID bounds the cost of DedupByLineage for an ID that has thousands of rows.
const MaxSameID = 2048

// DedupByLineage returns the newest row of an item under any keys of both hosts.
// complete is false if it found none and did not examine all rows of the ID.
func (r Reader) DedupByLineage(k store.DedupKey) (d dedupEntry, complete bool, err error) {
	sender, err := r.lineageOf(k.Sender)
	if err != nil {
		return d, false, err
	}
	target, err := r.lineageOf(k.Target)
	if err != nil {
		return d, false, err
	}
	err = r.Conn.Query(func(row Row) error {
		if at := row.Time(4); at.After(d.AcceptedAt) {
			d.DedupKey = store.DedupKey{Sender: row.Key(0), ItemID: k.ItemID, Target: row.Key(1)}
			d.Dedup = store.Dedup{Hash: row.Hash(2), Seq: row.Int(3), AcceptedAt: at}
		}
		return nil
	}, `SELECT * FROM (SELECT sender_pubkey, target_pubkey, wire_hash, seq, accepted_at FROM dedup WHERE item_id = ? LIMIT ?) d
		WHERE (target_pubkey = ? OR (SELECT lineage FROM former_keys WHERE host_pubkey = target_pubkey) = ?)
		AND (sender_pubkey = ? OR (SELECT lineage FROM former_keys WHERE host_pubkey = sender_pubkey) = ?)`,
		k.ItemID, MaxSameID, target.current, target.id, sender.current, sender.id)
	if err != nil || d.Seq != 0 {
		return d, true, err
	}
	more, err := r.Conn.Exists("SELECT 1 FROM dedup WHERE item_id = ? LIMIT 1 OFFSET ?", k.ItemID, MaxSameID)
	return d, !more, requireFound(false, err)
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
)

// DedupRow returns the dedup row with exactly these keys. It follows no rotation.
func (r Reader) DedupRow(sender wire.PublicKey, itemID string, target wire.PublicKey) (d dedupEntry, err error) {
	d.DedupKey = store.DedupKey{Sender: sender, ItemID: itemID, Target: target}
	if b := r.Conn.inserts; b != nil {
		if buffered, ok := b.findDedup(d.DedupKey); ok {
			return dedupEntry{d.DedupKey, buffered}, nil
		}
		// Most items are new, and SQLite's driver describes every column even of an empty result.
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
	follow := func(sender wire.PublicKey) (bool, error) {
		n, err := t.Conn.Exec("UPDATE dedup SET seq = ?, dropped = ?, outcome = ?, dropped_at = ?"+ByDedupKey+" AND seq = ?",
			seq, outcome != "", Optional(outcome), droppedAt, sender, it.ID, it.Target, it.Seq)
		return n > 0, err
	}
	if done, err := follow(it.Sender); done || err != nil {
		return done, err
	}
	others, err := t.allKeysOf(it.Sender, maxRecentKeys)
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

var (
	_ store.RedeliveryReader = Reader{}
	_ store.RedeliveryTx     = (*Tx)(nil)
)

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
	return t.Conn.Run("DELETE FROM dedup"+ByDedupKey, d.Sender, d.ItemID, d.Target)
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
	acked, err = r.Conn.Exists("SELECT 1 FROM dedup d JOIN acked USING (target_pubkey)"+ByDedupKey+
		" AND seq <= acked_through AND dropped = 0 AND "+ItemGone, d.Sender, d.ItemID, d.Target)
	return d, acked, err
}
