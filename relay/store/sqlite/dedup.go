package sqlite

import (
	"cmp"
	"errors"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// formerKeys is the chain length from which a host's keys are found through its
// lineage instead of one rotation at a time.
const formerKeys = 16

// dedupEntry is a dedup row with the keys that it is stored under.
type dedupEntry struct {
	store.DedupKey
	store.Dedup
}

// keyLister is the recentKeys method of a reader or a tx.
type keyLister func(wire.PublicKey) ([]wire.PublicKey, error)

// recentKeys lists up to formerKeys keys that led to key.
func (r reader) recentKeys(key wire.PublicKey) ([]wire.PublicKey, error) {
	return r.RotatedFrom(key, formerKeys)
}

func (r reader) Dedup(sender wire.PublicKey, itemID string, target wire.PublicKey) (store.Dedup, error) {
	d, err := r.findDedup(store.DedupKey{Sender: sender, ItemID: itemID, Target: target}, r.recentKeys)
	return d.Dedup, err
}

func (t *tx) Dedup(sender wire.PublicKey, itemID string, target wire.PublicKey) (store.Dedup, error) {
	d, err := t.findDedup(store.DedupKey{Sender: sender, ItemID: itemID, Target: target}, t.recentKeys)
	return d.Dedup, err
}

// findDedup looks for an item under the given keys, then under the former keys
// of its sender and target: a rotation does not rewrite old rows.
func (r reader) findDedup(k store.DedupKey, recent keyLister) (dedupEntry, error) {
	d, err := r.dedupRow(k.Sender, k.ItemID, k.Target)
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
	if hasLineages := r.c.schema == 0 || r.c.schema >= 7; hasLineages && max(len(senders), len(targets)) == formerKeys {
		if d, complete, err := r.dedupByLineage(k); complete || !errors.Is(err, store.ErrNotFound) {
			return d, err
		}
	}
	for _, t := range append([]wire.PublicKey{k.Target}, targets...) {
		if d, err := r.dedupOf(append([]wire.PublicKey{k.Sender}, senders...), k.ItemID, t); !errors.Is(err, store.ErrNotFound) {
			return d, err
		}
	}
	return d, store.ErrNotFound
}

// maxSameID bounds the cost of dedupByLineage for an ID that has thousands of rows.
const maxSameID = 2048

// dedupByLineage returns the newest row of an item under any keys of both hosts.
// complete is false if it found none and did not examine all rows of the ID.
func (r reader) dedupByLineage(k store.DedupKey) (d dedupEntry, complete bool, err error) {
	sender, err := r.lineage(k.Sender)
	if err != nil {
		return d, false, err
	}
	target, err := r.lineage(k.Target)
	if err != nil {
		return d, false, err
	}
	err = r.c.query(func(row row) error {
		if at := row.time(4); at.After(d.AcceptedAt) {
			d.DedupKey = store.DedupKey{Sender: row.key(0), ItemID: k.ItemID, Target: row.key(1)}
			d.Dedup = store.Dedup{Hash: row.hash(2), Seq: row.int(3), AcceptedAt: at}
		}
		return nil
	}, `SELECT * FROM (SELECT sender_pubkey, target_pubkey, wire_hash, seq, accepted_at FROM dedup WHERE item_id = ? LIMIT ?)
		WHERE (target_pubkey = ? OR (SELECT lineage FROM former_keys WHERE host_pubkey = target_pubkey) = ?)
		AND (sender_pubkey = ? OR (SELECT lineage FROM former_keys WHERE host_pubkey = sender_pubkey) = ?)`,
		k.ItemID, maxSameID, target.current, target.id, sender.current, sender.id)
	if err != nil || d.Seq != 0 {
		return d, true, err
	}
	more, err := r.c.one(func(row) {}, "SELECT 1 FROM dedup WHERE item_id = ? LIMIT 1 OFFSET ?", k.ItemID, maxSameID)
	return d, !more, found(false, err)
}

// dedupOf looks for an item of any of these senders.
func (r reader) dedupOf(senders []wire.PublicKey, itemID string, target wire.PublicKey) (d dedupEntry, err error) {
	for _, s := range senders {
		if d, err = r.dedupRow(s, itemID, target); !errors.Is(err, store.ErrNotFound) {
			return d, err
		}
	}
	return d, store.ErrNotFound
}

const byDedupKey = " WHERE sender_pubkey = ? AND item_id = ? AND target_pubkey = ?"

const selectDedup = "SELECT wire_hash, seq, accepted_at FROM dedup" + byDedupKey

func (r reader) dedupRow(sender wire.PublicKey, itemID string, target wire.PublicKey) (d dedupEntry, err error) {
	d.DedupKey = store.DedupKey{Sender: sender, ItemID: itemID, Target: target}
	if b := r.c.inserts; b != nil {
		if buffered, ok := b.find(d.DedupKey); ok {
			return dedupEntry{d.DedupKey, buffered}, nil
		}
	}
	ok, err := r.c.one(func(row row) { d.Dedup = store.Dedup{Hash: row.hash(0), Seq: row.int(1), AcceptedAt: row.time(2)} },
		selectDedup, sender, itemID, target)
	return d, found(ok, err)
}
