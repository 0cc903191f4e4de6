package relay_test

import (
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

const overShare = "rejected:quota:sender share exceeded for beta"

func (r *rig) rotatedTimes(h *wiretest.Host, n int) *wiretest.Host {
	r.t.Helper()
	for range n {
		h = r.rotated(h)
	}
	return h
}

func TestSenderShareFollowsRotations(t *testing.T) {
	t.Parallel()
	r := newRig(t, limits(func(l *relay.Limits) { l.MaxSenderItems, l.RotationsPerDay = 4, 100 }))
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	for i := range 40 {
		want := "accepted"
		if i >= 4 {
			want = overShare
		}
		r.pushed(alpha, relaytest.Mail(alpha, beta), want)
		alpha = r.rotated(alpha)
	}
	other := r.rotatedTimes(r.Enrol("alpha"), 2)
	testkit.Must(r.rotate(alpha, other))
	beta = r.rotated(beta)
	r.restart()
	r.pushed(other, relaytest.Mail(other, beta), overShare)
	r.ack(beta, 1)
	r.pushed(other, relaytest.Mail(other, beta), "accepted")
	r.pushed(other, relaytest.Mail(other, beta), overShare)
}

func TestPushRateFollowsRotations(t *testing.T) {
	t.Parallel()
	r := newRig(t, limits(func(l *relay.Limits) { l.PushesPerMinute = 3 }))
	alpha, other, beta := r.Enrol("alpha"), r.Enrol("alpha"), r.Enrol("beta")
	r.pushed(other, relaytest.Mail(other, beta), "accepted")
	for range 2 {
		r.pushed(alpha, relaytest.Mail(alpha, beta), "accepted")
		alpha = r.rotated(alpha)
	}
	testkit.Must(r.rotate(alpha, other))
	r.pushed(other, relaytest.Mail(other, beta), "rejected:rate")
	r.Clock.Advance(time.Minute)
	r.pushed(other, relaytest.Mail(other, beta), "accepted")
}

func TestRefusalLogFollowsRotations(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha := r.Enrol("alpha")
	for range 3 {
		r.pushed(alpha, relaytest.Item("nonsense", "id"), "rejected:bad kind")
		alpha = r.rotated(alpha)
	}
	if got := testkit.Must(r.Relay.Refusals(t.Context())); len(got) != 1 || got[0].Count != 3 || got[0].Sender != alpha.Pub() {
		t.Errorf("got %+v; want one entry for the current key with count 3", got)
	}
}

func TestExpiryNoticeFollowsRotations(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	it := relaytest.Mail(alpha, beta)
	r.pushed(alpha, it, "accepted")
	alpha, beta = r.rotatedTimes(alpha, 20), r.rotatedTimes(beta, 20)
	r.Clock.Advance(15 * day)
	testkit.Equal(t, "notices", r.sweep().Notices, 1)
	n := r.onlyNotice(alpha)
	testkit.Equal(t, "item", n.ItemID, it.ID)
	testkit.Equal(t, "target", n.Target, beta.Pub())
}

func TestRotationsPerDay(t *testing.T) {
	t.Parallel()
	r := newRig(t, limits(func(l *relay.Limits) { l.RotationsPerDay = 3 }))
	limited := func(from, to *wiretest.Host, wait time.Duration) {
		t.Helper()
		before := r.dump()
		_, err := r.rotate(from, to)
		testkit.Equal(t, "retry after", refused(t, "rotate", err, relay.TooMany, "ROTATION_LIMIT").RetryAfter, wait)
		testkit.Equal(t, "store", r.dump(), before)
	}
	first := r.Enrol("alpha")
	alpha := first
	for range 3 {
		alpha = r.rotated(alpha)
		r.Clock.Advance(time.Hour)
	}
	r.restart()
	limited(alpha, wiretest.NewHost("alpha"), 21*time.Hour)
	limited(r.Enrol("alpha"), alpha, 21*time.Hour)
	r.rotated(r.Enrol("alpha")) // another host with the same name
	r.Clock.Advance(21 * time.Hour)
	alpha = r.rotated(alpha)
	limited(alpha, wiretest.NewHost("alpha"), time.Hour)
	refused(t, "enrol the first key", r.TryEnrol(first, ""), relay.Forbidden, "REVOKED")
	r.Clock.Advance(-365 * day) // the clock was wrong
	r.rotated(alpha)
}
