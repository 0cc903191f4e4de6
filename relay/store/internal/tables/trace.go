package tables

import (
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// orphanPrefix starts the ID of the dedup row that records the end of an item that had
// no row, such as a damaged one. No host can push such an ID, so it blocks no retry.
const orphanPrefix = "dropped:"

func (r Reader) Copies(itemID string, limit int) ([]store.Copy, error) {
	return r.copiesBetween(itemID, itemID, limit)
}

func (r Reader) CopiesWithPrefix(prefix string, limit int) ([]store.Copy, error) {
	return r.copiesBetween(prefix, prefix+"\xff", limit)
}

// copiesBetween reads held items from the quarantine, and all others from their dedup
// rows. Acks do not write those rows; see FindAcked.
func (r Reader) copiesBetween(first, last string, limit int) (list []store.Copy, err error) {
	return r.Conn.Collect(copyOf, `SELECT sender_pubkey, item_id, target_pubkey, seq, accepted_at, 'held', 0, NULL
		FROM quarantine WHERE item_id BETWEEN ?1 AND ?2
		UNION ALL SELECT sender_pubkey, item_id, target_pubkey, seq, accepted_at, `+unheldState+`, dropped, dropped_at
		FROM dedup d WHERE item_id BETWEEN ?1 AND ?2 AND NOT EXISTS (SELECT 1 FROM quarantine i`+sameItem+`)
		UNION ALL SELECT sender_pubkey, substr(item_id, length(?3) + 1), target_pubkey, seq, accepted_at, outcome, dropped, dropped_at
		FROM dedup WHERE item_id BETWEEN ?3 || ?1 AND ?3 || ?2
		LIMIT ?4`, first, last, orphanPrefix, limit)
}

// unheldState is the state of a dedup row d whose item is not held.
const unheldState = `CASE
	WHEN EXISTS (SELECT 1 FROM items i` + sameItem + `) THEN 'queued'
	WHEN outcome IS NOT NULL THEN outcome
	WHEN dropped = 0 AND seq <= (SELECT acked_through FROM acked a WHERE a.target_pubkey = d.target_pubkey) THEN 'acked'
	ELSE 'unknown' END`

func copyOf(row Row) store.Copy {
	return store.Copy{
		DedupKey: DedupKeyOf(row),
		Seq:      row.Int(3), AcceptedAt: row.Time(4), State: row.Text(5), Dropped: row.Int(6) == 1, DroppedAt: row.Time(7),
	}
}

// CopiesBefore finds dedup rows by their time, as the sweep does.
func (r Reader) CopiesBefore(before store.CopyCursor, q store.CopyQuery, each func(store.Copy, store.CopyCursor) bool) error {
	const columns = `sender_pubkey, item_id, target_pubkey, seq, d.accepted_at,
		CASE WHEN EXISTS (SELECT 1 FROM quarantine i` + sameItem + `) THEN 'held' ELSE ` + unheldState + ` END, dropped, dropped_at`
	w := &conditions{args: []any{q.Since.UnixMilli(), before.AcceptedAt.UnixMilli(), before.Row.ItemID, before.Row.Sender, before.Row.Target}}
	r.Conn.requireKeys(w, "sender_pubkey", q.Senders)
	r.Conn.requireKeys(w, "target_pubkey", q.Targets)
	w.require("(d.accepted_at <> ?2 OR (item_id, sender_pubkey, target_pubkey) < (?3, ?4, ?5))")
	prefixes := allPrefixes
	if q.SkipReceipts {
		w.require("substr(item_id, 1, 8) <> 'receipt:'")
		prefixes = prefixesWithoutReceipts
	}
	query := r.Conn.selectByTime(columns, w.String(), prefixes) + " ORDER BY accepted DESC, item_id DESC, sender_pubkey DESC, target_pubkey DESC"
	return r.scanRanges(func(row Row) bool {
		c := copyOf(row)
		at := store.CopyCursor{AcceptedAt: c.AcceptedAt, Row: c.DedupKey}
		c.ItemID = strings.TrimPrefix(c.ItemID, orphanPrefix)
		return each(c, at)
	}, indexRange{query, w.args})
}

func (r Reader) QueuedBefore(target wire.PublicKey, seq int64, limit int) (n int, err error) {
	_, err = r.Conn.One(func(row Row) { n = int(row.Int(0)) },
		"SELECT count(*) FROM (SELECT 1 FROM items WHERE target_pubkey = ? AND seq < ? LIMIT ?) i", target, seq, limit)
	return n, err
}

func (t *Tx) DropAs(it store.Item, state string, at time.Time) error {
	it, err := t.deleteItem(it)
	if err != nil {
		return err
	}
	if done, err := t.updateDedup(it, it.Seq, state, at); done || err != nil {
		return err
	}
	return t.Conn.Run(upsert("dedup", "item_id, sender_pubkey, target_pubkey", dedupColumns+", dropped, outcome, dropped_at"),
		it.Sender, orphanPrefix+it.ID, it.Target, it.Hash, it.Seq, it.AcceptedAt, 1, state, at)
}

func (t *Tx) PurgeDedup(hosts map[wire.PublicKey]bool, after store.DedupKey, limit int) (deleted int64, next store.DedupKey, err error) {
	var matches []store.DedupKey
	examined := 0
	if err := t.Conn.Query(func(r Row) error {
		examined++
		next = DedupKeyOf(r)
		if hosts[next.Sender] || hosts[next.Target] {
			matches = append(matches, next)
		}
		return nil
	}, `SELECT sender_pubkey, item_id, target_pubkey FROM dedup WHERE (item_id, sender_pubkey, target_pubkey) > (?, ?, ?)
		ORDER BY item_id, sender_pubkey, target_pubkey LIMIT ?`, after.ItemID, after.Sender, after.Target, limit); err != nil {
		return 0, after, err
	}
	for _, k := range matches {
		if err := t.Conn.Send("DELETE FROM dedup"+ByDedupKey, k.Sender, k.ItemID, k.Target); err != nil {
			return 0, after, err
		}
	}
	if examined < limit {
		next = store.DedupKey{}
	}
	return int64(len(matches)), next, nil
}
