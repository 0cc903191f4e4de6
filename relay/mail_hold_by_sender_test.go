package relay_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// changeSenderMail runs one pass, and returns the number of items in each batch.
func (r *rig) changeSenderMail(sender *wiretest.Host, op relay.MailOp, d relay.Action) string {
	var sizes []int64
	for b := (relay.MailBatch{}); sizes == nil || b.Next != (relay.ItemRef{}); {
		b = testkit.Must(r.Relay.ChangeSenderMail(r.t.Context(), sender.Pub(), op, b.Next, d))
		sizes = append(sizes, b.Items)
	}
	return fmt.Sprint(sizes)
}

//test:slow
func TestSenderMail(t *testing.T) {
	t.Parallel()
	queuesOf := func(n int64) func(*setup) {
		return limits(func(l *relay.Limits) { l.MaxQueueItems, l.MaxSenderItems = n, n })
	}
	t.Run("sqlite", func(t *testing.T) {
		r := newRig(t, queuesOf(300))
		testSenderMail(t, r, r, 500)
	})
	t.Run("replicas", func(t *testing.T) {
		a, b := twoReplicas(t, queuesOf(60))
		testSenderMail(t, a, b, 100)
	})
}

// Hosts use a, and the operator uses b.
func testSenderMail(t *testing.T, a, b *rig, batch int64) {
	twoBatches := fmt.Sprint([]int64{batch, 2})
	old, desk, server := a.Enrol("laptop"), a.Enrol("desk"), a.Enrol("server")
	first := relaytest.Mail(old, desk, server)
	a.pushed(old, first, "accepted")
	a.pushed(server, relaytest.Mail(server, desk), "accepted")
	laptop := a.rotated(old)
	for range batch / 100 {
		items := make([]wire.PushItem, 50)
		for i := range items {
			items[i] = relaytest.Mail(laptop, desk, server)
		}
		a.push(laptop, items...)
	}

	b.changeSenderMail(laptop, relay.MailDiscard, relay.Action{Actor: "ann", Dry: true})
	testkit.Equal(t, "after a dry run", a.usage(server).Items, batch/2+1)
	testkit.Equal(t, "discard with nothing held", b.changeSenderMail(laptop, relay.MailDiscardHeld, operator), "[0]")
	testkit.Equal(t, "hold", b.changeSenderMail(laptop, relay.MailHold, operator), twoBatches)
	testkit.Equal(t, "deliverable", len(a.queue(desk)), 1)
	testkit.Equal(t, "release by the former key", b.changeSenderMail(old, relay.MailRelease, operator), twoBatches)
	testkit.Equal(t, "first after the release", a.queue(server)[0].ID, first.ID)
	testkit.Must(b.Relay.ChangeSenderMail(t.Context(), laptop.Pub(), relay.MailHold, relay.ItemRef{}, operator))
	testkit.Equal(t, "discard held and queued", b.changeSenderMail(laptop, relay.MailDiscard, operator), twoBatches)
	testkit.Equal(t, "repeat", b.changeSenderMail(laptop, relay.MailDiscard, operator), "[0]")

	testkit.Equal(t, "log entries", len(a.log("discard")), 2)
	testkit.Equal(t, "the other sender's mail", a.usage(desk).Items, 1)
	testkit.Equal(t, "notices, beyond the quota", a.usage(laptop).Items, batch+2)
	notice := a.queue(laptop)[0]
	testkit.Equal(t, "discarded", testkit.Must(wire.ParseExpiryNotice(notice.Wire, notice.Sender)).Discarded, true)
}

func TestSenderMailOnAFullDisk(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	laptop, desk := r.Enrol("laptop"), r.Enrol("desk")
	it := relaytest.Mail(laptop, desk)
	r.pushed(laptop, it, "accepted")
	r.full.Store(true)
	testkit.Must(r.Relay.Block(t.Context(), laptop.Pub(), r.Clock.Now().Add(time.Minute), operator))
	_, err := r.Relay.ChangeSenderMail(t.Context(), laptop.Pub(), relay.MailHold, relay.ItemRef{}, operator)
	refused(t, "hold", err, relay.Unavailable, "STORE_FULL")
	testkit.Equal(t, "discard", r.changeSenderMail(laptop, relay.MailDiscard, operator), "[1]")

	r.full.Store(false)
	r.Clock.Advance(time.Minute)
	r.pushed(laptop, it, "duplicate")
	testkit.Equal(t, "left", r.usage(desk), store.Usage{})
}
