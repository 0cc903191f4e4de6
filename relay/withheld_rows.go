package relay

import (
	"math"
	"slices"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// maxSharedCopies is how many withheld copies of an item share one row. Every further copy is
// in a row for its target, so changing one costs the same however many hosts got the item.
// Version 0.8.0 reads only the shared row, and writes all copies to it.
const maxSharedCopies = 8

func sharedSubject(id string) string { return store.WithheldPrefix + id }

func targetSubject(id string, target wire.PublicKey) string {
	return sharedSubject(id) + " to " + target.String()
}

// withheldCopy is what store.PolicyWithheld records about one copy of an item.
type withheldCopy struct {
	found, discarded bool
	// rows may list the copy: first the shared row, then one for each key of the target,
	// starting with its current key.
	rows []withheldRow
}

// withheldRow is a row of store.PolicyWithheld without the copy that was searched for.
type withheldRow struct {
	subject string
	itemID  string // the ItemID of its copies: empty in a shared row
	hadCopy bool
	others  []store.WithheldCopy
}

func (r *withheldRow) add(it store.Item, discarded bool) {
	r.others = append(r.others, store.WithheldCopy{Sender: it.Sender, Target: it.Target, Discarded: discarded, ItemID: r.itemID})
}

// rowsToChange returns the rows that list the copy, or else the row where it belongs.
func (w withheldCopy) rowsToChange() []withheldRow {
	if w.found {
		return slices.DeleteFunc(w.rows, func(r withheldRow) bool { return !r.hadCopy })
	}
	if len(w.rows[0].others) < maxSharedCopies {
		return w.rows[:1]
	}
	return w.rows[1:2]
}

// findWithheld searches for an item under every key that its sender and target have had.
func (c *txn) findWithheld(it store.Item) (w withheldCopy, err error) {
	sender, err := currentKey(c, it.Sender)
	if err != nil {
		return w, err
	}
	targets, err := c.rotatedKeys(it.Target)
	if err != nil {
		return w, err
	}
	if w.rows, err = c.readWithheldRows(it.ID, targets); err != nil {
		return w, err
	}
	for i := range w.rows {
		row := &w.rows[i]
		var others []store.WithheldCopy
		for _, listed := range row.others {
			same := listed.ItemID == row.itemID && slices.Contains(targets, listed.Target)
			if same && listed.Sender != sender {
				current, err := currentKey(c, listed.Sender)
				if err != nil {
					return w, err
				}
				same = current == sender
			}
			if !same {
				others = append(others, listed)
				continue
			}
			row.hadCopy, w.found = true, true
			w.discarded = w.discarded || listed.Discarded
		}
		row.others = others
	}
	return w, nil
}

// rotatedKeys returns the current key of key's host, then its former keys.
func (c *txn) rotatedKeys(key wire.PublicKey) ([]wire.PublicKey, error) {
	current, err := currentKey(c, key)
	if err != nil {
		return nil, err
	}
	former, err := c.RotatedFrom(current, math.MaxInt)
	return slices.Insert(former, 0, current), err
}

// readWithheldRows returns an item's shared row, then its row for each of targets.
func (c *txn) readWithheldRows(id string, targets []wire.PublicKey) ([]withheldRow, error) {
	shared, err := c.readWithheld(sharedSubject(id))
	if err == nil && len(shared) > maxSharedCopies {
		shared, err = c.splitSharedRow(id, shared)
	}
	if err != nil {
		return nil, err
	}
	rows := []withheldRow{{subject: sharedSubject(id), others: shared}}
	for _, target := range targets {
		row := withheldRow{subject: targetSubject(id, target), itemID: id}
		if row.others, err = c.readWithheld(row.subject); err != nil {
			return nil, err
		}
		rows = append(rows, row)
	}
	return rows, nil
}

// splitSharedRow moves the copies beyond maxSharedCopies to their targets' rows, and returns
// those that stay.
func (c *txn) splitSharedRow(id string, copies []store.WithheldCopy) ([]store.WithheldCopy, error) {
	for _, moved := range copies[maxSharedCopies:] {
		subject := targetSubject(id, moved.Target)
		row, err := c.readWithheld(subject)
		if err != nil {
			return nil, err
		}
		moved.ItemID = id
		if err := c.saveWithheld(subject, append(row, moved)); err != nil {
			return nil, err
		}
	}
	kept := copies[:maxSharedCopies]
	return kept, c.saveWithheld(sharedSubject(id), kept)
}

func (c *txn) readWithheld(subject string) ([]store.WithheldCopy, error) {
	copies, _, err := readPolicy[[]store.WithheldCopy](c, store.PolicyWithheld, subject)
	return copies, err
}

func (c *txn) saveWithheld(subject string, copies []store.WithheldCopy) error {
	if len(copies) == 0 {
		return c.removePolicy(store.PolicyWithheld, subject)
	}
	return c.setPolicy(store.PolicyWithheld, subject, copies)
}
