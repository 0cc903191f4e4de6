package sqlite

import (
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

var (
	_ store.TraceReader = reader{}
	_ store.TraceTx     = (*tx)(nil)
)

// orphanPrefix starts the ID of the dedup row that records the end of an item that had
// no row, such as a damaged one. No host can push such an ID, so it blocks no retry.
const orphanPrefix = "dropped:"

func (r reader) Copies(itemID string, limit int) ([]store.Copy, error) {
	return r.copiesBetween(itemID, itemID, limit)
}

func (r reader) CopiesWithPrefix(prefix string, limit int) ([]store.Copy, error) {
	return r.copiesBetween(prefix, prefix+"\xff", limit)
}

// copiesBetween reads held items from the quarantine, and all others from their dedup
// rows. Acks do not write those rows; see findAcked.
func (r reader) copiesBetween(first, last string, limit int) (list []store.Copy, err error) {
	const sameItem = " WHERE i.target_pubkey = d.target_pubkey AND i.seq = d.seq AND i.item_id = d.item_id"
	err = r.c.query(func(row row) error {
		list = append(list, store.Copy{
			DedupKey: store.DedupKey{Sender: row.key(0), ItemID: row.text(1), Target: row.key(2)},
			Seq:      row.int(3), AcceptedAt: row.time(4), State: row.text(5), Dropped: row.int(6) == 1, DroppedAt: row.time(7),
		})
		return nil
	}, `SELECT sender_pubkey, item_id, target_pubkey, seq, accepted_at, 'held', 0, NULL
		FROM quarantine WHERE item_id BETWEEN ?1 AND ?2
		UNION ALL SELECT sender_pubkey, item_id, target_pubkey, seq, accepted_at, CASE
			WHEN EXISTS (SELECT 1 FROM items i`+sameItem+`) THEN 'queued'
			WHEN outcome IS NOT NULL THEN outcome
			WHEN NOT dropped AND seq <= (SELECT acked_through FROM acked a WHERE a.target_pubkey = d.target_pubkey) THEN 'acked'
			ELSE 'unknown' END, dropped, dropped_at
		FROM dedup d WHERE item_id BETWEEN ?1 AND ?2 AND NOT EXISTS (SELECT 1 FROM quarantine i`+sameItem+`)
		UNION ALL SELECT sender_pubkey, substr(item_id, length(?3) + 1), target_pubkey, seq, accepted_at, outcome, dropped, dropped_at
		FROM dedup WHERE item_id BETWEEN ?3 || ?1 AND ?3 || ?2
		LIMIT ?4`, first, last, orphanPrefix, limit)
	return list, err
}

func (r reader) QueuedBefore(target wire.PublicKey, seq int64, limit int) (n int, err error) {
	_, err = r.c.one(func(row row) { n = int(row.int(0)) },
		"SELECT count(*) FROM (SELECT 1 FROM items WHERE target_pubkey = ? AND seq < ? LIMIT ?)", target, seq, limit)
	return n, err
}

func (t *tx) DropAs(it store.Item, state string, at time.Time) error {
	it, err := t.remove(it)
	if err != nil {
		return err
	}
	if done, err := t.updateDedup(it, it.Seq, state, at); done || err != nil {
		return err
	}
	_, err = t.c.exec("INSERT OR REPLACE INTO dedup VALUES (?, ?, ?, ?, ?, ?, 1, ?, ?)",
		it.Sender, orphanPrefix+it.ID, it.Target, it.Hash, it.Seq, it.AcceptedAt, state, at)
	return err
}

func (t *tx) PurgeDedup(hosts map[wire.PublicKey]bool, after store.DedupKey, limit int) (deleted int64, next store.DedupKey, err error) {
	var matches []store.DedupKey
	examined := 0
	if err := t.c.query(func(r row) error {
		examined++
		next = store.DedupKey{Sender: r.key(0), ItemID: r.text(1), Target: r.key(2)}
		if hosts[next.Sender] || hosts[next.Target] {
			matches = append(matches, next)
		}
		return nil
	}, `SELECT sender_pubkey, item_id, target_pubkey FROM dedup WHERE (item_id, sender_pubkey, target_pubkey) > (?, ?, ?)
		ORDER BY item_id, sender_pubkey, target_pubkey LIMIT ?`, after.ItemID, after.Sender, after.Target, limit); err != nil {
		return 0, after, err
	}
	for _, k := range matches {
		if _, err := t.c.exec("DELETE FROM dedup"+byDedupKey, k.Sender, k.ItemID, k.Target); err != nil {
			return 0, after, err
		}
	}
	if examined < limit {
		next = store.DedupKey{}
	}
	return int64(len(matches)), next, nil
}

// markUnknownOutcomes is for imported rows, which do not say how their items left.
func (t *tx) markUnknownOutcomes() error {
	_, err := t.c.execLong("UPDATE dedup AS d SET outcome = 'unknown' WHERE " + itemGone)
	return err
}
