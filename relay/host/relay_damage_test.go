package host

import (
	"testing"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/testdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestSenderLearnsOfMailDamagedAtTheRelay(t *testing.T) {
	w := newWorld(t)
	a, b := w.host("alpha"), w.host("beta")
	pair(a, b, false)
	b.relayPassOnly()
	lost := a.sendByRelay(b, "damaged")
	next := a.sendByRelay(b, "intact")
	var first store.Item
	testkit.NoError(t, w.relay.Store.View(t.Context(), func(r store.Reader) error {
		return r.Page(b.Key(), 0, 1, func(it store.Item) bool { first = it; return false })
	}))
	testdb.FlipBit(t, w.relay.Store, first.Wire)

	got := b.relayPassOnly()
	testkit.Equal(t, "received", got.Received, 1)
	testkit.Equal(t, "quarantined by the host", got.Quarantined, 0)
	b.relayPassOnly() // sends the receipt
	testkit.Equal(t, "notices", a.relayPassOnly().Notices, 1)
	testkit.Equal(t, "the damaged message", a.sentState(lost), "expired")
	testkit.Equal(t, "the next message", a.sentState(next), "settled")
	testkit.Equal(t, "messages about undelivered mail", len(a.alerts("builder")), 1)
}
