package relay_test

import (
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

func TestSharesAndAccounts(t *testing.T) {
	t.Parallel()
	r := newRig(t, withAccounts, limits(func(l *relay.Limits) { l.MaxSenderItems, l.MaxOwnerItems = 2, 3 }))
	alpha, beta, h2 := r.Enrol("alpha"), r.Enrol("beta", "acme"), r.Enrol("h2", "acme")
	mallory := wiretest.NewHost("mallory")
	testkit.Succeeds(t, "enrol mallory", r.TryEnrol(mallory, "the-owner-of-beta"))

	r.pushed(mallory, relaytest.Mail(mallory, beta), "accepted")
	r.pushed(mallory, relaytest.Mail(mallory, beta), "accepted")
	r.pushed(mallory, relaytest.Mail(mallory, beta), "rejected:quota:sender share exceeded for beta")
	r.pushed(alpha, relaytest.Mail(alpha, beta), "accepted")
	r.pushed(alpha, relaytest.Mail(alpha, h2), "rejected:quota:owner queue depth exceeded for h2's account")
	testkit.Equal(t, "account depth", r.accountUsage("acme").Items, 3)
}

// Each limit can be reached exactly, and is named in the next item's rejection. It never
// rejects a duplicate, and acks and expiry free it.
func TestQuotas(t *testing.T) {
	t.Parallel()
	// Every item between these hosts has the same size.
	size := int64(len(wireOf(relaytest.Mail(wiretest.NewHost("alpha"), wiretest.NewHost("beta")))))
	tests := []struct {
		name, want string
		set        func(*relay.Limits)
	}{
		{"queue depth", "queue depth exceeded for beta", func(l *relay.Limits) { l.MaxQueueItems = 2 }},
		{"queue bytes", "queue bytes exceeded for beta", func(l *relay.Limits) { l.MaxQueueBytes = 2 * size }},
		{"sender items", "sender share exceeded for beta", func(l *relay.Limits) { l.MaxSenderItems = 2 }},
		{"sender bytes", "sender share exceeded for beta", func(l *relay.Limits) { l.MaxSenderBytes = 2 * size }},
		{"owner depth", "owner queue depth exceeded for beta", func(l *relay.Limits) { l.MaxOwnerItems = 2 }},
		{"owner bytes", "owner queue bytes exceeded for beta", func(l *relay.Limits) { l.MaxOwnerBytes = 2 * size }},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			r := newRig(t, withAccounts, limits(tt.set))
			alpha, beta := r.Enrol("alpha"), r.Enrol("beta", "acme")
			full := "rejected:quota:" + tt.want
			first, second := relaytest.Mail(alpha, beta), relaytest.Mail(alpha, beta)
			r.pushed(alpha, first, "accepted")
			r.pushed(alpha, second, "accepted")
			r.pushed(alpha, relaytest.Mail(alpha, beta), full)
			r.pushed(alpha, first, "duplicate")
			testkit.Equal(t, "usage", r.usage(beta), store.Usage{Items: 2, Bytes: 2 * size})
			testkit.Equal(t, "account", r.accountUsage("acme"), store.Usage{Items: 2, Bytes: 2 * size})

			r.ack(beta, 1)
			r.pushed(alpha, first, "duplicate") // the dedup row outlives the item
			third := relaytest.Mail(alpha, beta)
			r.pushed(alpha, third, "accepted")
			r.pushed(alpha, relaytest.Mail(alpha, beta), full)

			next := r.rotated(beta) // the usage moves with the queue
			testkit.Equal(t, "usage of the old key", r.usage(beta), store.Usage{})
			testkit.Equal(t, "usage of the new key", r.usage(next), store.Usage{Items: 2, Bytes: 2 * size})
			testkit.Equal(t, "account", r.accountUsage("acme"), store.Usage{Items: 2, Bytes: 2 * size})
			r.pushed(alpha, relaytest.Mail(alpha, next), full)

			r.Clock.Advance(14 * day)
			r.pushed(alpha, relaytest.Mail(alpha, next), full) // until the sweep
			testkit.Equal(t, "expired", r.sweep().Expired.Envelopes, 2)
			testkit.Equal(t, "usage after the sweep", r.usage(next), store.Usage{})
			testkit.Equal(t, "account after the sweep", r.accountUsage("acme"), store.Usage{})
			r.pushed(alpha, relaytest.Mail(alpha, next), "accepted")
			r.pushed(alpha, third, "rejected:target not enrolled") // addressed to the old key
			r.pushed(alpha, relaytest.Item(third.Kind, third.ID, relaytest.Target(next, wireOf(third))), "duplicate")
		})
	}
}

