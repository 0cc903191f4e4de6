package sqlite

import (
	"errors"

	"github.com/agentmbx/agentmbx/relay/store"
)

var (
	_ store.RedeliveryReader = reader{}
	_ store.RedeliveryTx     = (*tx)(nil)
)

func (r reader) WasAcked(k store.DedupKey) (bool, error) {
	_, acked, err := r.findAcked(k, r.recentKeys)
	return acked, err
}

func (t *tx) WasAcked(k store.DedupKey) (bool, error) {
	_, acked, err := t.findAcked(k, t.recentKeys)
	return acked, err
}

func (t *tx) ForgetAcked(k store.DedupKey) error {
	d, acked, err := t.findAcked(k, t.recentKeys)
	if err != nil || !acked {
		return err
	}
	_, err = t.c.exec("DELETE FROM dedup"+byDedupKey, d.Sender, d.ItemID, d.Target)
	return err
}

// findAcked returns an item's dedup row and whether an ack removed the item.
// Acks do not write dedup rows: an item was acked if the ack position has
// passed it and it is neither held nor dropped.
func (r reader) findAcked(k store.DedupKey, recent keyLister) (d dedupEntry, acked bool, err error) {
	if d, err = r.findDedup(k, recent); errors.Is(err, store.ErrNotFound) {
		return d, false, nil
	} else if err != nil {
		return d, false, err
	}
	acked, err = r.c.one(func(row) {}, "SELECT 1 FROM dedup d JOIN acked USING (target_pubkey)"+byDedupKey+
		" AND seq <= acked_through AND NOT dropped AND "+itemGone, d.Sender, d.ItemID, d.Target)
	return d, acked, err
}

// markLoggedDiscards marks the items discarded before schema 8, which only the relay
// log records as such.
func (t *tx) markLoggedDiscards() error {
	return t.c.query(func(r row) error {
		action, err := readDeed("discard", []byte(r.text(0)))
		if err != nil {
			return nil // An unreadable log line must not keep the store from opening.
		}
		for _, g := range action.Groups {
			for _, it := range g.Items {
				// Another seq is another copy, such as one released after a restore.
				if _, err := t.c.exec(`UPDATE dedup AS d SET dropped = 1, outcome = 'discarded', dropped_at = ?`+
					byDedupKey+" AND seq = ? AND "+itemGone, r.time(1), g.Sender, it.ID, g.Target, it.Seq); err != nil {
					return err
				}
			}
		}
		return nil
	}, "SELECT receipt, at FROM ops WHERE op = 'discard'")
}
