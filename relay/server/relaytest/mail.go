package relaytest

import (
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// Mail returns a new item with a short envelope sealed for each of the hosts.
func Mail(from *wiretest.Host, to ...*wiretest.Host) wire.PushItem {
	return Sealed(from, from.Draft(to[0], "hello", "the build is green"), to...)
}

// Sealed returns an item with draft sealed for each of the hosts.
func Sealed(from *wiretest.Host, draft wire.Envelope, to ...*wiretest.Host) wire.PushItem {
	it := Item(wire.KindEnvelope, draft.ID)
	for _, h := range to {
		_, w := from.Seal(draft, h)
		it.Targets = append(it.Targets, Target(h, w))
	}
	it.TargetsOK = true
	return it
}

// Receipt returns a delivery receipt for msg, signed with the key of by and
// addressed to sender.
func Receipt(by, sender *wiretest.Host, msg string, seq int64) wire.PushItem {
	id, w := by.Receipt(msg, "delivered", seq)
	return Item(wire.KindReceipt, id, Target(sender, w))
}

// Item returns an item as the server parses it from a push.
func Item(kind, id string, targets ...wire.PushTarget) wire.PushItem {
	return wire.PushItem{ID: id, IDOK: true, Kind: kind, Targets: targets, TargetsOK: len(targets) > 0}
}

// Target returns the part of an item that holds the bytes w for h.
func Target(h *wiretest.Host, w []byte) wire.PushTarget {
	return wire.PushTarget{Key: h.Pub(), KeyOK: true, Wire: w, WireOK: len(w) > 0}
}
