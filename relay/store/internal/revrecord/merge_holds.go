package revrecord

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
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

// holdWithheldItems holds the queued items that store.PolicyWithheld names. The policy records
// no actor or reason, so an item that is already held keeps its own.
func (m *Merger) holdWithheldItems() error {
	var list []store.Policy
	if err := m.Tx.Policies(store.PolicyWithheld, "", func(p store.Policy) bool { list = append(list, p); return true }); err != nil {
		return err
	}
	for _, p := range list {
		var copies []store.WithheldCopy
		if err := json.Unmarshal(p.Value, &copies); err != nil {
			return fmt.Errorf("read the policy of %q: %w", p.Subject, err)
		}
		for _, c := range copies {
			id := cmp.Or(c.ItemID, strings.TrimPrefix(p.Subject, store.WithheldPrefix))
			if err := m.holdWithheld(id, c); err != nil {
				return err
			}
		}
	}
	return nil
}

// holdWithheld holds one copy if it is queued.
func (m *Merger) holdWithheld(id string, c store.WithheldCopy) error {
	sender, senderErr := m.Tx.CurrentKey(c.Sender)
	target, targetErr := m.Tx.CurrentKey(c.Target)
	if err := errors.Join(senderErr, targetErr); err != nil {
		return err
	}
	d, err := m.Tx.Dedup(sender, id, target)
	if errors.Is(err, store.ErrNotFound) { // the store has lost the copy, so its sender will push it again
		return m.markWithheldSender(sender)
	} else if err != nil {
		return err
	}
	it, err := m.Tx.Item(target, d.Seq)
	if errors.Is(err, store.ErrNotFound) {
		return nil
	}
	if err != nil || it.ID != id {
		return err
	}
	h := Hold{Discarded: c.Discarded, At: m.At, Actor: store.ActorRestore, Reason: c.Reason()}
	return m.ApplyHold(store.ItemMark{Target: target, Seq: d.Seq}, false, h)
}

// markWithheldSender makes the relay compare the sender's pushes with store.PolicyWithheld.
func (m *Merger) markWithheldSender(sender wire.PublicKey) error {
	if _, err := m.Tx.Policy(store.PolicyWithheldSender, sender.String()); !errors.Is(err, store.ErrNotFound) {
		return err
	}
	return m.Tx.SetPolicy(store.Policy{Kind: store.PolicyWithheldSender, Subject: sender.String(), Value: []byte("true"), ChangedAt: m.At})
}
