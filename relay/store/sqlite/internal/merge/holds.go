package merge

import (
	"errors"
	"math"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// itemPosition locates an item in the restored store.
type itemPosition struct {
	seq    int64
	held   bool
	sender wire.PublicKey
	hash   [32]byte
}

// mergeHeldItems preserves the replaced store's quarantine. It holds items that the backup
// still has queued, and inserts those that the backup lacks. Items that are held in the
// backup stay held, whatever happened to them later.
func (m *merger) mergeHeldItems() error {
	keys, queue := m.tx.MemoizeAllKeys(math.MaxInt), tables.Memoize(m.itemPositions)
	m.stillHeld = map[store.ItemMark]bool{}
	before, err := tables.Collect(m.tx.Conn, func(r tables.Row) store.ItemMark { return store.ItemMark{Target: r.Key(0), Seq: r.Int(1)} },
		"SELECT target_pubkey, seq FROM quarantine")
	if err != nil {
		return err
	}
	var failed error
	if err := m.replaced.Held(func(h store.HeldItem) bool {
		failed = func() error {
			targets, err := keys(h.Target)
			if err != nil {
				return err
			}
			h.Target = targets[0] // the newest key, to which rotations moved the queue
			positions, err := queue(h.Target)
			if err != nil {
				return err
			}
			senders, err := keys(h.Sender)
			if err != nil {
				return err
			}
			for _, s := range positions[h.ID] {
				if s.hash != h.Hash || !slices.Contains(senders, s.sender) {
					continue
				}
				m.stillHeld[store.ItemMark{Target: h.Target, Seq: s.seq}] = true
				if s.held {
					return m.updateHold(h.Target, s.seq, h.HeldAt, h.Actor, h.Reason)
				}
				m.result.Held++
				return m.tx.Hold(h.Target, s.seq, h.HeldAt, h.Actor, h.Reason)
			}
			if h.Actor == store.ActorIntegrity { // its dedup row would block an intact copy
				return nil
			}
			m.result.Held++
			if h.Seq, err = m.insertHeld(h); err == nil {
				m.stillHeld[store.ItemMark{Target: h.Target, Seq: h.Seq}] = true
			}
			return err
		}()
		return failed == nil
	}); err != nil || failed != nil {
		return errors.Join(err, failed)
	}
	for _, b := range before {
		if !m.stillHeld[b] {
			m.result.HeldAgain++
		}
	}
	return nil
}

// updateHold replaces the time, actor and reason of an item that is already held.
func (m *merger) updateHold(target wire.PublicKey, seq int64, at time.Time, actor, reason string) error {
	return m.tx.Conn.Run("UPDATE quarantine SET held_at = ?, actor = ?, reason = ? WHERE target_pubkey = ? AND seq = ?", at, actor, reason, target, seq)
}

// itemPositions returns a target's queued and held items, by ID.
func (m *merger) itemPositions(target wire.PublicKey) (map[string][]itemPosition, error) {
	list := map[string][]itemPosition{}
	err := m.tx.Conn.Query(func(r tables.Row) error {
		list[r.Text(0)] = append(list[r.Text(0)], itemPosition{r.Int(1), r.Int(2) == 1, r.Key(3), r.Hash(4)})
		return nil
	}, `SELECT item_id, seq, 0, sender_pubkey, wire_hash FROM items WHERE target_pubkey = ?1
		UNION ALL SELECT item_id, seq, 1, sender_pubkey, wire_hash FROM quarantine WHERE target_pubkey = ?1`, target)
	return list, err
}

// insertHeld inserts a held item with its dedup row, and counts it against the quotas. The
// item keeps its seq unless that is taken or beyond the queue's head. insertHeld returns
// the seq used.
func (m *merger) insertHeld(h store.HeldItem) (seq int64, err error) {
	taken, err := m.tx.Conn.Exists("SELECT 1 FROM charged WHERE target_pubkey = ? AND seq = ?", h.Target, h.Seq)
	if err != nil {
		return 0, err
	}
	if head, err := m.tx.Head(h.Target); err != nil {
		return 0, err
	} else if taken || h.Seq > head {
		if h.Seq, err = m.tx.TakeSeq(h.Target); err != nil {
			return 0, err
		}
	}
	if err := m.tx.Conn.Run("INSERT INTO quarantine ("+tables.ItemColumns+", held_at, actor, reason, wire) VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)",
		h.Target, h.Seq, h.Kind, h.ID, h.Sender, h.SenderHost, h.Hash, h.Size, h.AcceptedAt, h.ExpiresAt, h.HeldAt, h.Actor, h.Reason, h.Wire); err != nil {
		return 0, err
	}
	// The held item may be a redelivery of one that the backup knows as acked.
	if err := m.tx.ForgetAcked(store.DedupKey{Sender: h.Sender, ItemID: h.ID, Target: h.Target}); err != nil {
		return 0, err
	}
	if err := m.tx.Conn.Run("UPDATE former_keys SET sent = 1 WHERE host_pubkey = ?", h.Sender); err != nil {
		return 0, err
	}
	// If the backup has a dedup row for an earlier copy of this item, point it at this one.
	// A row with a different hash is left unchanged.
	if err := m.tx.Conn.Run(`INSERT INTO dedup (sender_pubkey, item_id, target_pubkey, wire_hash, seq, accepted_at) VALUES (?, ?, ?, ?, ?, ?)
		ON CONFLICT DO UPDATE SET seq = excluded.seq, dropped = 0, outcome = NULL, dropped_at = NULL WHERE wire_hash = excluded.wire_hash`,
		h.Sender, h.ID, h.Target, h.Hash, h.Seq, h.AcceptedAt); err != nil {
		return 0, err
	}
	return h.Seq, m.tx.Charge(h.Item)
}
