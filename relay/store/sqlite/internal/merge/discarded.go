package merge

import (
	"math"
	"slices"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// discardedReasonPrefix starts the hold reason of an item that was discarded after the backup.
const discardedReasonPrefix = "discarded before the restore: "

// itemKey identifies an item across rotations, using the newest keys of both hosts.
type itemKey struct {
	target, sender wire.PublicKey
	id             string
}

// holdDiscardedItems holds the items in the backup that an operator later discarded, so
// that they are not delivered. The operator can discard them again or release them.
func (m *merger) holdDiscardedItems() error {
	if !m.descends { // the order of the backup and the discards is unknown
		return nil
	}
	keys, queue := m.tx.MemoizeAllKeys(math.MaxInt), tables.Memoize(m.itemPositions)
	list, err := m.discardedSinceBackup(keys)
	if err != nil {
		return err
	}
	for name, action := range list {
		senders, err := keys(name.sender)
		if err != nil {
			return err
		}
		positions, err := queue(name.target)
		if err != nil {
			return err
		}
		for _, s := range positions[name.id] {
			if m.stillHeld[store.ItemMark{Target: name.target, Seq: s.seq}] || !slices.Contains(senders, s.sender) {
				continue
			}
			if err := m.holdDiscarded(name.target, s, action); err != nil {
				return err
			}
		}
	}
	return nil
}

func (m *merger) holdDiscarded(target wire.PublicKey, s itemPosition, action *dbfile.ItemsReceipt) error {
	reason := discardedReasonPrefix + action.Reason
	m.result.Discarded++
	if !s.held {
		return m.tx.Hold(target, s.seq, action.At, action.Actor, reason)
	}
	m.result.HeldAgain--
	return m.updateHold(target, s.seq, action.At, action.Actor, reason)
}

// discardedSinceBackup returns the items that the replaced store's log shows as discarded
// since the backup, each with its latest log entry. It omits an item that a restore brought
// back and an operator then released.
func (m *merger) discardedSinceBackup(keys func(wire.PublicKey) ([]wire.PublicKey, error)) (map[itemKey]*dbfile.ItemsReceipt, error) {
	inBackup, err := m.tx.WholeLog()
	if err != nil {
		return nil, err
	}
	lines, err := m.replaced.WholeLog()
	if err != nil {
		return nil, err
	}
	last := int64(0)
	if len(inBackup) > 0 {
		last = inBackup[len(inBackup)-1].ID
	}
	list, bad := map[itemKey]*dbfile.ItemsReceipt{}, 0
	for _, l := range lines {
		if l.ID <= last || l.Op != "discard" && l.Op != "release" {
			continue
		}
		action, err := dbfile.ParseItemsReceipt(l.Op, l.Receipt)
		if err != nil {
			bad++
			continue
		}
		action.At = l.At
		for _, g := range action.Groups {
			targets, err := keys(g.Target)
			if err != nil {
				return nil, err
			}
			senders, err := keys(g.Sender)
			if err != nil {
				return nil, err
			}
			for _, it := range g.Items {
				name := itemKey{targets[0], senders[0], it.ID}
				delete(list, name)
				if l.Op == "discard" {
					list[name] = action
				}
			}
		}
	}
	if bad > 0 {
		m.addLoss("cannot read %d discard or release entries in the replaced store's log: discarded items may be queued again", bad)
	}
	return list, nil
}
