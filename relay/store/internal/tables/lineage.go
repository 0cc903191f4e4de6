package tables

import (
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// lineage is a host with all its keys. Its id is 0 if it has never rotated.
type lineage struct {
	id      int64
	current wire.PublicKey
	size    int64 // former keys
}

// has reports whether a key is one of the host's, given the lineage in which it is a former key, or 0.
func (l lineage) has(key wire.PublicKey, formerKeyOf int64) bool {
	isFormerKey := l.id != 0 && formerKeyOf == l.id
	return key == l.current || isFormerKey
}

// formerSenders selects the former keys of lineage ?1 that may still be the sender of
// a queued or held item. The default limits allow about 350 within the retention;
// the LIMIT bounds the cost for a host that merges many enrolments into one.
const formerSenders = "SELECT host_pubkey FROM former_keys WHERE lineage = ?1 AND sent = 1 ORDER BY at DESC LIMIT 2048"

// lineageOf finds the host of a current or former key.
func (r Reader) lineageOf(key wire.PublicKey) (lineage, error) {
	l := lineage{current: key}
	_, err := r.Conn.One(func(row Row) { l = lineage{row.Int(0), row.Key(1), row.Int(2)} },
		`SELECT id, host_pubkey, size FROM lineages WHERE host_pubkey = ?1 UNION ALL
		SELECT id, l.host_pubkey, size FROM former_keys f JOIN lineages l ON id = lineage WHERE f.host_pubkey = ?1`, key)
	return l, err
}

func (r Reader) CurrentKey(key wire.PublicKey) (wire.PublicKey, error) {
	l, err := r.lineageOf(key)
	return l.current, err
}

func (r Reader) FormerShareUsage(target, sender wire.PublicKey) (store.Usage, error) {
	l, err := r.lineageOf(sender)
	if err != nil {
		return store.Usage{}, err
	}
	return r.sumFormerShares(target, l, nil)
}

func (t *Tx) FormerShareUsage(target, sender wire.PublicKey) (store.Usage, error) {
	l, err := t.cachedLineage(sender)
	if err != nil {
		return store.Usage{}, err
	}
	return t.sumFormerShares(target, l, t.counters.shares)
}

// sumFormerShares adds up the shares of a host's former keys. A counter in cached overrides its row.
func (r Reader) sumFormerShares(target wire.PublicKey, l lineage, cached map[shareKey]*counter[store.Usage]) (sum store.Usage, err error) {
	if l.id == 0 {
		return sum, nil
	}
	// If the query named the column items, each new item would discard its prefetched result.
	err = r.Conn.Query(func(row Row) error {
		u := store.Usage{Items: row.Int(3), Bytes: row.Int(4)}
		if c, ok := cached[shareKey{target, row.Key(0)}]; ok {
			u = c.value
		}
		sum = sum.Plus(u)
		return nil
	}, "SELECT host_pubkey, shares.* FROM ("+formerSenders+
		") f LEFT JOIN shares ON target_pubkey = ?2 AND sender_pubkey = host_pubkey", l.id, target)
	return sum, err
}

// JoinLineages makes both keys of a rotation one host. If both have a history,
// the smaller one is relabelled. Rotations may be joined in any order.
func (t *Tx) JoinLineages(r store.Rotation) error {
	kept, err := t.lineageOf(r.Old)
	if err != nil {
		return err
	}
	merged, err := t.lineageOf(r.New)
	if err != nil {
		return err
	}
	current, size := merged.current, kept.size+1
	if kept.id != merged.id {
		size += merged.size
		if merged.size > kept.size {
			kept, merged = merged, kept
		}
		if err := t.Conn.Send("UPDATE former_keys SET lineage = ? WHERE lineage = ?", kept.id, merged.id); err != nil {
			return err
		}
		if err := t.Conn.Send("DELETE FROM lineages WHERE id = ?", merged.id); err != nil {
			return err
		}
	}
	if kept.id == 0 {
		if _, err := t.Conn.One(func(row Row) { kept.id = row.Int(0) + 1 }, "SELECT max(id) FROM lineages"); err != nil {
			return err
		}
	}
	if err := t.Conn.Send(upsert("lineages", "id", "id, host_pubkey, size"), kept.id, current, size); err != nil {
		return err
	}
	return t.Conn.Send(upsert("former_keys", "host_pubkey", "host_pubkey, lineage, sent, at"), r.Old, kept.id, 1, r.At)
}

// ClearIdleSenders removes keys without items from formerSenders.
const ClearIdleSenders = `UPDATE former_keys SET sent = 0 WHERE sent = 1
	AND NOT EXISTS (SELECT 1 FROM shares WHERE sender_pubkey = host_pubkey)`
