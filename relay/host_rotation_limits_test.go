package relay_test

import (
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/testkit"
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
	alpha, beta := r.enrol("alpha"), r.enrol("beta")
	for i := range 40 {
		want := "accepted"
		if i >= 4 {
			want = overShare
		}
		r.pushed(alpha, mail(alpha, beta), want)
		alpha = r.rotated(alpha)
	}
	other := r.rotatedTimes(r.enrol("alpha"), 2)
	testkit.Must(r.rotate(alpha, other))
	beta = r.rotated(beta)
	r.restart()
	r.pushed(other, mail(other, beta), overShare)
	r.ack(beta, 1)
	r.pushed(other, mail(other, beta), "accepted")
	r.pushed(other, mail(other, beta), overShare)
}

func TestPushRateFollowsRotations(t *testing.T) {
	t.Parallel()
	r := newRig(t, limits(func(l *relay.Limits) { l.PushesPerMinute = 3 }))
	alpha, other, beta := r.enrol("alpha"), r.enrol("alpha"), r.enrol("beta")
	r.pushed(other, mail(other, beta), "accepted")
	for range 2 {
		r.pushed(alpha, mail(alpha, beta), "accepted")
		alpha = r.rotated(alpha)
	}
	testkit.Must(r.rotate(alpha, other))
	r.pushed(other, mail(other, beta), "rejected:rate")
	r.clock.Add(time.Minute)
	r.pushed(other, mail(other, beta), "accepted")
}

func TestRefusalLogFollowsRotations(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha := r.enrol("alpha")
	for range 3 {
		r.pushed(alpha, item("nonsense", "id"), "rejected:bad kind")
		alpha = r.rotated(alpha)
	}
	if got := testkit.Must(r.relay.Refusals(t.Context())); len(got) != 1 || got[0].Count != 3 || got[0].Sender != alpha.Pub() {
		t.Errorf("got %+v; want one entry for the current key with count 3", got)
	}
}

func TestExpiryNoticeFollowsRotations(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta := r.enrol("alpha"), r.enrol("beta")
	it := mail(alpha, beta)
	r.pushed(alpha, it, "accepted")
	alpha, beta = r.rotatedTimes(alpha, 20), r.rotatedTimes(beta, 20)
	r.clock.Add(15 * day)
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
	first := r.enrol("alpha")
	alpha := first
	for range 3 {
		alpha = r.rotated(alpha)
		r.clock.Add(time.Hour)
	}
	r.restart()
	limited(alpha, wiretest.NewHost("alpha"), 21*time.Hour)
	limited(r.enrol("alpha"), alpha, 21*time.Hour)
	r.rotated(r.enrol("alpha")) // another host with the same name
	r.clock.Add(21 * time.Hour)
	alpha = r.rotated(alpha)
	limited(alpha, wiretest.NewHost("alpha"), time.Hour)
	refused(t, "enrol the first key", r.tryEnrol(first, ""), relay.Forbidden, "REVOKED")
	r.clock.Add(-365 * day) // the clock was wrong
	r.rotated(alpha)
}
