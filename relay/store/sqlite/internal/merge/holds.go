package merge

import (
	"errors"
	"math"
	"slices"

	"github.com/agentmbx/agentmbx/relay/internal/holdlog"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/revocation"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// discardedReasonPrefix starts the hold reason of an item that was discarded after the backup.
const discardedReasonPrefix = "discarded before the restore: "

// replacedHold is a hold or a discard in the replaced store.
type replacedHold struct {
	revocation.Hold
	// item has only a target, a sender and an ID if it was discarded. Otherwise it is complete.
	item store.Item
}

// holdMerger finds the items of the replaced store's holds in the backup.
type holdMerger struct {
	*merger
	keysOf  func(wire.PublicKey) ([]wire.PublicKey, error) // all keys of a host, newest first
	queueOf func(target wire.PublicKey) (map[string][]itemCopy, error)
	applied map[store.ItemMark]bool // the items that have got their hold
}

// itemCopy is a queued or held item in the backup.
type itemCopy struct {
	seq    int64
	held   bool
	sender wire.PublicKey
	hash   [32]byte
}

// holdSteps preserve the holds and discards of the replaced store. Its policies list them too,
// but without their actors, reasons and items, and not at all before version 0.8.0. Items that
// are held in the backup stay held, whatever happened to them later.
func (m *merger) holdSteps() []revocation.Step {
	hm := holdMerger{merger: m, keysOf: m.tx.MemoizeAllKeys(math.MaxInt), queueOf: tables.Memoize(m.readQueue), applied: map[store.ItemMark]bool{}}
	return slices.Concat(
		m.stepSince(2, "held items", hm.mergeQuarantine),
		m.stepSince(3, "discarded items", hm.mergeDiscards),
	)
}

// mergeQuarantine preserves the hold of each item in the replaced store's quarantine.
func (hm holdMerger) mergeQuarantine() error {
	heldInBackup, err := hm.tx.Conn.Int("SELECT count(*) FROM quarantine")
	if err != nil {
		return err
	}
	hm.result.HeldAgain = int(heldInBackup) // preserve subtracts those that the replaced store accounts for
	var failed error
	err = hm.replaced.Held(func(h store.HeldItem) bool {
		failed = hm.preserve(replacedHold{revocation.Hold{At: h.HeldAt, Actor: h.Actor, Reason: h.Reason}, h.Item})
		return failed == nil
	})
	return errors.Join(err, failed)
}

// mergeDiscards preserves each discard since the backup that no release has undone.
func (hm holdMerger) mergeDiscards() error {
	if !hm.descends { // the order of the backup and the discards is unknown
		return nil
	}
	entries, err := hm.readDiscardsAndReleases()
	if err != nil {
		return err
	}
	actions, err := holdlog.Replay(entries, hm.currentKey)
	if err != nil {
		return err
	}
	for _, a := range actions {
		if a.Op != holdlog.Discard {
			continue
		}
		h := revocation.Hold{Discarded: true, At: a.At, Actor: a.Actor, Reason: discardedReasonPrefix + a.Reason}
		if err := hm.preserve(replacedHold{h, store.Item{Target: a.Target, Sender: a.Sender, ID: a.ItemID}}); err != nil {
			return err
		}
	}
	return nil
}

// readDiscardsAndReleases returns the replaced store's log entries of those kinds that are newer
// than the backup.
func (m *merger) readDiscardsAndReleases() (entries []holdlog.Entry, err error) {
	inBackup, err := m.tx.WholeLog()
	if err != nil {
		return nil, err
	}
	inReplaced, err := m.replaced.WholeLog()
	if err != nil {
		return nil, err
	}
	last := int64(0)
	if len(inBackup) > 0 {
		last = inBackup[len(inBackup)-1].ID
	}
	unreadable := 0
	for _, logged := range inReplaced {
		relevant := logged.Op == holdlog.Discard || logged.Op == holdlog.Release
		if !relevant || logged.ID <= last {
			continue
		}
		entry, err := holdlog.Parse(logged)
		if err != nil || entry.Validate() != nil {
			unreadable++
			continue
		}
		entries = append(entries, entry)
	}
	if unreadable > 0 {
		m.addLoss("cannot read %d discard or release entries in the replaced store's log: discarded items may be queued again", unreadable)
	}
	return entries, nil
}

// preserve applies h to its item in the backup, or inserts a held item that the backup lacks.
func (hm holdMerger) preserve(h replacedHold) (err error) {
	if h.item.Target, err = hm.currentKey(h.item.Target); err != nil { // rotations moved the queue
		return err
	}
	copies, err := hm.findCopies(h)
	if err != nil {
		return err
	}
	for _, c := range copies {
		it := store.ItemMark{Target: h.item.Target, Seq: c.seq}
		hm.applied[it] = true
		if c.held {
			hm.result.HeldAgain--
		}
		if err := hm.record.ApplyHold(it, c.held, h.Hold); err != nil {
			return err
		}
	}
	if len(copies) > 0 || h.Discarded {
		return nil
	}
	if h.Actor == store.ActorIntegrity { // its dedup row would block an intact copy
		return nil
	}
	hm.record.Counts.Held++
	return hm.insertHeld(store.HeldItem{Item: h.item, HeldAt: h.At, Actor: h.Actor, Reason: h.Reason})
}

// findCopies returns the items in the backup that h applies to, among those without a hold yet. A hold
// applies to the first copy with its hash. The log has no hashes, so a discard applies to every copy.
func (hm holdMerger) findCopies(h replacedHold) (copies []itemCopy, err error) {
	queue, err := hm.queueOf(h.item.Target)
	if err != nil {
		return nil, err
	}
	senders, err := hm.keysOf(h.item.Sender)
	if err != nil {
		return nil, err
	}
	for _, c := range queue[h.item.ID] {
		// One queue can have identical copies from two keys of a sender.
		if !slices.Contains(senders, c.sender) || hm.applied[store.ItemMark{Target: h.item.Target, Seq: c.seq}] {
			continue
		}
		if !h.Discarded && c.hash == h.item.Hash {
			return []itemCopy{c}, nil
		}
		if h.Discarded {
			copies = append(copies, c)
		}
	}
	return copies, nil
}

func (hm holdMerger) currentKey(key wire.PublicKey) (wire.PublicKey, error) {
	keys, err := hm.keysOf(key)
	if err != nil {
		return key, err
	}
	return keys[0], nil
}

// readQueue returns a target's queued and held items, by ID.
func (m *merger) readQueue(target wire.PublicKey) (map[string][]itemCopy, error) {
	queue := map[string][]itemCopy{}
	err := m.tx.Conn.Query(func(r tables.Row) error {
		queue[r.Text(0)] = append(queue[r.Text(0)], itemCopy{r.Int(1), r.Int(2) == 1, r.Key(3), r.Hash(4)})
		return nil
	}, `SELECT item_id, seq, 0, sender_pubkey, wire_hash FROM items WHERE target_pubkey = ?1
		UNION ALL SELECT item_id, seq, 1, sender_pubkey, wire_hash FROM quarantine WHERE target_pubkey = ?1`, target)
	return queue, err
}

// insertHeld inserts a held item with its dedup row, and counts it against the quotas. The
// item keeps its seq unless that is taken or beyond the queue's head.
func (m *merger) insertHeld(h store.HeldItem) error {
	taken, err := m.tx.Conn.Exists("SELECT 1 FROM charged WHERE target_pubkey = ? AND seq = ?", h.Target, h.Seq)
	if err != nil {
		return err
	}
	if head, err := m.tx.Head(h.Target); err != nil {
		return err
	} else if taken || h.Seq > head {
		if h.Seq, err = m.tx.TakeSeq(h.Target); err != nil {
			return err
		}
	}
	if err := m.tx.Conn.Run("INSERT INTO quarantine ("+tables.ItemColumns+", held_at, actor, reason, wire) VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)",
		h.Target, h.Seq, h.Kind, h.ID, h.Sender, h.SenderHost, h.Hash, h.Size, h.AcceptedAt, h.ExpiresAt, h.HeldAt, h.Actor, h.Reason, h.Wire); err != nil {
		return err
	}
	if err := m.prepareInsert(h.Item); err != nil {
		return err
	}
	// If the backup has a dedup row for an earlier copy of this item, point it at this one.
	// A row with a different hash is left unchanged.
	if err := m.tx.Conn.Run(`INSERT INTO dedup (sender_pubkey, item_id, target_pubkey, wire_hash, seq, accepted_at) VALUES (?, ?, ?, ?, ?, ?)
		ON CONFLICT DO UPDATE SET seq = excluded.seq, dropped = 0, outcome = NULL, dropped_at = NULL WHERE wire_hash = excluded.wire_hash`,
		h.Sender, h.ID, h.Target, h.Hash, h.Seq, h.AcceptedAt); err != nil {
		return err
	}
	return m.tx.Charge(h.Item)
}
