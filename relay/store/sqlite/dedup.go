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

// recentKeys caches the list for the group of writes.
func (t *tx) recentKeys(key wire.PublicKey) ([]wire.PublicKey, error) {
	if keys, ok := t.formerly[key]; ok {
		return keys, nil
	}
	keys, err := t.reader.recentKeys(key)
	if err == nil {
		t.formerly[key] = keys
	}
	return keys, err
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
		return r.dedupByLineage(k)
	}
	for _, t := range append([]wire.PublicKey{k.Target}, targets...) {
		if d, err := r.dedupOf(append([]wire.PublicKey{k.Sender}, senders...), k.ItemID, t); !errors.Is(err, store.ErrNotFound) {
			return d, err
		}
	}
	return d, store.ErrNotFound
}

// dedupByLineage returns the newest row of an item under any keys of both hosts.
// The LIMIT bounds the cost for a sender that uses one ID for thousands of targets.
func (r reader) dedupByLineage(k store.DedupKey) (d dedupEntry, err error) {
	sender, err := r.lineage(k.Sender)
	if err != nil {
		return d, err
	}
	target, err := r.lineage(k.Target)
	if err != nil {
		return d, err
	}
	err = r.c.query(func(row row) error {
		if at := row.time(4); at.After(d.AcceptedAt) {
			d.DedupKey = store.DedupKey{Sender: row.key(0), ItemID: k.ItemID, Target: row.key(1)}
			d.Dedup = store.Dedup{Hash: row.hash(2), Seq: row.int(3), AcceptedAt: at}
		}
		return nil
	}, `SELECT * FROM (SELECT sender_pubkey, target_pubkey, wire_hash, seq, accepted_at
			FROM (SELECT ?2 host_pubkey UNION ALL SELECT * FROM (`+formerSenders+`))
			CROSS JOIN dedup ON sender_pubkey = host_pubkey AND item_id = ?3 LIMIT 2048)
		WHERE target_pubkey = ?4 OR (SELECT lineage FROM former_keys WHERE host_pubkey = target_pubkey) = ?5`,
		sender.id, sender.current, k.ItemID, target.current, target.id)
	return d, found(d.Seq != 0, err)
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

func (r reader) dedupRow(sender wire.PublicKey, itemID string, target wire.PublicKey) (d dedupEntry, err error) {
	d.DedupKey = store.DedupKey{Sender: sender, ItemID: itemID, Target: target}
	ok, err := r.c.one(func(row row) { d.Dedup = store.Dedup{Hash: row.hash(0), Seq: row.int(1), AcceptedAt: row.time(2)} },
		"SELECT wire_hash, seq, accepted_at FROM dedup"+byDedupKey, sender, itemID, target)
	return d, found(ok, err)
}
