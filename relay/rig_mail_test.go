package relay_test

import (
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// to returns a push target for h.
func to(h *wiretest.Host, w []byte) wire.PushTarget {
	return wire.PushTarget{Key: h.Pub(), KeyOK: true, Wire: w, WireOK: len(w) > 0}
}

func item(kind, id string, targets ...wire.PushTarget) wire.PushItem {
	return wire.PushItem{ID: id, IDOK: true, Kind: kind, Targets: targets, TargetsOK: len(targets) > 0}
}

// mail returns a new item with an envelope sealed for each of the hosts.
func mail(from *wiretest.Host, hosts ...*wiretest.Host) wire.PushItem {
	return sealed(from, from.Draft(hosts[0], "hello", "the build is green"), hosts...)
}

func sealed(from *wiretest.Host, draft wire.Envelope, hosts ...*wiretest.Host) wire.PushItem {
	it := item(wire.KindEnvelope, draft.ID)
	for _, h := range hosts {
		_, w := from.Seal(draft, h)
		it.Targets = append(it.Targets, to(h, w))
	}
	it.TargetsOK = true
	return it
}

// receipt returns a delivery receipt for msg, signed with the key of by and addressed to sender.
func receipt(by, sender *wiretest.Host, msg string, seq int64) wire.PushItem {
	id, w := by.Receipt(msg, "delivered", seq)
	return item(wire.KindReceipt, id, to(sender, w))
}
