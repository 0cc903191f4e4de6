package relay_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// rejectionTotals sums the totals of a sender, and counts the items that can be traced.
func rejectionTotals(rl *relay.Relay, sender *wiretest.Host) (sum int64, items int) {
	for _, x := range must(rl.Rejections(context.Background())) {
		if x.Sender == sender.Pub() {
			sum += x.Count
		}
	}
	for _, x := range must(rl.RejectedItems(context.Background(), func(string) bool { return true })) {
		if x.Sender == sender.Pub() {
			items++
		}
	}
	return sum, items
}

func TestRejectionsAreSavedWithTheHeartbeat(t *testing.T) {
	t.Parallel()
	var updates atomic.Int64
	r := newRig(t, limits(func(l *relay.Limits) { l.PushesPerMinute = 1 }), func(s *setup) {
		s.Wrap = (&hookStore{beforeUpdate: func() { updates.Add(1) }}).wrap
	})
	alpha, beta := r.enrol("alpha"), r.enrol("beta")
	it := mail(alpha, beta)
	r.pushed(alpha, it, "accepted")
	updates.Store(0)
	for range 5 {
		r.pushed(alpha, it, "rejected:rate")
	}
	same(t, "commits for rejected pushes", updates.Load(), 0)

	r.full.Store(true)
	ok(t, "beat on a full disk", r.relay.Beat(t.Context()))
	r.full.Store(false)
	ok(t, "beat", r.relay.Beat(t.Context()))
	updates.Store(0)
	ok(t, "beat", r.relay.Beat(t.Context()))
	same(t, "commits of a beat with nothing new", updates.Load(), 1)

	r.restart()
	same(t, "after a restart", fmt.Sprint(rejectionTotals(r.relay, alpha)), "5 1")
	same(t, "detached", fmt.Sprint(rejectionTotals(relay.Detached(relay.Options{Store: r.store}), alpha)), "5 1")
	r.clock.Add(22 * day)
	ok(t, "beat", r.relay.Beat(t.Context()))
	same(t, "past the horizon", fmt.Sprint(rejectionTotals(r.relay, alpha)), "0 0")
}

func TestOneSenderCannotDisplaceOtherRejections(t *testing.T) {
	t.Parallel()
	r := newRig(t, limits(func(l *relay.Limits) { l.PushesPerMinute = 1 }))
	quiet, nobody := r.enrol("quiet"), wiretest.NewHost("nobody")
	r.push(quiet, mail(quiet, nobody), mail(quiet, nobody))
	sameShard := func() *wiretest.Host {
		for {
			if h := wiretest.NewHost("loud"); h.Pub()[0]%16 == quiet.Pub()[0]%16 {
				return h
			}
		}
	}
	loud := sameShard()
	ok(t, "enrol", r.tryEnrol(loud, ""))
	for round := range 30 {
		r.clock.Add(time.Second)
		items := make([]wire.PushItem, 200)
		for i := range items {
			items[i] = item(wire.KindEnvelope, fmt.Sprint(round, "-", i), wire.PushTarget{Key: wire.PublicKey{1, byte(round), byte(i)}, KeyOK: true})
		}
		r.push(loud, items...)
		if round%5 == 0 {
			next := sameShard()
			must(r.rotate(loud, next))
			loud = next
		}
	}
	same(t, "the quiet sender", fmt.Sprint(rejectionTotals(r.relay, quiet)), "2 2")
	if sum, items := rejectionTotals(r.relay, loud); sum < 400 || items < 400 || int(sum)+items > 1280 {
		t.Errorf("the loud sender: got %d totals and %d items; want its newest, at most 1,280 together", sum, items)
	}
}

// A request with more targets than the relay records is still counted in full.
func TestEveryRejectedItemIsCounted(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta := r.enrol("alpha"), r.enrol("beta")
	items := make([]wire.PushItem, 2000)
	for i := range items {
		items[i] = item(wire.KindEnvelope, fmt.Sprint(i), to(beta, nil))
	}
	r.push(alpha, items...)
	sum, _ := rejectionTotals(r.relay, alpha)
	same(t, "counted", sum, 2000)
}

func TestPurgeRemovesRejections(t *testing.T) {
	t.Parallel()
	for _, running := range []bool{true, false} {
		r := newRig(t, withAccounts)
		alpha, beta, purged := r.enrol("alpha"), r.enrol("beta"), r.enrol("purged", "acme")
		r.push(alpha, item(wire.KindEnvelope, "1", to(beta, nil)), item(wire.KindEnvelope, "2", to(purged, nil), to(beta, nil)))
		r.push(purged, item(wire.KindEnvelope, "3", to(beta, nil)))
		ok(t, "beat", r.relay.Beat(t.Context()))
		if !running {
			r.relay = relay.Detached(relay.Options{Store: r.store, Key: r.key, Limits: relay.DefaultLimits()})
		}
		r.purge("acme")
		r.restart()
		same(t, "alpha", fmt.Sprint(rejectionTotals(r.relay, alpha)), "1 1")
		same(t, "purged", fmt.Sprint(rejectionTotals(r.relay, purged)), "0 0")
		same(t, "refused pushes", r.refusals(), "alpha: bad wire x2")
	}
}

// Names are only labels, so the target at fault must be found by its key.
func TestQuotaRejectionBlamesTheFullOneOfTwoNamesakes(t *testing.T) {
	t.Parallel()
	r := newRig(t, limits(func(l *relay.Limits) { l.MaxQueueItems = 1 }))
	alpha, empty, full := r.enrol("alpha"), r.enrol("beta"), r.enrol("beta")
	r.pushed(alpha, mail(alpha, full), "accepted")
	r.pushed(alpha, mail(alpha, empty, full), "rejected:quota:queue depth exceeded for beta")

	totals := must(r.relay.Rejections(t.Context()))
	if len(totals) != 1 || totals[0].Target != full.Pub() || totals[0].Kind() != "quota" {
		t.Errorf("totals: got %+v; want one quota rejection for the full queue", totals)
	}
	causes := map[wire.PublicKey]wire.PublicKey{}
	for _, x := range must(r.relay.RejectedItems(t.Context(), func(string) bool { return true })) {
		causes[x.Target] = x.Cause
	}
	same(t, "cause for the empty queue", causes[empty.Pub()], full.Pub())
	same(t, "cause for the full queue", causes[full.Pub()], wire.PublicKey{})
	same(t, "count", r.relay.Counts().Refused["quota"], 1)
}
