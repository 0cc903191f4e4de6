package merge

import (
	"math"
	"slices"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// discardedBefore begins the reason of an item that is held because it was
// discarded after the backup.
const discardedBefore = "discarded before the restore: "

// itemName is an item wherever it stands, by the newest keys of both hosts.
type itemName struct {
	target, sender wire.PublicKey
	id             string
}

// discarded keeps from its host what an operator discarded after the backup, which
// has it still: it is held, and a person discards it again or releases it.
func (c *carry) discarded() error {
	if !c.descends { // nobody can tell what came first
		return nil
	}
	keys, queue := c.t.EveryKeyOnce(math.MaxInt), tables.Memoize(c.standing)
	list, err := c.discards(keys)
	if err != nil {
		return err
	}
	for name, by := range list {
		senders, err := keys(name.sender)
		if err != nil {
			return err
		}
		stand, err := queue(name.target)
		if err != nil {
			return err
		}
		for _, s := range stand[name.id] {
			if c.still[store.ItemMark{Target: name.target, Seq: s.seq}] || !slices.Contains(senders, s.sender) {
				continue
			}
			if err := c.holdDiscarded(name.target, s, by); err != nil {
				return err
			}
		}
	}
	return nil
}

func (c *carry) holdDiscarded(target wire.PublicKey, s standing, by *dbfile.ItemsReceipt) error {
	reason := discardedBefore + by.Reason
	c.done.Discarded++
	if !s.held {
		return c.t.Hold(target, s.seq, by.At, by.Actor, reason)
	}
	c.done.HeldAgain--
	return c.updateHold(target, s.seq, by.At, by.Actor, reason)
}

// discards are the items that the replaced store's log says were discarded since the
// backup, each with the last deed. One that a restore brought back and an operator
// released then is none.
func (c *carry) discards(keys func(wire.PublicKey) ([]wire.PublicKey, error)) (map[itemName]*dbfile.ItemsReceipt, error) {
	mine, err := c.t.WholeLog()
	if err != nil {
		return nil, err
	}
	lines, err := c.from.WholeLog()
	if err != nil {
		return nil, err
	}
	last := int64(0)
	if len(mine) > 0 {
		last = mine[len(mine)-1].ID
	}
	list, bad := map[itemName]*dbfile.ItemsReceipt{}, 0
	for _, l := range lines {
		if l.ID <= last || l.Op != "discard" && l.Op != "release" {
			continue
		}
		deed, err := dbfile.ParseItemsReceipt(l.Op, l.Receipt)
		if err != nil {
			bad++
			continue
		}
		deed.At = l.At
		for _, g := range deed.Groups {
			targets, err := keys(g.Target)
			if err != nil {
				return nil, err
			}
			senders, err := keys(g.Sender)
			if err != nil {
				return nil, err
			}
			for _, it := range g.Items {
				name := itemName{targets[0], senders[0], it.ID}
				delete(list, name)
				if l.Op == "discard" {
					list[name] = deed
				}
			}
		}
	}
	if bad > 0 {
		c.warn("cannot read %d discard or release entries in the replaced store's log: discarded items may be queued again", bad)
	}
	return list, nil
}
