package relay_test

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

//test:file core

// lastSlots formats the last three slots.
func lastSlots(list []int64) string { return fmt.Sprint(list[len(list)-3:]) }

func TestActivity(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	testkit.Equal(t, "slots", len(r.Relay.Activity().Accepted), relay.ActivitySlots)
	alpha, beta, gamma := r.Enrol("alpha"), r.Enrol("beta"), r.Enrol("gamma")
	it := relaytest.Mail(alpha, beta, gamma)
	r.push(alpha, it, relaytest.Item("nonsense", "x")) // two copies
	r.pushed(alpha, it, "duplicate")
	r.Clock.Advance(relay.ActivitySlot)
	r.pull(beta, relay.PullQuery{})
	r.pull(beta, relay.PullQuery{After: 1})
	if _, err := r.pullV1(r.caller(gamma), 0); err != nil {
		t.Fatalf("v1 pull: %v", err)
	}
	r.ack(beta, 1)
	r.Clock.Advance(relay.ActivitySlot)
	r.pushV1(alpha, wireOf(relaytest.Mail(alpha, beta)))
	a := r.Relay.Activity()
	testkit.Equal(t, "accepted", lastSlots(a.Accepted), "[2 0 1]")
	testkit.Equal(t, "pulled", lastSlots(a.Pulled), "[0 2 0]")
	testkit.Equal(t, "totals", fmt.Sprint(a.TotalAccepted, a.TotalPulled, a.TotalAcked), "3 2 1")
	r.Clock.Advance(relay.ActivitySlots * relay.ActivitySlot)
	r.pushed(alpha, relaytest.Mail(alpha, beta), "accepted")
	a = r.Relay.Activity()
	testkit.Equal(t, "an old slot is forgotten", lastSlots(a.Accepted)+fmt.Sprint(a.Accepted[0]), "[0 0 1]0")
	r.Clock.Advance(-time.Hour)
	r.pushed(alpha, relaytest.Mail(alpha, beta), "accepted")
	testkit.Equal(t, "after a clock that went back", lastSlots(r.Relay.Activity().Accepted), "[0 0 1]")
	testkit.Equal(t, "total", r.Relay.Activity().TotalAccepted, 5)
	r.restart()
	testkit.Equal(t, "total of a new process", r.Relay.Activity().TotalAccepted, 0)
}

// No count is lost when a new slot begins during concurrent pushes.
func TestActivityCountsEveryItem(t *testing.T) {
	t.Parallel()
	r := newRig(t, limits(func(l *relay.Limits) { l.PushesPerMinute = 1_000_000 }))
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	caller := r.caller(alpha)
	const pushers, each = 4, 25
	var all sync.WaitGroup
	for range pushers {
		all.Go(func() {
			for range each {
				r.Clock.Advance(time.Second) // crosses slot boundaries
				if _, err := r.Relay.Push(t.Context(), caller, []wire.PushItem{relaytest.Mail(alpha, beta)}); err != nil {
					t.Errorf("push: %v", err)
				}
			}
		})
	}
	all.Wait()
	a, sum := r.Relay.Activity(), int64(0)
	for _, n := range a.Accepted {
		sum += n
	}
	testkit.Equal(t, "sum of slots and total", fmt.Sprint(sum, a.TotalAccepted), fmt.Sprint(pushers*each, pushers*each))
}

// Each item is counted once, and rejections are counted by reason. A failed write counts nothing.
func TestCounts(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	it := relaytest.Mail(alpha, beta)
	r.pushed(alpha, it, "accepted")
	r.pushed(alpha, it, "duplicate")
	bad := it
	bad.Kind = "letter"
	r.pushed(alpha, bad, "rejected:bad kind")
	nobody := relaytest.Mail(alpha, beta)
	nobody.Targets[0].Key = wire.PublicKey{1}
	r.pushed(alpha, nobody, "rejected:target not enrolled")
	r.full.Store(true)
	if _, err := r.Relay.Push(t.Context(), r.caller(alpha), []wire.PushItem{relaytest.Mail(alpha, beta)}); err == nil {
		t.Error("a full disk accepted mail")
	}
	r.full.Store(false)
	r.pull(beta, relay.PullQuery{})
	r.ack(beta, 1)
	r.pushed(alpha, relaytest.Mail(alpha, beta), "accepted")
	r.Clock.Advance(14 * day)
	r.sweep()
	c := r.Relay.Counts()
	testkit.Equal(t, "accepted, and the notice of what expired", c.Accepted, 3)
	testkit.Equal(t, "duplicates", c.Duplicates, 1)
	testkit.Equal(t, "pulled", c.Pulled, 1)
	testkit.Equal(t, "acked", c.Acked, 1)
	testkit.Equal(t, "expired", c.Expired, 1)
	testkit.Equal(t, "reasons", len(c.Refused), len(relay.RefusedReasons))
	testkit.Equal(t, "malformed", c.Refused["malformed"], 1)
	testkit.Equal(t, "of an unknown target", c.Refused["target-unknown"], 1)
	testkit.Equal(t, "of a conflict", c.Refused["conflict"], 0)
}

