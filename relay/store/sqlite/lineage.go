package sqlite

import (
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

var _ store.LineageReader = reader{}

// lineage is a host with all its keys. Its id is 0 if it has never rotated.
type lineage struct {
	id      int64
	current wire.PublicKey
	size    int64 // former keys
}

// formerSenders selects the former keys of lineage ?1 that may still be the sender of
// a queued or held item. The default limits allow about 350 within the retention;
// the LIMIT bounds the cost for a host that merges many enrolments into one.
const formerSenders = "SELECT host_pubkey FROM former_keys WHERE lineage = ?1 AND sent = 1 ORDER BY at DESC LIMIT 2048"

// lineage finds the host of a current or former key.
func (r reader) lineage(key wire.PublicKey) (lineage, error) {
	l := lineage{current: key}
	_, err := r.c.one(func(row row) { l = lineage{row.int(0), row.key(1), row.int(2)} },
		`SELECT id, host_pubkey, size FROM lineages WHERE host_pubkey = ?1 UNION ALL
		SELECT id, l.host_pubkey, size FROM former_keys f JOIN lineages l ON id = lineage WHERE f.host_pubkey = ?1`, key)
	return l, err
}

func (r reader) CurrentKey(key wire.PublicKey) (wire.PublicKey, error) {
	l, err := r.lineage(key)
	return l.current, err
}

func (r reader) FormerShareUsage(target, sender wire.PublicKey) (u store.Usage, err error) {
	l, err := r.lineage(sender)
	if err != nil {
		return u, err
	}
	_, err = r.c.one(usage(&u), "SELECT sum(items), sum(bytes) FROM ("+formerSenders+
		") CROSS JOIN shares ON target_pubkey = ?2 AND sender_pubkey = host_pubkey", l.id, target)
	return u, err
}

// FormerShareUsage reads a short chain from the counters in memory, so a sender
// that has never rotated costs no query beyond those of Dedup.
func (t *tx) FormerShareUsage(target, sender wire.PublicKey) (sum store.Usage, err error) {
	keys, err := t.recentKeys(sender)
	if err != nil {
		return sum, err
	}
	if len(keys) == formerKeys {
		if err := t.counters.flush(); err != nil {
			return sum, err
		}
		return t.reader.FormerShareUsage(target, sender)
	}
	for _, key := range keys {
		u, err := t.ShareUsage(target, key)
		if err != nil {
			return sum, err
		}
		sum = add(sum, u)
	}
	return sum, nil
}

// joinLineages makes both keys of a rotation one host. If both have a history,
// the smaller one is relabelled. Rotations may be joined in any order.
func (t *tx) joinLineages(r store.Rotation) error {
	kept, err := t.lineage(r.Old)
	if err != nil {
		return err
	}
	merged, err := t.lineage(r.New)
	if err != nil {
		return err
	}
	current, size := merged.current, kept.size+1
	if kept.id != merged.id {
		if size += merged.size; merged.size > kept.size {
			kept, merged = merged, kept
		}
		if _, err := t.c.exec("UPDATE former_keys SET lineage = ? WHERE lineage = ?", kept.id, merged.id); err != nil {
			return err
		}
		if _, err := t.c.exec("DELETE FROM lineages WHERE id = ?", merged.id); err != nil {
			return err
		}
	}
	if err := t.c.query(func(row row) error { kept.id = row.int(0); return nil },
		"INSERT OR REPLACE INTO lineages VALUES (nullif(?, 0), ?, ?) RETURNING id", kept.id, current, size); err != nil {
		return err
	}
	_, err = t.c.exec("INSERT OR REPLACE INTO former_keys VALUES (?, ?, 1, ?)", r.Old, kept.id, r.At)
	return err
}

// clearIdleSenders removes keys without items from formerSenders.
const clearIdleSenders = `UPDATE former_keys SET sent = 0 WHERE sent = 1
	AND NOT EXISTS (SELECT 1 FROM shares WHERE sender_pubkey = host_pubkey)`

// buildLineages indexes the rotations recorded before schema 7.
func (t *tx) buildLineages() error {
	if err := t.c.query(func(r row) error { return t.joinLineages(rotationRow(r)) }, "SELECT "+rotationColumns+" FROM rotations"); err != nil {
		return err
	}
	_, err := t.c.exec(clearIdleSenders)
	return err
}
