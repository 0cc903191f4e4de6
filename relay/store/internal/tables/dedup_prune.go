package tables

import (
	"math"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
)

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
	query := r.Conn.selectByTime("sender_pubkey, item_id, target_pubkey", ItemGone) + " ORDER BY accepted LIMIT ?3"
	return r.Conn.Collect(DedupKeyOf, query, int64(math.MinInt64), before.UnixMilli()-1, limit)
}

func (t *Tx) Forget(rows []store.DedupKey, before time.Time) (pruned int64, err error) {
	args := make([][]any, len(rows))
	for i, k := range rows {
		args[i] = []any{k.Sender, k.ItemID, k.Target, before}
	}
	return t.Conn.countChanged("DELETE FROM dedup AS d"+ByDedupKey+" AND "+isPrunable, args)
}
