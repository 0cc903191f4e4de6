package tables

import (
	"cmp"
	"errors"
	"slices"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// maxListedCopies is the number of rows from which an ID is too common to read them all.
const maxListedCopies = 256

// sameIDRow is a dedup row, with the lineages in which its keys are former keys, or 0.
type sameIDRow struct {
	dedupEntry
	senderLineage, targetLineage int64
}

// findFormerDedup looks for an item under the former keys of its sender and target. It reads the
// rows of the item's ID, of which there are usually none, instead of trying each pair of keys.
func (r Reader) findFormerDedup(k store.DedupKey, recent keyLister) (dedupEntry, error) {
	senders, errSenders := recent(k.Sender)
	targets, errTargets := recent(k.Target)
	if err := cmp.Or(errSenders, errTargets); err != nil || len(senders)+len(targets) == 0 {
		return dedupEntry{}, cmp.Or(err, store.ErrNotFound)
	}
	hasMoreKeys := max(len(senders), len(targets)) == maxRecentKeys
	senders, targets = append([]wire.PublicKey{k.Sender}, senders...), append([]wire.PublicKey{k.Target}, targets...)
	if !r.hasSchema(7) {
		return r.findDedupOfPairs(senders, k.ItemID, targets)
	}
	rows, errRows := r.rowsOfID(k.ItemID)
	var sender, target lineage
	if hasMoreKeys {
		sender, errSenders = r.lineageOf(k.Sender)
		target, errTargets = r.lineageOf(k.Target)
	}
	if err := cmp.Or(errRows, errSenders, errTargets); err != nil {
		return dedupEntry{}, err
	}
	switch complete := len(rows) < maxListedCopies; {
	case complete && hasMoreKeys:
		return newestOfLineages(rows, sender, target)
	case complete:
		return firstOfKeys(rows, senders, targets)
	case hasMoreKeys:
		if d, complete, err := r.DedupByLineage(k); complete || !errors.Is(err, store.ErrNotFound) {
			return d, err
		}
	}
	return r.findDedupOfPairs(senders, k.ItemID, targets)
}

const selectSameID = `SELECT sender_pubkey, item_id, target_pubkey, wire_hash, seq, accepted_at,
	(SELECT lineage FROM former_keys WHERE host_pubkey = sender_pubkey),
	(SELECT lineage FROM former_keys WHERE host_pubkey = target_pubkey) FROM dedup WHERE item_id = ? ` + limitParameter

// rowsOfID returns the dedup rows of an ID. There may be more if it returns maxListedCopies or more.
func (r Reader) rowsOfID(itemID string) ([]sameIDRow, error) {
	ahead := r.Conn.prefetched
	if ahead != nil {
		if rows, ok := ahead.sameID[itemID]; ok {
			return rows, nil
		}
	}
	rows, err := r.Conn.Collect(func(row Row) sameIDRow {
		d := store.Dedup{Hash: row.Hash(3), Seq: row.Int(4), AcceptedAt: row.Time(5)}
		return sameIDRow{dedupEntry{DedupKeyOf(row), d}, row.Int(6), row.Int(7)}
	}, selectSameID, itemID, maxListedCopies)
	if ahead != nil && err == nil {
		ahead.sameID[itemID] = rows
	}
	return rows, err
}

// firstOfKeys returns the row that findDedupOfPairs would find.
func firstOfKeys(rows []sameIDRow, senders, targets []wire.PublicKey) (d dedupEntry, err error) {
	best := -1
	for _, row := range rows {
		s, t := slices.Index(senders, row.Sender), slices.Index(targets, row.Target)
		if s < 0 || t < 0 {
			continue
		}
		if rank := t*len(senders) + s; best < 0 || rank < best {
			d, best = row.dedupEntry, rank
		}
	}
	return d, requireFound(best >= 0, nil)
}

// newestOfLineages returns the row that DedupByLineage would find.
func newestOfLineages(rows []sameIDRow, sender, target lineage) (d dedupEntry, err error) {
	for _, row := range rows {
		ofBoth := sender.has(row.Sender, row.senderLineage) && target.has(row.Target, row.targetLineage)
		if ofBoth && row.AcceptedAt.After(d.AcceptedAt) {
			d = row.dedupEntry
		}
	}
	return d, requireFound(d.Seq != 0, nil)
}

// findDedupOfPairs returns the item's dedup row for the first of targets that has one.
func (r Reader) findDedupOfPairs(senders []wire.PublicKey, itemID string, targets []wire.PublicKey) (d dedupEntry, err error) {
	r.Prefetch(func() {
		for _, t := range targets {
			for _, s := range senders {
				_, _ = r.DedupRow(s, itemID, t)
			}
		}
	})
	for _, t := range targets {
		if d, err = r.findDedupOfAny(senders, itemID, t); !errors.Is(err, store.ErrNotFound) {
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
