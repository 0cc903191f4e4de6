package relay

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
)

// itemAction is an admin action on items. find returns the stored item, and apply changes
// it. Either may set o.Problem to skip the item.
type itemAction struct {
	op    string
	moves bool // apply copies items between tables, so MaxDeedBytes applies
	find  func(c *txn, o *Outcome) (store.Item, error)
	apply func(c *txn, now time.Time, o *Outcome, it store.Item) error
}

// applyToItems applies an action to the items in one transaction. It works in order of
// target and seq, so that mail keeps its order whatever the order of refs. The outcomes are
// in the order of refs.
func (r *Relay) applyToItems(ctx context.Context, refs []ItemRef, d Deed, action itemAction) ([]Outcome, error) {
	if err := checkRefs(refs); err != nil {
		return nil, err
	}
	var list []Outcome
	err := r.runAdminAction(ctx, action.op, d, func(c *txn, entry *actionEntry) (done bool, err error) {
		list, err = c.applyItemAction(entry, refs, action)
		return entry.Items > 0, err
	})
	if err != nil {
		return nil, err
	}
	return list, nil
}

// applyItemAction does the work of applyToItems, and adds the changed items to entry.
func (c *txn) applyItemAction(entry *actionEntry, refs []ItemRef, action itemAction) ([]Outcome, error) {
	list := make([]Outcome, len(refs))
	moved := int64(0)
	indexes := sortedIndexes(refs)
	for n, i := range indexes {
		o := &list[i]
		o.ItemRef = refs[i]
		it, err := action.find(c, o)
		if err == nil && o.Problem == "" {
			if action.moves && moved > 0 && moved+it.Size > MaxDeedBytes {
				for _, i := range indexes[n:] {
					list[i] = Outcome{ItemRef: refs[i], Problem: ProblemLater}
				}
				break
			}
			err = action.apply(c, entry.at, o, it)
		}
		if err != nil {
			return nil, fmt.Errorf("%s, item %d of %d: %w", action.op, i+1, len(refs), err)
		}
		if o.Problem != "" {
			continue
		}
		o.Done = true
		moved += it.Size
		entry.addItem(it, *o)
	}
	return list, nil
}

// Compare orders items by target and then by seq.
func (r ItemRef) Compare(other ItemRef) int {
	return cmp.Or(bytes.Compare(r.Target[:], other.Target[:]), cmp.Compare(r.Seq, other.Seq))
}

// sortedIndexes returns the indexes of refs, sorted by target and seq.
func sortedIndexes(refs []ItemRef) []int {
	indexes := make([]int, len(refs))
	for i := range refs {
		indexes[i] = i
	}
	slices.SortFunc(indexes, func(a, b int) int { return refs[a].Compare(refs[b]) })
	return indexes
}

func checkRefs(refs []ItemRef) error {
	switch {
	case len(refs) == 0:
		return fmt.Errorf("%w: no items given", ErrBadDeed)
	case len(refs) > MaxItems:
		return fmt.Errorf("%w: too many items: the limit is %d per request, got %d", ErrBadDeed, MaxItems, len(refs))
	}
	seen := make(map[store.ItemMark]bool, len(refs))
	for _, ref := range refs {
		at := store.ItemMark{Target: ref.Target, Seq: ref.Seq}
		switch {
		case ref.Target.IsZero() || ref.Seq <= 0 || ref.ID == "":
			return fmt.Errorf("%w: each item requires a target, seq and id", ErrBadDeed)
		case seen[at]:
			return fmt.Errorf("%w: item %d of %s is listed twice", ErrBadDeed, ref.Seq, ref.Target.Fingerprint())
		}
		seen[at] = true
	}
	return nil
}

// findQueuedItem returns the queued item that o identifies, or sets o.Problem.
func (c *txn) findQueuedItem(o *Outcome) (store.Item, error) {
	it, err := c.Item(o.Target, o.Seq)
	if err == nil && it.ID == o.ID {
		return it, nil
	}
	if err == nil || errors.Is(err, store.ErrNotFound) {
		var held store.HeldItem
		held, err = c.HeldItem(o.Target, o.Seq)
		o.setMissing(held.ID, ProblemHeld)
	}
	return it, ignoreNotFound(err)
}

// findHeldItem returns the held item that o identifies, or sets o.Problem.
func (c *txn) findHeldItem(o *Outcome) (store.Item, error) {
	held, err := c.HeldItem(o.Target, o.Seq)
	if err == nil && held.ID == o.ID {
		held.Held = true
		return held.Item, nil
	}
	if err == nil || errors.Is(err, store.ErrNotFound) {
		var it store.Item
		it, err = c.Item(o.Target, o.Seq)
		o.setMissing(it.ID, ProblemNotHeld)
	}
	return held.Item, ignoreNotFound(err)
}

// setMissing sets o.Problem for an item that was not found. otherID is the ID at the same
// seq in the other table (queue or quarantine). If that is o's ID, the problem is
// problemIfMoved, and otherwise ProblemGone.
func (o *Outcome) setMissing(otherID, problemIfMoved string) {
	o.Problem = ProblemGone
	if otherID == o.ID {
		o.Problem = problemIfMoved
	}
}
