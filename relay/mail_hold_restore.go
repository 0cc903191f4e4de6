package relay

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/capability"
	"github.com/agentmbx/agentmbx/relay/store/storeio"
)

// withheldPruner is a transaction that can remove old store.PolicyWithheld rows.
type withheldPruner interface {
	PruneWithheld(before time.Time) error
}

// wasDiscarded reports whether an item is one that was discarded, and that a restore brought
// back as held.
func (c *txn) wasDiscarded(it store.Item) (bool, error) {
	if !it.Held {
		return false, nil
	}
	w, err := c.findWithheld(it)
	return w.discarded, err
}

// recordWithheld updates store.PolicyWithheld for a Held, Discarded or Released effect.
func (c *txn) recordWithheld(e Effect) error {
	pruner, err := capability.Optional[withheldPruner](c)
	if pruner == nil {
		return err
	}
	if !c.prunedWithheld {
		c.prunedWithheld = true
		suspected, err := store.ClockSuspected(c)
		if err == nil && !suspected {
			err = pruner.PruneWithheld(e.At.Add(-store.WithheldFor))
		}
		if err != nil {
			return err
		}
	}
	w, err := c.findWithheld(e.Item)
	if err != nil {
		return err
	}
	rows := w.rowsToChange()
	if e.Kind != Released {
		rows[0].add(e.Item, w.discarded || e.Kind == Discarded)
	}
	for _, row := range rows {
		if err := c.saveWithheld(row.subject, row.others); err != nil {
			return err
		}
	}
	return nil
}

// withheldState names the state row that is set once RecordEarlierHolds has finished.
const withheldState = "withheld-recorded"

// RecordEarlierHolds stores the holds and discards in the relay log as store.PolicyWithheld, which
// earlier releases did not. It does so once for a store.
func (r *Relay) RecordEarlierHolds(ctx context.Context) error {
	kinds := map[string]EffectKind{"hold": Held, "discard": Discarded, "release": Released}
	var entries []store.Op
	var done []byte
	err := r.store.View(ctx, func(v store.Reader) (err error) {
		if done, err = storeio.State(v, withheldState); done != nil || err != nil {
			return err
		}
		for op := range kinds {
			list, err := v.Log(op, 0, store.LogKeep)
			if err != nil {
				return err
			}
			entries = append(entries, list...)
		}
		return nil
	})
	if err != nil || done != nil {
		return err
	}
	slices.SortFunc(entries, func(a, b store.Op) int { return cmp.Compare(a.ID, b.ID) }) // the last action on an item counts
	for _, logged := range entries {
		var entry struct{ Groups []itemGroup }
		if r.now().Sub(logged.At) > store.WithheldFor || json.Unmarshal(logged.Receipt, &entry) != nil { // an imported entry has another form
			continue
		}
		if err := r.update(ctx, func(c *txn) error { return c.recordGroups(kinds[logged.Op], entry.Groups) }); err != nil {
			return err
		}
	}
	return r.update(ctx, func(c *txn) error { return storeio.SetStateJSON(c, withheldState, true) })
}

func (c *txn) recordGroups(kind EffectKind, groups []itemGroup) error {
	for _, g := range groups {
		for _, it := range g.Items {
			if err := c.recordWithheld(Effect{Kind: kind, At: c.r.now(), Item: store.Item{ID: it.ID, Sender: g.Sender, Target: g.Target}}); err != nil {
				return err
			}
		}
	}
	return nil
}

// hasLostWithheld reports whether a sender may push an item again that the store has lost, and
// that an operator had held or discarded.
func hasLostWithheld(v store.Reader, sender Caller) (bool, error) {
	_, marked, err := readPolicy[bool](v, store.PolicyWithheldSender, sender.Key.String())
	return marked, err
}

// holdIfWithheld holds an item that was just queued, if an operator had held or discarded it.
func (c *txn) holdIfWithheld(it store.Item, now time.Time) error {
	w, err := c.findWithheld(it)
	if err != nil || !w.found {
		return err
	}
	reason := store.WithheldCopy{Discarded: w.discarded}.Reason()
	if err := c.Hold(it.Target, it.Seq, now, store.ActorRestore, reason); err != nil {
		return err
	}
	it.Held = true
	return c.emitEffect(Effect{Kind: Held, At: now, Host: it.Target, Item: it, Seq: it.Seq})
}
