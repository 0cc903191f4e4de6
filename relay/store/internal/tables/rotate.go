package tables

import (
	"errors"
	"fmt"
	"math"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func (t *Tx) Rotate(r store.Rotation) (moved int64, err error) { return t.RotateInto(r.New, r) }

// RotateInto moves a host from its old key to current. The old key must release the name
// before the new one takes it.
//
// Only the dedup rows of queued items move. The others stay under the old key, where Dedup
// finds them: rewriting the million rows of a busy host would block all other writes.
func (t *Tx) RotateInto(current wire.PublicKey, r store.Rotation) (moved int64, err error) {
	old, err := t.Enrolment(r.Old)
	if err != nil {
		return 0, err
	}
	successor, err := t.Enrolment(current)
	if errors.Is(err, store.ErrNotFound) {
		successor = store.Enrolment{Key: current, OwnerFP: old.OwnerFP, EnrolledAt: r.At}
	} else if err != nil {
		return 0, err
	}
	successor.Name = old.Name
	if old.Account != "" || successor.Account == "" { // never replace an account with none
		successor.Account, successor.Org, successor.AuthorizedBy = old.Account, old.Org, old.AuthorizedBy
		successor.ClientID, successor.SessionEnds = old.ClientID, old.SessionEnds
	}
	if _, err := t.Revoke(r.Old, r.At); err != nil {
		return 0, err
	}
	if err := t.PutEnrolment(successor); err != nil {
		return 0, err
	}
	if moved, err = t.MoveQueue(r.Old, current, old.Account, successor.Account); err != nil {
		return 0, fmt.Errorf("move the queue: %w", err)
	}
	if err := t.MoveLists(r.Old, current); err != nil {
		return 0, fmt.Errorf("move the sender lists: %w", err)
	}
	return moved, t.RecordRotation(r)
}

// MoveQueue appends the old key's items to the new key's queue, in order. Held items stay
// held. If both queues have an item with the same bytes, the new key's copy is kept, and
// is held if either was. If the bytes differ, both are kept, with the new key's dedup row.
func (t *Tx) MoveQueue(from, to wire.PublicKey, fromAccount, toAccount string) (moved int64, err error) {
	queue, err := t.QueueItems(from, 0, math.MaxInt)
	if err != nil {
		return 0, err
	}
	senders := t.MemoizeAllKeys(maxRecentKeys)
	if err := t.Conn.Prefetch(func() {
		for _, it := range queue {
			_, _ = t.ShareUsage(from, it.Sender)
			_, _ = t.ShareUsage(to, it.Sender)
			keys, _ := senders(it.Sender)
			for _, sender := range keys {
				_, _ = t.DedupRow(sender, it.ID, to)
			}
		}
	}); err != nil {
		return 0, err
	}
	for _, it := range queue {
		if err := t.counters.subtractItems(from, it.Sender, fromAccount, store.Usage{Items: 1, Bytes: it.Size}, it.Held); err != nil {
			return 0, err
		}
		keys, err := senders(it.Sender)
		if err != nil {
			return 0, err
		}
		existing, err := t.findDedupOfAny(keys, it.ID, to)
		isDuplicate := err == nil
		if err != nil && !errors.Is(err, store.ErrNotFound) {
			return 0, err
		}
		t.Conn.prefetched.forgetDedup(store.DedupKey{Sender: it.Sender, ItemID: it.ID, Target: from}, store.DedupKey{Sender: it.Sender, ItemID: it.ID, Target: to})
		if isDuplicate { // the new key's row is kept
			if err := t.Conn.sendMaintained("DELETE FROM dedup WHERE sender_pubkey = ? AND item_id = ? AND target_pubkey = ? AND seq = ?",
				it.Sender, it.ID, from, it.Seq); err != nil {
				return 0, err
			}
		}
		if isDuplicate && existing.Hash == it.Hash {
			if it.Held {
				if err := t.holdDuplicate(it, to, existing.Seq); err != nil {
					return 0, err
				}
			}
			if err := t.Conn.Send("DELETE FROM "+ItemTable(it.Held)+" WHERE target_pubkey = ? AND seq = ?", from, it.Seq); err != nil {
				return 0, err
			}
			continue
		}
		seq, err := t.TakeSeq(to)
		if err != nil {
			return 0, err
		}
		if err := t.Conn.Send("UPDATE "+ItemTable(it.Held)+" SET target_pubkey = ?, seq = ? WHERE target_pubkey = ? AND seq = ?",
			to, seq, from, it.Seq); err != nil {
			return 0, err
		}
		if !isDuplicate {
			if err := t.Conn.sendMaintained(`UPDATE dedup SET target_pubkey = ?, seq = ?
				WHERE sender_pubkey = ? AND item_id = ? AND target_pubkey = ? AND seq = ?`, to, seq, it.Sender, it.ID, from, it.Seq); err != nil {
				return 0, err
			}
		}
		it.Target, it.Seq = to, seq
		if err := t.counters.addItem(it, toAccount); err != nil {
			return 0, err
		}
		moved++
	}
	return moved, nil
}

// holdDuplicate holds the duplicate of the held item it, which is at seq in key's queue, with
// the same time, actor and reason. It does nothing if the duplicate has left the queue.
func (t *Tx) holdDuplicate(it store.Item, key wire.PublicKey, seq int64) error {
	existing, err := t.Item(key, seq)
	if errors.Is(err, store.ErrNotFound) {
		return nil
	}
	if err != nil || existing.ID != it.ID {
		return err
	}
	h, err := t.HeldItem(it.Target, it.Seq)
	if err != nil {
		return err
	}
	return t.moveToQuarantine(existing, h.HeldAt, h.Actor, h.Reason)
}

// MoveLists gives the old key's sender list to the new key, unless that has a newer one,
// and replaces the old key in other hosts' sender lists.
func (t *Tx) MoveLists(from, to wire.PublicKey) error {
	oldList, err := t.SenderList(from)
	if err == nil {
		newList, err := t.SenderList(to)
		oldIsNewer := err == nil && oldList.IAT.After(newList.IAT)
		if errors.Is(err, store.ErrNotFound) || oldIsNewer {
			oldList.Target = to
			err = t.PutSenderList(oldList)
		}
		if err != nil {
			return err
		}
		if err := t.dropSenderList(from); err != nil {
			return err
		}
	} else if !errors.Is(err, store.ErrNotFound) {
		return err
	}
	return t.replaceListedKey(from, to)
}

// replaceListedKey replaces a key in every sender list that names it.
func (t *Tx) replaceListedKey(from, to wire.PublicKey) error {
	lists, err := t.Conn.Collect(func(row Row) store.SenderList {
		return store.SenderList{Target: row.Key(0), Senders: UnpackKeys(row.Bytes(1))}
	}, `SELECT l.target_pubkey, (SELECT senders FROM sender_lists s WHERE s.target_pubkey = l.target_pubkey)
		FROM listed_senders l WHERE sender_pubkey = ?`, from)
	if err != nil {
		return err
	}
	for _, l := range lists {
		was := packKeys(l.Senders)
		for i, s := range l.Senders {
			if s == from {
				l.Senders[i] = to
			}
		}
		now := packKeys(l.Senders)
		if err := t.Conn.Send("UPDATE sender_lists SET senders = ? WHERE target_pubkey = ?", now, l.Target); err != nil {
			return err
		}
		if err := t.indexSenders(l.Target, was, now); err != nil {
			return err
		}
	}
	return nil
}
