package tables

import (
	"maps"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

var _ store.AckPrefetcher = (*Tx)(nil)

const fromAckedItems = " FROM items WHERE target_pubkey = ? AND seq <= ?"

// ackPlan is the usage, by sender, of the items that an ack through a seq would remove.
type ackPlan struct {
	through int64
	removed map[wire.PublicKey]store.Usage
}

// PrefetchAck implements [store.AckPrefetcher].
func (t *Tx) PrefetchAck(target wire.PublicKey, seq int64) {
	p := t.Conn.prefetched
	if p == nil {
		return
	}
	_, _ = t.Acked(target) // a failed statement is in Conn.Failed
	if account, _ := t.AccountOf(target); account != "" {
		_, _ = t.AccountUsage(account)
	}
	// New items get a seq above the head, so they cannot invalidate the plan.
	if head, err := t.Head(target); err != nil || seq > head {
		return
	}
	plan := ackPlan{seq, map[wire.PublicKey]store.Usage{}}
	if err := t.Conn.Query(func(r Row) error {
		plan.removed[r.Key(0)] = store.Usage{Items: r.Int(1), Bytes: r.Int(2)}
		return nil
	}, "SELECT sender_pubkey, count(*), CAST(sum(bytes) AS bigint)"+fromAckedItems+" GROUP BY 1", target, seq); err != nil {
		return
	}
	p.ackPlans[target] = plan
	for sender := range plan.removed {
		_, _ = t.ShareUsage(target, sender)
	}
}

func (t *Tx) AckThrough(target wire.PublicKey, seq int64) (deleted int64, err error) {
	account, err := t.AccountOf(target)
	if err != nil {
		return 0, err
	}
	removed, err := t.deleteThrough(target, seq)
	if err != nil {
		return 0, err
	}
	for sender, u := range removed {
		if err := t.counters.subtractItems(target, sender, account, u, false); err != nil {
			return 0, err
		}
		deleted += u.Items
	}
	if p := t.Conn.prefetched; p != nil {
		if was, ok := p.acked[target]; ok {
			p.acked[target] = max(was, seq)
		}
		maps.DeleteFunc(p.wasAcked, func(k store.DedupKey, _ bool) bool { return k.Target == target })
	}
	return deleted, t.Conn.sendMaintained(`INSERT INTO acked VALUES (?, ?) ON CONFLICT (target_pubkey) DO UPDATE SET
		acked_through = excluded.acked_through WHERE excluded.acked_through > acked.acked_through`, target, seq)
}

// deleteThrough deletes the queued items up to seq and returns their usage by sender.
func (t *Tx) deleteThrough(target wire.PublicKey, seq int64) (map[wire.PublicKey]store.Usage, error) {
	if p := t.Conn.prefetched; p != nil {
		if plan, ok := p.ackPlans[target]; ok && plan.through == seq {
			delete(p.ackPlans, target)
			return plan.removed, t.Conn.sendMaintained("DELETE"+fromAckedItems, target, seq)
		}
	}
	removed := map[wire.PublicKey]store.Usage{}
	err := t.Conn.Query(func(r Row) error {
		removed[r.Key(0)] = AddUsage(removed[r.Key(0)], store.Usage{Items: 1, Bytes: r.Int(1)})
		return nil
	}, "DELETE"+fromAckedItems+" RETURNING sender_pubkey, bytes", target, seq)
	return removed, err
}

func (t *Tx) Acked(target wire.PublicKey) (int64, error) {
	p := t.Conn.prefetched
	if p == nil {
		return t.Reader.Acked(target)
	}
	if through, ok := p.acked[target]; ok {
		return through, nil
	}
	through, err := t.Reader.Acked(target)
	if err == nil {
		p.acked[target] = through
	}
	return through, err
}
