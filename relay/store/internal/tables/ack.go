package tables

import (
	"cmp"
	"maps"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const fromAckedItems = " FROM items WHERE target_pubkey = ? AND seq <= ?"

// selectAckPlan returns, for each sender, what an ack would remove and what the sender has queued.
// It reads no item if the seq is above the stored head, because such an ack is usually refused.
const selectAckPlan = `SELECT a.*, (SELECT items` + ofAckedShare + `), (SELECT bytes` + ofAckedShare + `)
	FROM (SELECT sender_pubkey, count(*), CAST(sum(bytes) AS bigint) FROM items WHERE target_pubkey = ?1 AND seq <= ?2
		AND ?2 < (SELECT next_seq FROM seqs WHERE target_pubkey = ?1) GROUP BY 1) a`

const ofAckedShare = " FROM shares WHERE target_pubkey = ?1 AND shares.sender_pubkey = a.sender_pubkey"

// ackPlan describes the items that an ack through a seq would remove.
type ackPlan struct {
	through int64
	removed map[wire.PublicKey]store.Usage // by sender
	next    time.Time                      // when the first remaining item was accepted; zero if none is known
}

// PrefetchAck implements [store.Prefetcher]. A View prepares no ack.
func (Reader) PrefetchAck(wire.PublicKey, int64) {}

// PrefetchAck implements [store.Prefetcher]. None of its lookups in the mail tables depends on another.
func (t *Tx) PrefetchAck(target wire.PublicKey, seq int64) {
	p := t.Conn.prefetched
	if p == nil {
		return
	}
	_, _ = t.Acked(target) // a failed statement is in Conn.Failed
	if account, _ := t.AccountOf(target); account != "" {
		_, _ = t.AccountUsage(account)
	}
	if plan, ok := p.ackPlans[target]; ok && plan.through == seq {
		return
	}
	queue, errQueue := t.counters.loadQueue(target)
	plan := ackPlan{through: seq, removed: map[wire.PublicKey]store.Usage{}}
	errRemoved := t.Conn.Query(func(r Row) error {
		plan.removed[r.Key(0)] = store.Usage{Items: r.Int(1), Bytes: r.Int(2)}
		_, err := loadCounter(t.counters.shares, shareKey{target, r.Key(0)}, func() (store.Usage, error) {
			return store.Usage{Items: r.Int(3), Bytes: r.Int(4)}, nil
		})
		return err
	}, selectAckPlan, target, seq)
	_, errNext := t.Conn.One(func(r Row) { plan.next = r.Time(0) },
		"SELECT accepted_at FROM items WHERE target_pubkey = ? AND seq > ? ORDER BY seq LIMIT 1", target, seq)
	// New items get a seq above the stored head, so they cannot invalidate the plan.
	if cmp.Or(errQueue, errRemoved, errNext) == nil && seq < max(queue.stored.nextSeq, 1) {
		p.ackPlans[target] = plan
	}
}

func (t *Tx) AckThrough(target wire.PublicKey, seq int64) (deleted int64, err error) {
	account, err := t.AccountOf(target)
	if err != nil {
		return 0, err
	}
	plan, err := t.deleteThrough(target, seq)
	if err != nil {
		return 0, err
	}
	for sender, u := range plan.removed {
		if err := t.counters.subtractItems(target, sender, account, u, false); err != nil {
			return 0, err
		}
		deleted += u.Items
	}
	if !plan.next.IsZero() {
		if err := t.counters.setOldest(target, plan.next); err != nil {
			return 0, err
		}
	}
	if p := t.Conn.prefetched; p != nil {
		if was, ok := p.acked[target]; ok {
			p.acked[target] = max(was, seq)
		}
		maps.DeleteFunc(p.wasAcked, func(k store.DedupKey, _ bool) bool { return k.Target == target })
		maps.DeleteFunc(p.items, func(k itemKey, _ store.Item) bool { return k.target == target })
	}
	return deleted, t.Conn.sendMaintained(`INSERT INTO acked VALUES (?, ?) ON CONFLICT (target_pubkey) DO UPDATE SET
		acked_through = excluded.acked_through WHERE excluded.acked_through > acked.acked_through`, target, seq)
}

// deleteThrough deletes the queued items up to seq, and describes them.
func (t *Tx) deleteThrough(target wire.PublicKey, seq int64) (ackPlan, error) {
	if p := t.Conn.prefetched; p != nil {
		plan, ok := p.ackPlans[target]
		delete(p.ackPlans, target)
		if ok && plan.through == seq {
			return plan, t.Conn.sendMaintained("DELETE"+fromAckedItems, target, seq)
		}
	}
	plan := ackPlan{through: seq, removed: map[wire.PublicKey]store.Usage{}}
	err := t.Conn.maintained(func() error {
		return t.Conn.Query(func(r Row) error {
			plan.removed[r.Key(0)] = plan.removed[r.Key(0)].Plus(store.Usage{Items: 1, Bytes: r.Int(1)})
			return nil
		}, "DELETE"+fromAckedItems+" RETURNING sender_pubkey, bytes", target, seq)
	})
	return plan, err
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
