package relay_test

import (
	"context"
	"encoding/json"
	"errors"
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

//test:file core

// dedup reports whether the store has a dedup row for a sender's item.
func (r *rig) dedup(from *wiretest.Host, it wire.PushItem) (known bool) {
	r.t.Helper()
	r.View(func(v store.Reader) error {
		_, err := v.Dedup(from.Pub(), it.ID, it.Targets[0].Key)
		if errors.Is(err, store.ErrNotFound) {
			return nil
		}
		known = err == nil
		return err
	})
	return known
}

func TestSweep(t *testing.T) {
	t.Parallel()
	r := newRig(t, limits(func(l *relay.Limits) { l.MaxQueueItems = 3 }))
	alpha, beta, mallory := r.Enrol("alpha"), r.Enrol("beta"), r.Enrol("mallory")
	e1, live, e2 := relaytest.Mail(alpha, beta), relaytest.Mail(alpha, beta), relaytest.Mail(mallory, beta)
	rcpt := relaytest.Receipt(beta, alpha, live.ID, 1)
	r.pushed(alpha, e1, "accepted")
	r.pushV1(alpha, wireOf(live)) // v1 mail never expires
	r.Clock.Advance(2 * day)
	r.pushed(mallory, e2, "accepted")
	r.pushed(beta, rcpt, "accepted")
	r.revoke(mallory)

	r.Clock.Set(t0.Add(16 * day))
	testkit.Equal(t, "served until the sweep", seqs(r.pull(beta, relay.PullQuery{}).Items), "1:"+e1.ID+" 2:"+live.ID+" 3:"+e2.ID)
	first := r.sweep()
	testkit.Equal(t, "sweep", first, relay.SweepResult{
		At: "2026-10-18T12:00:00.000Z", Expired: relay.ExpiredCounts{Envelopes: 2, Receipts: 1},
		Notices: 1, Skipped: relay.SkippedNotices{NotEnrolled: 1},
	})
	testkit.Equal(t, "queue", r.queued(beta), "2:"+live.ID)
	testkit.Equal(t, "usage", r.usage(beta), store.Usage{Items: 1, Bytes: int64(len(wireOf(live)))})

	queue := r.queue(alpha)
	if len(queue) != 1 {
		t.Fatalf("queue of alpha: got %s; want the notice alone", seqs(queue))
	}
	id := "expired:" + e1.ID + ":" + beta.Pub().String()
	got := queue[0]
	testkit.Equal(t, "kind and id", got.Kind+" "+got.ID, "expired "+id)
	testkit.Equal(t, "seq after the receipt's", got.Seq, 2)
	testkit.Equal(t, "sender", got.Sender, r.Key.Public())
	n, err := wire.ParseExpiryNotice(got.Wire, r.Key.Public())
	testkit.Succeeds(t, "parse and verify the notice", err)
	if n.ItemID != e1.ID || n.Target != beta.Pub() || !n.AcceptedAt.Equal(t0) || !n.ExpiredAt.Equal(t0.Add(14*day)) {
		t.Errorf("notice: got %+v; want e1 for beta, accepted at t0, expired 14 days later", n)
	}
	if _, err := wire.ParseExpiryNotice(got.Wire, alpha.Pub()); err == nil {
		t.Error("the notice verifies under another key")
	}
	testkit.Equal(t, "pulled as kind", r.pull(alpha, relay.PullQuery{}).Items[0].Kind, "expired")

	late := r.accept(alpha, e1, r.pushed(alpha, e1, "duplicate"))
	testkit.Equal(t, "at and seq", fmt.Sprint(late.At, late.Targets[0].Seq), wire.FormatTime(t0)+"1")
	testkit.Equal(t, "queue", r.queued(beta), "2:"+live.ID)

	again := r.sweep()
	testkit.Equal(t, "second sweep", again, relay.SweepResult{At: again.At})
	testkit.Equal(t, "notices", len(r.queue(alpha)), 1)

	r.Clock.Set(t0.Add(22 * day)) // e2 and the receipt are 20 days old
	pruned := r.sweep()
	testkit.Equal(t, "sweep", pruned, relay.SweepResult{At: pruned.At, Pruned: 1})
	testkit.Equal(t, "rows of e1, live, e2", fmt.Sprint(r.dedup(alpha, e1), r.dedup(alpha, live), r.dedup(mallory, e2)), "false true true")

	r.ack(alpha, 2)
	e4 := relaytest.Mail(alpha, beta)
	r.pushed(alpha, e4, "accepted")
	for range 3 {
		testkit.Equal(t, "fill the queue of alpha", r.pushV1(beta, wireOf(relaytest.Mail(beta, alpha))).Stored, 1)
	}
	r.Clock.Advance(14 * day)
	full := r.sweep()
	testkit.Equal(t, "expired", full.Expired, relay.ExpiredCounts{Envelopes: 1})
	testkit.Equal(t, "notices and skipped", fmt.Sprint(full.Notices, full.Skipped), fmt.Sprint(0, relay.SkippedNotices{OverCap: 1}))
	testkit.Equal(t, "queue of alpha", r.usage(alpha).Items, 3)

	log := r.log("sweep")
	if len(log) != 3 {
		t.Fatalf("log: got %d sweep receipts; want 3", len(log))
	}
	for i, want := range []relay.SweepResult{first, pruned, full} {
		var s relay.SweepResult
		testkit.Succeeds(t, "decode", json.Unmarshal(log[i].Receipt, &s))
		testkit.Equal(t, fmt.Sprintf("receipt %d", i+1), s, want)
		testkit.Equal(t, "its time", wire.FormatTime(log[i].At), want.At)
	}
}

// An item expires at its exact millisecond. Its dedup row is pruned after the retention
// period plus seven days.
func TestExpiryBoundaries(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	it := relaytest.Mail(alpha, beta)
	r.pushed(alpha, it, "accepted")
	testkit.Equal(t, "expires at", r.queue(beta)[0].ExpiresAt, t0.Add(14*day))
	for _, tt := range []struct {
		name   string
		at     time.Duration
		items  int
		pruned int64
		known  bool
	}{
		{"1 ms early", 14*day - time.Millisecond, 1, 0, true},
		{"on time", 14 * day, 0, 0, true},
		{"at the horizon", 21 * day, 0, 0, true},
		{"past the horizon", 21*day + time.Millisecond, 0, 1, false},
	} {
		r.Clock.Set(t0.Add(tt.at))
		s := r.sweep()
		testkit.Equal(t, tt.name+": queued", len(r.queue(beta)), tt.items)
		testkit.Equal(t, tt.name+": pruned", s.Pruned, tt.pruned)
		testkit.Equal(t, tt.name+": known", r.dedup(alpha, it), tt.known)
	}
	testkit.Equal(t, "sweeps in the log", len(r.log("sweep")), 2)
}

// Only an envelope's expiry sends a notice. A notice has its own retention period.
func TestExpiryOfNoticesAndReceipts(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	r.pushed(alpha, relaytest.Mail(alpha, beta), "accepted")
	r.Clock.Advance(14 * day)
	testkit.Equal(t, "notices", r.sweep().Notices, 1)
	r.Clock.Advance(14*day - time.Millisecond)
	testkit.Equal(t, "notice held", r.sweep().Expired, relay.ExpiredCounts{})
	r.Clock.Advance(time.Millisecond)
	s := r.sweep()
	testkit.Equal(t, "notice dropped", s.Expired, relay.ExpiredCounts{Notices: 1})
	testkit.Equal(t, "notices of it", s.Notices, 0)
	testkit.Equal(t, "items", r.totals(), store.Totals{Enrolments: 2})
}

// fill puts one item that never expires into alpha's queue.
func fill(r *rig, alpha, beta *wiretest.Host) {
	r.t.Helper()
	testkit.Equal(r.t, "fill", r.pushV1(beta, wireOf(relaytest.Mail(beta, alpha))), relay.V1Result{Stored: 1})
}

// Items from before the store first enforced expiry never expire.
func TestExpiryFrom(t *testing.T) {
	t.Parallel()
	r := newRig(t, func(s *setup) { s.StoreNow = testkit.NewClock(t0.Add(time.Hour)).Now })
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	before, after := relaytest.Mail(alpha, beta), relaytest.Mail(alpha, beta)
	r.Clock.Set(t0.Add(time.Hour - time.Millisecond))
	r.pushed(alpha, before, "accepted")
	r.Clock.Set(t0.Add(time.Hour))
	r.pushed(alpha, after, "accepted")
	r.Clock.Advance(365 * day)
	testkit.Equal(t, "expired", r.sweep().Expired, relay.ExpiredCounts{Envelopes: 1})
	testkit.Equal(t, "queue", r.queued(beta), "1:"+before.ID)
	testkit.Equal(t, "known still", r.dedup(alpha, before), true)
}

// A sweep runs at most 20 transactions of 500 items, and leaves the rest for the next sweep.
//
//test:slow
func TestSweepBounds(t *testing.T) {
	t.Parallel()
	if testkit.RaceDetector {
		t.Skip("single goroutine, and too slow under the race detector")
	}
	hook := &hookStore{}
	r := newRig(t, func(s *setup) { s.Wrap = hook.wrap })
	beta, sender := r.Enrol("beta"), wiretest.NewHost("sender")
	const n = 20*500 + 7
	testkit.Succeeds(t, "fill", r.Store.Update(t.Context(), func(tx store.Tx) error {
		for i := range n {
			w := []byte(`{}`)
			if _, err := tx.Insert(store.Item{
				Target: beta.Pub(), Kind: store.KindReceipt, ID: fmt.Sprint("r", i), Sender: sender.Pub(),
				Hash: wire.Hash(w), Size: 2, AcceptedAt: t0, ExpiresAt: t0.Add(time.Hour), Wire: w,
			}); err != nil {
				return err
			}
		}
		return nil
	}))
	updates := 0
	hook.beforeUpdate = func() { updates++ }
	r.Clock.Advance(2 * time.Hour)
	testkit.Equal(t, "the dry run", testkit.Must(r.Relay.PlanSweep(t.Context(), false)), n)
	s := r.sweep()
	testkit.Equal(t, "expiry", fmt.Sprint(s.Expired.Receipts, s.More), "10007 false")
	testkit.Equal(t, "transactions, including the log entry", updates, 21+1)
	testkit.Equal(t, "left", r.usage(beta).Items, 0)
	updates = 0
	r.Clock.Advance(22 * day)
	s = r.sweep()
	testkit.Equal(t, "prune", fmt.Sprint(s.Pruned, s.More), "10007 false")
	testkit.Equal(t, "its transactions", updates, 1+21+1)
}

// A failed batch is rolled back, so the next sweep repeats it without sending a notice twice.
func TestSweepThatFails(t *testing.T) {
	t.Parallel()
	fail := &failingObserver{kind: relay.Expired, after: 1}
	r := newRig(t, func(s *setup) { s.Observers = []relay.Observer{fail} })
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	r.push(alpha, relaytest.Mail(alpha, beta), relaytest.Mail(alpha, beta))
	r.Clock.Advance(14 * day)
	if _, err := r.Relay.Sweep(context.Background()); !errors.Is(err, errObserver) {
		t.Fatalf("sweep: got %v; want the observer's error", err)
	}
	testkit.Equal(t, "queue of beta", len(r.queue(beta)), 2) // one transaction: all or nothing
	testkit.Equal(t, "queue of alpha", len(r.queue(alpha)), 0)
	fail.kind = ""
	s := r.sweep()
	testkit.Equal(t, "next sweep", fmt.Sprint(s.Expired.Envelopes, s.Notices), "2 2")
}

// A held item keeps its expiry time, and its sender gets the usual notice.
func TestHeldItemExpires(t *testing.T) {
	t.Parallel()
	r := newRig(t, withAccounts)
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta", "acme")
	held, queued, acked := relaytest.Mail(alpha, beta), relaytest.Mail(alpha, beta), relaytest.Mail(alpha, beta)
	r.pushed(alpha, held, "accepted")
	r.pushed(alpha, acked, "accepted")
	r.Clock.Advance(day)
	testkit.Succeeds(t, "hold", r.Store.Update(t.Context(), func(tx store.Tx) error {
		return tx.Hold(beta.Pub(), 1, r.Clock.Now(), "operator", "looks like spam")
	}))
	r.pushed(alpha, queued, "accepted")
	quarantine := func() (list []store.HeldItem) {
		r.View(func(v store.Reader) error {
			list = nil
			return v.Held(func(it store.HeldItem) bool { list = append(list, it); return true })
		})
		return list
	}
	testkit.Equal(t, "served", seqs(r.pull(beta, relay.PullQuery{}).Items), "2:"+acked.ID+" 3:"+queued.ID)
	testkit.Equal(t, "acked past it", r.ack(beta, 2), relay.AckResult{AckedThrough: 2, Deleted: 1, HeadSeq: 3})
	late := r.accept(alpha, held, r.pushed(alpha, held, "duplicate"))
	testkit.Equal(t, "a retry's seq", late.Targets[0].Seq, 1)
	size := int64(len(held.Targets[0].Wire) + len(queued.Targets[0].Wire))
	testkit.Equal(t, "usage", r.usage(beta), store.Usage{Items: 2, Bytes: size})

	r.Clock.Set(t0.Add(14*day - time.Millisecond))
	early := r.sweep()
	testkit.Equal(t, "1 ms early", early, relay.SweepResult{At: early.At})
	testkit.Equal(t, "held", len(quarantine()), 1)

	beta2 := r.rotated(beta) // the held item moves to the new key
	r.Clock.Set(t0.Add(14 * day))
	s := r.sweep()
	testkit.Equal(t, "sweep", s, relay.SweepResult{At: s.At, Expired: relay.ExpiredCounts{Envelopes: 1}, Notices: 1})
	testkit.Equal(t, "held after it", len(quarantine()), 0)
	testkit.Equal(t, "queue", r.queued(beta2), "2:"+queued.ID)
	testkit.Equal(t, "usage after the sweep", r.usage(beta2), store.Usage{Items: 1, Bytes: int64(len(queued.Targets[0].Wire))})
	page := r.pull(alpha, relay.PullQuery{})
	if len(page.Items) != 1 || page.Items[0].Kind != "expired" {
		t.Fatalf("queue of the sender: got %s; want the notice alone", seqs(page.Items))
	}
	n, err := wire.ParseExpiryNotice(page.Items[0].Wire, r.Key.Public())
	testkit.Succeeds(t, "parse and verify the notice", err)
	if n.ItemID != held.ID || n.Target != beta2.Pub() || !n.AcceptedAt.Equal(t0) || !n.ExpiredAt.Equal(t0.Add(14*day)) {
		t.Errorf("notice: got %+v; want the held item for beta, accepted at t0, expired 14 days later", n)
	}
	again := r.sweep()
	testkit.Equal(t, "second sweep", again, relay.SweepResult{At: again.At})
	r.Clock.Set(t0.Add(21*day + time.Millisecond))
	pruned := r.sweep()
	testkit.Equal(t, "pruned, with the acked one", pruned, relay.SweepResult{
		At: pruned.At, Expired: relay.ExpiredCounts{Envelopes: 1}, Notices: 1, Pruned: 2, // the queued item has expired too
	})
}
