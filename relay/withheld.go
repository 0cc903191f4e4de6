package relay

import (
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/capability"
)

// withheldPruner is a transaction that can remove old store.PolicyWithheld rows.
type withheldPruner interface {
	PruneWithheld(before time.Time) error
}

// findWithheld returns the withheld copies of an item's ID, and the index of the item's own
// copy or -1.
func (c *txn) findWithheld(it store.Item) (copies []store.WithheldCopy, index int, err error) {
	copies, _, err = readPolicy[[]store.WithheldCopy](c, store.PolicyWithheld, store.WithheldPrefix+it.ID)
	if len(copies) == 0 {
		return nil, -1, err
	}
	want, err := c.withCurrentKeys(store.WithheldCopy{Sender: it.Sender, Target: it.Target})
	for i := 0; i < len(copies) && err == nil; i++ {
		copies[i], err = c.withCurrentKeys(copies[i])
	}
	return copies, slices.IndexFunc(copies, func(w store.WithheldCopy) bool { return w.Sender == want.Sender && w.Target == want.Target }), err
}

func (c *txn) withCurrentKeys(w store.WithheldCopy) (_ store.WithheldCopy, err error) {
	if w.Sender, err = currentKey(c, w.Sender); err == nil {
		w.Target, err = currentKey(c, w.Target)
	}
	return w, err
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
	copies, i, err := c.findWithheld(e.Item)
	if err != nil {
		return err
	}
	if i >= 0 {
		copies = slices.Delete(copies, i, i+1)
	}
	if e.Kind != Released {
		copies = append(copies, store.WithheldCopy{Sender: e.Item.Sender, Target: e.Item.Target, Discarded: e.Kind == Discarded})
	}
	if len(copies) == 0 {
		return c.removePolicy(store.PolicyWithheld, store.WithheldPrefix+e.Item.ID)
	}
	return c.setPolicy(store.PolicyWithheld, store.WithheldPrefix+e.Item.ID, copies)
}

// hasLostWithheld reports whether a sender may push an item again that the store has lost, and
// that an operator had held or discarded.
func hasLostWithheld(v store.Reader, sender Caller) (bool, error) {
	_, marked, err := readPolicy[bool](v, store.PolicyWithheldSender, sender.Key.String())
	return marked, err
}

// holdIfWithheld holds an item that was just queued, if an operator had held or discarded it.
func (c *txn) holdIfWithheld(it store.Item, now time.Time) error {
	copies, i, err := c.findWithheld(it)
	if err != nil || i < 0 {
		return err
	}
	if err := c.Hold(it.Target, it.Seq, now, store.ActorRestore, copies[i].Reason()); err != nil {
		return err
	}
	it.Held = true
	return c.emitEffect(Effect{Kind: Held, At: now, Host: it.Target, Item: it, Seq: it.Seq})
}