// lastSeen returns a host's last-seen time from the relay and from the store, as durations
// since t0.
func (r *rig) lastSeen(h *wiretest.Host) (known, stored string) {
	r.t.Helper()
	since := func(at time.Time) string {
		if at.IsZero() {
			return "never"
		}
		return at.Sub(t0).String()
	}
	r.View(func(v store.Reader) error {
		at, err := r.Relay.LastSeen(v, h.Pub())
		testkit.Succeeds(r.t, "last seen", err)
		kept, err := v.Seen(h.Pub())
		known, stored = since(at), since(kept)
		return err
	})
	return known, stored
}

// A verified request updates the last-seen time in memory at once. A heartbeat stores it at
// most once an hour.
func TestLastSeen(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	beta := r.Enrol("beta")
	for _, tt := range []struct {
		name   string
		at     time.Duration
		do     func()
		known  string
		stored string
	}{
		{"enrolled only", 0, func() {}, "never", "never"},
		{"a signed request", 0, func() { r.caller(beta) }, "0s", "never"},
		{"a heartbeat", time.Minute, func() {}, "0s", "0s"},
		{"a later signed request", 59 * time.Minute, func() { r.caller(beta) }, "59m0s", "0s"},
		{"a clock set back", 30 * time.Minute, func() { r.caller(beta) }, "59m0s", "0s"},
		{"within the hour", 59 * time.Minute, func() {}, "59m0s", "0s"},
		{"a restart", 59 * time.Minute, func() { r.restart() }, "0s", "0s"},
		{"a signed request after it", 59 * time.Minute, func() { r.caller(beta) }, "59m0s", "0s"},
		{"the heartbeat after it", 59 * time.Minute, func() {}, "59m0s", "0s"},
		{"an hour", time.Hour, func() { r.caller(beta) }, "1h0m0s", "0s"},
		{"its heartbeat", time.Hour, func() {}, "1h0m0s", "1h0m0s"},
		{"blocked, and there", 3 * time.Hour, func() {
			testkit.Equal(t, "block", r.block(beta.Pub(), time.Time{}, operator), true)
			_, err := r.authenticate(beta)
			refused(t, "signed request", err, relay.Unauthorized, "DENIED")
		}, "3h0m0s", "1h0m0s"},
		{"a forged hop", 4 * time.Hour, func() {
			forged := *beta
			forged.Key = testkit.Must(wire.GenerateKey())
			hop := relay.SignedHeaders{Host: beta.Name, Key: beta.Pub().String()}
			hop.TS, hop.Sig = wire.SignHop(forged.Key, "GET", "/", nil, r.Clock.Now())
			list := testkit.Must(r.Relay.Candidates(t.Context(), hop))
			if _, err := r.Relay.Verify(list, hop, "GET", "/", nil); err == nil {
				t.Error("a forged signed request: got no error")
			}
		}, "3h0m0s", "3h0m0s"},
	} {
		r.Clock.Set(t0.Add(tt.at))
		tt.do()
		known, kept := r.lastSeen(beta)
		if tt.name == "a heartbeat" || tt.name == "within the hour" || tt.name == "the heartbeat after it" || tt.name == "its heartbeat" || tt.name == "a forged hop" {
			testkit.Succeeds(t, "beat", r.Relay.WriteHeartbeat(t.Context()))
			known, kept = r.lastSeen(beta)
		}
		testkit.Equal(t, tt.name, known+" "+kept, tt.known+" "+tt.stored)
	}
}

// A heartbeat stores a bounded number of hosts; the next ones store the rest.
func TestLastSeenIsStoredInBatches(t *testing.T) {
	t.Parallel()
	if testkit.RaceDetector {
		t.Skip("single goroutine, and too slow under the race detector")
	}
	r := newRig(t)
	const n = 1007
	hosts := make([]*wiretest.Host, n)
	for i := range hosts {
		hosts[i] = wiretest.NewHost(fmt.Sprint("h", i))
	}
	testkit.Succeeds(t, "enrol", r.Store.Update(t.Context(), func(tx store.Tx) error {
		for _, h := range hosts {
			if err := tx.PutEnrolment(store.Enrolment{Key: h.Pub(), Name: h.Name, AuthorizedBy: "test", EnrolledAt: t0}); err != nil {
				return err
			}
		}
		return nil
	}))
	for _, h := range hosts {
		r.caller(h)
	}
	for beat, want := range []int{1000, n, n} {
		testkit.Succeeds(t, "beat", r.Relay.WriteHeartbeat(t.Context()))
		kept := 0
		r.View(func(v store.Reader) error {
			for _, h := range hosts {
				at, err := v.Seen(h.Pub())
				if err != nil {
					return err
				}
				if !at.IsZero() {
					kept++
				}
			}
			return nil
		})
		testkit.Equal(t, fmt.Sprint("stored after heartbeat ", beat+1), kept, want)
	}
}
