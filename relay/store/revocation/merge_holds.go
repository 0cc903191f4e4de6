package revocation

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// A Hold is an operator's hold or discard of an item. A merge never discards: it holds the item,
// and the operator discards it again or releases it.
type Hold struct {
	Discarded     bool
	At            time.Time
	Actor, Reason string
}

// ApplyHold applies h to an item of the store, and counts it. An item that is already held gets
// the time, actor and reason of h. A restore calls it for each hold of an item that the backup
// has, whether the hold is known from the replaced store or only from a record.
func (m *Merger) ApplyHold(it store.ItemMark, alreadyHeld bool, h Hold) error {
	switch {
	case h.Discarded:
		m.Counts.Discarded++
	case !alreadyHeld:
		m.Counts.Held++
	}
	if alreadyHeld {
		return m.Tx.Conn.Run("UPDATE quarantine SET held_at = ?, actor = ?, reason = ? WHERE target_pubkey = ? AND seq = ?",
			h.At, h.Actor, h.Reason, it.Target, it.Seq)
	}
	return m.Tx.Hold(it.Target, it.Seq, h.At, h.Actor, h.Reason)
}

// sentItem identifies an item within one queue, by its sender's current key.
type sentItem struct {
	sender wire.PublicKey
	id     string
}

// withheldItems has what state.PolicyWithheld records about the items of one queue.
type withheldItems map[sentItem]store.WithheldCopy

// queuePage is how many items holdQueued reads at a time.
const queuePage = 1000

// holdWithheldItems holds the queued items that state.PolicyWithheld names. The policy records
// no actor or reason, so an item that is already held keeps its own.
func (m *Merger) holdWithheldItems() error {
	byTarget, err := m.readWithheld()
	if err != nil {
		return err
	}
	for target, withheld := range byTarget {
		if err := m.markSendersOfLostItems(target, withheld); err != nil {
			return err
		}
		if err := m.holdQueued(target, withheld); err != nil {
			return err
		}
	}
	return nil
}

// readWithheld returns the copies in state.PolicyWithheld, by their target's current key.
func (m *Merger) readWithheld() (map[wire.PublicKey]withheldItems, error) {
	var list []store.Policy
	if err := m.Tx.Policies(state.PolicyWithheld, "", func(p store.Policy) bool { list = append(list, p); return true }); err != nil {
		return nil, err
	}
	byTarget := map[wire.PublicKey]withheldItems{}
	for _, p := range list {
		var copies []store.WithheldCopy
		if err := json.Unmarshal(p.Value, &copies); err != nil {
			return nil, fmt.Errorf("read the policy of %q: %w", p.Subject, err)
		}
		for _, c := range copies {
			sender, senderErr := m.Tx.CurrentKey(c.Sender)
			target, targetErr := m.Tx.CurrentKey(c.Target)
			if err := errors.Join(senderErr, targetErr); err != nil {
				return nil, err
			}
			if byTarget[target] == nil {
				byTarget[target] = withheldItems{}
			}
			item := sentItem{sender, cmp.Or(c.ItemID, strings.TrimPrefix(p.Subject, store.WithheldPrefix))}
			c.Discarded = c.Discarded || byTarget[target][item].Discarded
			byTarget[target][item] = c
		}
	}
	return byTarget, nil
}

// LastAction is what an operator last did with a held item, as far as the merged policies show.
type LastAction int

// Values of LastAction.
const (
	Held LastAction = iota // or nothing is recorded
	Released
	Discarded
)

// LastActions returns a function that finds the LastAction of a held item.
func (m *Merger) LastActions() (func(store.Item) (LastAction, error), error) {
	byTarget, err := m.readWithheld()
	return func(it store.Item) (LastAction, error) {
		sender, senderErr := m.Tx.CurrentKey(it.Sender)
		// A release changes or removes the item's policy, and a removed policy keeps its row.
		recorded, rowErr := m.Tx.Conn.Exists("SELECT 1 FROM policies WHERE subject = ? AND kind = ?", store.WithheldPrefix+it.ID, state.PolicyWithheld)
		c, listed := byTarget[it.Target][sentItem{sender, it.ID}]
		last := Held
		if c.Discarded {
			last = Discarded
		} else if recorded && !listed {
			last = Released
		}
		return last, errors.Join(senderErr, rowErr)
	}, err
}

// holdQueued holds the withheld items in one queue. It reads the whole queue, because hosts
// that used two keys before their rotation arrived can have several copies of an item in it.
func (m *Merger) holdQueued(target wire.PublicKey, withheld withheldItems) error {
	ids := map[string]bool{}
	for item := range withheld {
		ids[item.id] = true
	}
	for after := int64(0); ; {
		page, err := m.Tx.QueueItems(target, after, queuePage)
		if err != nil || len(page) == 0 {
			return err
		}
		after = page[len(page)-1].Seq
		for _, it := range page {
			if it.Held || !ids[it.ID] {
				continue
			}
			if err := m.holdIfWithheld(it, withheld); err != nil {
				return err
			}
		}
	}
}

// HoldIfWithheld is like the steps of HoldSteps for items that were just queued. It needs only
// Options.Tx and Options.At.
func (m *Merger) HoldIfWithheld(items []store.Item) error {
	byTarget, err := m.readWithheld()
	for _, it := range items {
		if withheld := byTarget[it.Target]; err == nil && withheld != nil && !it.Held {
			err = m.holdIfWithheld(it, withheld)
		}
	}
	return err
}

func (m *Merger) holdIfWithheld(it store.Item, withheld withheldItems) error {
	sender, err := m.Tx.CurrentKey(it.Sender)
	if err != nil {
		return err
	}
	c, listed := withheld[sentItem{sender, it.ID}]
	if !listed {
		return nil
	}
	h := Hold{Discarded: c.Discarded, At: m.At, Actor: store.ActorRestore, Reason: c.Reason()}
	return m.ApplyHold(store.ItemMark{Target: it.Target, Seq: it.Seq}, false, h)
}

// markSendersOfLostItems marks the senders of the withheld items that the store has lost,
// because they will push them again.
func (m *Merger) markSendersOfLostItems(target wire.PublicKey, withheld withheldItems) error {
	for item := range withheld {
		_, err := m.Tx.Dedup(item.sender, item.id, target)
		if errors.Is(err, store.ErrNotFound) {
			err = m.markWithheldSender(item.sender)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// markWithheldSender makes the relay compare the sender's pushes with state.PolicyWithheld.
func (m *Merger) markWithheldSender(sender wire.PublicKey) error {
	if _, err := m.Tx.Policy(state.PolicyWithheldSender, sender.String()); !errors.Is(err, store.ErrNotFound) {
		return err
	}
	return m.Tx.SetPolicy(store.Policy{Kind: state.PolicyWithheldSender, Subject: sender.String(), Value: []byte("true"), ChangedAt: m.At})
}