// All copies of an item count against their account's quota before any is stored.
func TestQuotaOfSeveralTargets(t *testing.T) {
	t.Parallel()
	size := int64(len(wireOf(relaytest.Mail(wiretest.NewHost("alpha"), wiretest.NewHost("beta")))))
	for _, tt := range []struct {
		name, want string
		set        func(*relay.Limits)
	}{
		{"depth", "owner queue depth exceeded for zeta's account", func(l *relay.Limits) { l.MaxOwnerItems = 3 }},
		{"bytes", "owner queue bytes exceeded for zeta's account", func(l *relay.Limits) { l.MaxOwnerBytes = 3 * size }},
	} {
		t.Run(tt.name, func(t *testing.T) {
			r := newRig(t, withAccounts, limits(tt.set))
			alpha, beta, zeta, free := r.Enrol("alpha"), r.Enrol("beta", "acme"), r.Enrol("zeta", "acme"), r.Enrol("free")
			first := relaytest.Mail(alpha, beta)
			r.pushed(alpha, first, "accepted")
			both := relaytest.Mail(alpha, beta, zeta)
			r.pushed(alpha, both, "accepted") // three of three
			testkit.Equal(t, "account", r.accountUsage("acme").Items, 3)
			r.ack(zeta, 1) // two of three

			r.pushed(alpha, relaytest.Mail(alpha, free, beta, zeta), "rejected:quota:"+tt.want)
			testkit.Equal(t, "queues", r.queued(free)+r.queued(zeta), "")
			testkit.Equal(t, "queue of beta", r.queued(beta), "1:"+first.ID+" 2:"+both.ID)
			// Copies that are already stored do not count again.
			known := relaytest.Item(first.Kind, first.ID, first.Targets[0], sealedAs(alpha, first.ID, zeta))
			r.pushed(alpha, known, "accepted")
			testkit.Equal(t, "account", r.accountUsage("acme").Items, 3)
			r.pushed(alpha, known, "duplicate")
		})
	}
}

// A full queue does not reject an item that it already has.
func TestQuotaOfPartialDuplicate(t *testing.T) {
	t.Parallel()
	r := newRig(t, limits(func(l *relay.Limits) { l.MaxQueueItems = 1 }))
	alpha, beta, gamma := r.Enrol("alpha"), r.Enrol("beta"), r.Enrol("gamma")
	both := relaytest.Mail(alpha, beta, gamma)
	r.pushed(alpha, relaytest.Item(both.Kind, both.ID, both.Targets[0]), "accepted")
	r.pushed(alpha, both, "accepted")
	testkit.Equal(t, "queues", r.queued(beta)+" "+r.queued(gamma), "1:"+both.ID+" 1:"+both.ID)
}

// Earlier items of a batch count against the quota of later ones.
func TestQuotaInsideABatch(t *testing.T) {
	t.Parallel()
	r := newRig(t, limits(func(l *relay.Limits) { l.MaxQueueItems = 2 }))
	alpha, beta, gamma := r.Enrol("alpha"), r.Enrol("beta"), r.Enrol("gamma")
	res := r.push(alpha, relaytest.Mail(alpha, beta), relaytest.Mail(alpha, beta, gamma), relaytest.Mail(alpha, beta), relaytest.Mail(alpha, gamma))
	got := ""
	for _, x := range res {
		got += x.Status + "\n"
	}
	testkit.Equal(t, "statuses", got, "accepted\naccepted\nrejected:quota:queue depth exceeded for beta\naccepted\n")
}

func TestPushRate(t *testing.T) {
	t.Parallel()
	r := newRig(t, limits(func(l *relay.Limits) { l.PushesPerMinute, l.MaxQueueItems = 3, 1000 }))
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	over := func(what string) {
		t.Helper()
		a, b := relaytest.Mail(alpha, beta), wire.PushItem{Kind: "nonsense"} // b has no valid item_id
		before := r.totals()
		for i, res := range r.push(alpha, a, b) {
			testkit.Equal(t, what+": status", res.Status, "rejected:rate")
			testkit.Equal(t, what+": item_id", res.ItemID, []string{a.ID, ""}[i])
			testkit.Equal(t, what+": targets", len(res.Targets), 0)
		}
		v1 := r.pushV1(alpha, wireOf(relaytest.Mail(alpha, beta)))
		testkit.Equal(t, what+": v1 stored", v1.Stored, 0)
		testkit.Contains(t, what+": v1", v1.Error, "rate")
		testkit.Equal(t, what+": items stored", r.totals(), before)
	}
	// The limit counts requests, not items, and v1 and v2 share it.
	r.push(alpha, relaytest.Mail(alpha, beta), relaytest.Mail(alpha, beta), relaytest.Mail(alpha, beta), relaytest.Mail(alpha, beta))
	r.Clock.Advance(30 * time.Second)
	r.pushV1(alpha, wireOf(relaytest.Mail(alpha, beta)))
	r.pushed(alpha, relaytest.Mail(alpha, beta), "accepted")
	over("fourth in the minute")
	r.pushed(beta, relaytest.Mail(beta, alpha), "accepted") // each sender has its own limit

	r.Clock.Advance(30*time.Second - time.Millisecond)
	over("1 ms before the window ends")
	r.Clock.Advance(time.Millisecond)
	for range 3 {
		r.pushed(alpha, relaytest.Mail(alpha, beta), "accepted")
	}
	over("fourth of the next window")

	r.Clock.Advance(-time.Hour) // setting the clock back must not lock a host out
	for range 3 {
		r.pushed(alpha, relaytest.Mail(alpha, beta), "accepted")
	}
	over("fourth after the clock was set back")
}

// A full rate table evicts its oldest window instead of refusing a caller.
func TestRateTableIsBounded(t *testing.T) {
	t.Parallel()
	r := newRig(t, limits(func(l *relay.Limits) { l.EnrolPerMinute, l.RateKeys = 1, 2 }))
	allow := func(addr string, want bool) {
		t.Helper()
		r.Clock.Advance(time.Millisecond)
		if got := r.Relay.AllowAddress(addr) == nil; got != want {
			t.Errorf("call of %s: got %v; want %v", addr, got, want)
		}
	}
	allow("a", true)
	allow("b", true)
	allow("a", false)
	allow("c", true)  // evicts a
	allow("b", false) // b is still tracked
	allow("c", false)
	allow("a", true)
}
