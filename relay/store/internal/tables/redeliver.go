package tables

import (
	"errors"

	"github.com/agentmbx/agentmbx/relay/store"
)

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
