package relay

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/internal/holdlog"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// wasDiscarded reports whether an item is one that was discarded, and that a restore brought
// back as held.
func (tx *txn) wasDiscarded(it store.Item) (bool, error) {
	if !it.Held {
		return false, nil
	}
	w, err := tx.findWithheld(it)
	return w.discarded, err
}

// recordWithheld updates state.PolicyWithheld for a Held, Discarded or Released effect.
func (tx *txn) recordWithheld(e Effect) error {
	if !tx.prunedWithheld {
		tx.prunedWithheld = true
		suspected, err := store.ClockSuspected(tx)
		if err == nil && !suspected {
			err = tx.PruneWithheld(e.At.Add(-store.WithheldFor))
		}
		if err != nil {
			return err
		}
	}
	w, err := tx.findWithheld(e.Item)
	if err != nil {
		return err
	}
	rows := w.rowsToChange()
	if e.Kind != Released {
		rows[0].add(e.Item, w.discarded || e.Kind == Discarded)
	}
	for _, row := range rows {
		if err := tx.saveWithheld(row.subject, row.others); err != nil {
			return err
		}
	}
	return nil
}

// RecordEarlierHolds stores the holds and discards in the relay log as state.PolicyWithheld, which
// earlier releases did not. It does so once for a store.
func (r *Control) RecordEarlierHolds(ctx context.Context) error {
	var actions []holdlog.Action
	var done []byte
	err := r.store.View(ctx, func(v store.Reader) (err error) {
		if done, err = store.State(v, state.HoldsRecorded); done != nil || err != nil {
			return err
		}
		actions, err = replayHoldLog(v, r.now())
		return err
	})
	if err != nil || done != nil {
		return err
	}
	for batch := range slices.Chunk(actions, MaxItems) {
		if err := r.update(ctx, func(tx *txn) error { return tx.recordLoggedActions(batch) }); err != nil {
			return err
		}
	}
	return r.update(ctx, func(tx *txn) error { return store.SetStateJSON(tx, state.HoldsRecorded, true) })
}

// loggedEffects has the effect of each kind of log entry that package holdlog reads.
var loggedEffects = map[string]EffectKind{holdlog.Hold: Held, holdlog.Discard: Discarded, holdlog.Release: Released}

// replayHoldLog returns the deciding action for each copy that the relay log has named within
// store.WithheldFor.
func replayHoldLog(v store.Reader, now time.Time) ([]holdlog.Action, error) {
	var log []store.Op
	for op := range loggedEffects {
		list, err := v.Log(op, 0, store.LogKeep)
		if err != nil {
			return nil, err
		}
		log = append(log, list...)
	}
	slices.SortFunc(log, func(a, b store.Op) int { return cmp.Compare(a.ID, b.ID) })
	var entries []holdlog.Entry
	for _, logged := range log {
		if now.Sub(logged.At) > store.WithheldFor {
			continue
		}
		if entry, err := holdlog.Parse(logged); err == nil { // an imported entry has another form
			entries = append(entries, entry)
		}
	}
	return holdlog.Replay(entries, v.CurrentKey)
}

func (tx *txn) recordLoggedActions(actions []holdlog.Action) error {
	for _, a := range actions {
		it := store.Item{ID: a.ItemID, Sender: a.Sender, Target: a.Target}
		if err := tx.recordWithheld(Effect{Kind: loggedEffects[a.Op], At: tx.r.now(), Item: it}); err != nil {
			return err
		}
	}
	return nil
}

// hasLostWithheld reports whether a sender may push an item again that the store has lost, and
// that an operator had held or discarded.
func hasLostWithheld(v store.Reader, sender Caller) (bool, error) {
	_, marked, err := readPolicy[bool](v, state.PolicyWithheldSender, sender.Key.String())
	return marked, err
}

// holdIfWithheld holds an item that was just queued, if an operator had held or discarded it.
func (tx *txn) holdIfWithheld(it store.Item, now time.Time) error {
	w, err := tx.findWithheld(it)
	if err != nil || !w.found {
		return err
	}
	restore := Action{Actor: store.ActorRestore, Reason: store.WithheldCopy{Discarded: w.discarded}.Reason()}
	return restore.holdItem(tx, now, nil, it)
}

// maxSharedCopies is how many withheld copies of an item share one row. Every further copy is
// in a row for its target, so changing one costs the same however many hosts got the item.
// Version 0.8.0 reads only the shared row, and writes all copies to it.
const maxSharedCopies = 8

func sharedSubject(id string) string { return store.WithheldPrefix + id }

func targetSubject(id string, target wire.PublicKey) string {
	return sharedSubject(id) + " to " + target.String()
}

// withheldCopy is what state.PolicyWithheld records about one copy of an item.
type withheldCopy struct {
	found, discarded bool
	// rows may list the copy: first the shared row, then one for each key of the target,
	// starting with its current key.
	rows []withheldRow
}

// withheldRow is a row of state.PolicyWithheld without the copy that was searched for.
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
func (tx *txn) findWithheld(it store.Item) (w withheldCopy, err error) {
	sender, err := tx.CurrentKey(it.Sender)
	if err != nil {
		return w, err
	}
	targets, err := tx.rotatedKeys(it.Target)
	if err != nil {
		return w, err
	}
	if w.rows, err = tx.readWithheldRows(it.ID, targets); err != nil {
		return w, err
	}
	for i := range w.rows {
		row := &w.rows[i]
		var others []store.WithheldCopy
		for _, listed := range row.others {
			same := listed.ItemID == row.itemID && slices.Contains(targets, listed.Target)
			if same && listed.Sender != sender {
				current, err := tx.CurrentKey(listed.Sender)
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

// readWithheldRows returns an item's shared row, then its row for each of targets.
func (tx *txn) readWithheldRows(id string, targets []wire.PublicKey) ([]withheldRow, error) {
	shared, err := tx.readWithheld(sharedSubject(id))
	if err == nil && len(shared) > maxSharedCopies {
		shared, err = tx.splitSharedRow(id, shared)
	}
	if err != nil {
		return nil, err
	}
	rows := []withheldRow{{subject: sharedSubject(id), others: shared}}
	for _, target := range targets {
		row := withheldRow{subject: targetSubject(id, target), itemID: id}
		if row.others, err = tx.readWithheld(row.subject); err != nil {
			return nil, err
		}
		rows = append(rows, row)
	}
	return rows, nil
}

// splitSharedRow moves the copies beyond maxSharedCopies to their targets' rows, and returns
// those that stay.
func (tx *txn) splitSharedRow(id string, copies []store.WithheldCopy) ([]store.WithheldCopy, error) {
	for _, moved := range copies[maxSharedCopies:] {
		subject := targetSubject(id, moved.Target)
		row, err := tx.readWithheld(subject)
		if err != nil {
			return nil, err
		}
		moved.ItemID = id
		if err := tx.saveWithheld(subject, append(row, moved)); err != nil {
			return nil, err
		}
	}
	kept := copies[:maxSharedCopies]
	return kept, tx.saveWithheld(sharedSubject(id), kept)
}

func (tx *txn) readWithheld(subject string) ([]store.WithheldCopy, error) {
	copies, _, err := readPolicy[[]store.WithheldCopy](tx, state.PolicyWithheld, subject)
	return copies, err
}

func (tx *txn) saveWithheld(subject string, copies []store.WithheldCopy) error {
	if len(copies) == 0 {
		return tx.removePolicy(state.PolicyWithheld, subject)
	}
	return tx.setPolicy(state.PolicyWithheld, subject, copies)
}
