package relay_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// Pulls and acks ignore a held item, which still counts against quotas. After its release,
// it is delivered once, at the end of the queue.
func TestHoldAndRelease(t *testing.T) {
	t.Parallel()
	r := newRig(t, withAccounts, limits(func(l *relay.Limits) { l.MaxQueueItems = 3 }))
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta", "acme")
	first, held, last := relaytest.Mail(alpha, beta), relaytest.Mail(alpha, beta), relaytest.Mail(alpha, beta)
	r.push(alpha, first, held, last)
	r.Clock.Advance(time.Hour)
	charged := r.usage(beta)
	r.wantSkipped("another id under the number of a queued item", r.Relay.Hold, ref(beta, 2, last), relay.ProblemGone)
	r.mustApply(r.Relay.Hold, ref(beta, 2, held))
	entry := r.lastLogEntry("hold")
	testkit.Equal(t, "log entry", fmt.Sprintf("%d %+v", entry.Items, entry.Groups), fmt.Sprintf("1 [{Target:%v Sender:%v Kind:envelope Notice: Bytes:%d Items:[{Seq:2 ID:%s NewSeq:0}]}]",
		beta.Pub(), alpha.Pub(), len(wireOf(held)), held.ID))
	r.View(func(v store.Reader) error {
		h, err := v.HeldItem(beta.Pub(), 2)
		testkit.Equal(t, "who, why and when", fmt.Sprint(h.Actor, h.Reason, h.HeldAt), fmt.Sprint(operator.Actor, operator.Reason, t0.Add(time.Hour)))
		return err
	})
	testkit.Equal(t, "held", r.totals().Held, 1)
	testkit.Equal(t, "usage while held", r.usage(beta), charged)
	testkit.Equal(t, "account usage while held", r.accountUsage("acme"), charged)
	r.pushed(alpha, relaytest.Mail(alpha, beta), "rejected:quota:queue depth exceeded for beta")
	testkit.Equal(t, "pulled", seqs(r.pull(beta, relay.PullQuery{}).Items), "1:"+first.ID+" 3:"+last.ID)
	testkit.Equal(t, "acked past it", r.ack(beta, 3).Deleted, 2)
	testkit.Equal(t, "held after the ack", r.heldItems(), "2:"+held.ID)
	testkit.Equal(t, "a retry's seq while held", r.accept(alpha, held, r.pushed(alpha, held, "duplicate")).Targets[0].Seq, 2)

	r.wantSkipped("hold again", r.Relay.Hold, ref(beta, 2, held), relay.ProblemHeld)
	r.wantSkipped("another id under its number", r.Relay.Release, ref(beta, 2, last), relay.ProblemGone)
	out := r.mustApply(r.Relay.Release, ref(beta, 2, held))
	testkit.Equal(t, "new seq", out[0].NewSeq, 4)
	testkit.Equal(t, "new seq in the log entry", r.lastLogEntry("release").Groups[0].Items[0].NewSeq, 4)
	testkit.Equal(t, "usage after the release", r.usage(beta).Items, 1)
	r.wantSkipped("release again", r.Relay.Release, ref(beta, 2, held), relay.ProblemGone)
	r.wantSkipped("release under the new number", r.Relay.Release, ref(beta, 4, held), relay.ProblemNotHeld)
	r.wantSkipped("discard of what is queued", r.Relay.Discard, ref(beta, 4, held), relay.ProblemNotHeld)

	page := r.pull(beta, relay.PullQuery{After: 3}) // continue after the last pull
	testkit.Equal(t, "pulled once", seqs(page.Items), "4:"+held.ID)
	testkit.Equal(t, "its bytes", string(page.Items[0].Wire), string(wireOf(held)))
	testkit.Equal(t, "a retry's seq after the release", r.accept(alpha, held, r.pushed(alpha, held, "duplicate")).Targets[0].Seq, 4)
	testkit.Equal(t, "acked", r.ack(beta, 4).Deleted, 1)
	testkit.Equal(t, "pulled again", seqs(r.pull(beta, relay.PullQuery{}).Items), "")
	r.pushed(alpha, held, "duplicate")
	testkit.Equal(t, "left", r.totals(), store.Totals{Enrolments: 2})
	r.wantSkipped("hold of what was acked", r.Relay.Hold, ref(beta, 4, held), relay.ProblemGone)
}

// An item can be held repeatedly, and each release gives it a new seq.
func TestHeldAgain(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	it := relaytest.Mail(alpha, beta)
	r.pushed(alpha, it, "accepted")
	for seq := int64(1); seq < 4; seq++ {
		r.mustApply(r.Relay.Hold, ref(beta, seq, it))
		testkit.Equal(t, "new seq", r.mustApply(r.Relay.Release, ref(beta, seq, it))[0].NewSeq, seq+1)
	}
	testkit.Equal(t, "queued", r.queued(beta), "4:"+it.ID)
}

// Discarding an item frees its quota and notifies its sender. A retry is a duplicate.
func TestDiscard(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	it, other := relaytest.Mail(alpha, beta), relaytest.Mail(alpha, beta)
	r.push(alpha, it, other)
	r.mustApply(r.Relay.Hold, ref(beta, 1, it))
	r.Clock.Advance(day)
	testkit.Equal(t, "notice", r.mustApply(r.Relay.Discard, ref(beta, 1, it))[0].Notice, relay.NoticeQueued)
	testkit.Equal(t, "notice in the log entry", r.lastLogEntry("discard").Groups[0].Notice, relay.NoticeQueued)
	n := r.onlyNotice(alpha)
	if n.ItemID != it.ID || n.Target != beta.Pub() || !n.AcceptedAt.Equal(t0) || !n.ExpiredAt.Equal(t0.Add(day)) {
		t.Errorf("notice: got %+v; want the item for beta, accepted at t0, expired now", n)
	}
	testkit.Equal(t, "expiry time of the notice", r.queue(alpha)[0].ExpiresAt, t0.Add(15*day))
	testkit.Equal(t, "held", r.heldItems(), "")
	testkit.Equal(t, "usage", r.usage(beta), store.Usage{Items: 1, Bytes: int64(len(wireOf(other)))})
	testkit.Equal(t, "a retry's seq", r.accept(alpha, it, r.pushed(alpha, it, "duplicate")).Targets[0].Seq, 1)
	testkit.Equal(t, "queue", r.queued(beta), "2:"+other.ID)
	r.wantSkipped("discard again", r.Relay.Discard, ref(beta, 1, it), relay.ProblemGone)
	r.wantSkipped("release of what was discarded", r.Relay.Release, ref(beta, 1, it), relay.ProblemGone)
	r.Clock.Advance(13 * day) // only the other item expires, with its own notice
	testkit.Equal(t, "swept", r.sweep().Notices, 1)
	testkit.Equal(t, "notices", len(r.queue(alpha)), 2)
}

// An item stays held if its sender's queue is too full for the notice. The other items of
// the call are still discarded.
func TestDiscardNotifiesTheSender(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name            string
		set             func(*relay.Limits)
		do              func(r *rig, alpha, beta *wiretest.Host)
		notice, problem string
	}{
		{"notified", nil, nil, relay.NoticeQueued, ""},
		{"revoked", nil, func(r *rig, alpha, _ *wiretest.Host) { r.revoke(alpha) }, relay.NoticeNotEnrolled, ""},
		{"rotated, then revoked", nil, func(r *rig, alpha, _ *wiretest.Host) { r.revoke(r.rotated(alpha)) }, relay.NoticeNotEnrolled, ""},
		{"item cap", func(l *relay.Limits) { l.MaxQueueItems = 2 }, fillTwo, "", relay.ProblemSenderFull},
		{"owner items", func(l *relay.Limits) { l.MaxOwnerItems = 2 }, fillTwo, "", relay.ProblemSenderFull},
		{"target revoked", nil, func(r *rig, _, beta *wiretest.Host) { r.revoke(beta) }, relay.NoticeQueued, ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			r := newRig(t, withAccounts, func(s *setup) {
				if tt.set != nil {
					tt.set(&s.Limits)
				}
			})
			alpha, beta := r.Enrol("alpha", "acme"), r.Enrol("beta")
			it, rcpt := relaytest.Mail(alpha, beta), relaytest.Receipt(alpha, beta, relaytest.Mail(beta, alpha).ID, 1)
			r.push(alpha, it, rcpt)
			r.mustApply(r.Relay.Hold, ref(beta, 1, it), ref(beta, 2, rcpt))
			if tt.do != nil {
				tt.do(r, alpha, beta)
			}
			before := r.queued(alpha)
			list := r.outcomes(r.Relay.Discard, ref(beta, 1, it), ref(beta, 2, rcpt))
			testkit.Equal(t, "the envelope", list[0], relay.Outcome{ItemRef: list[0].ItemRef, Done: tt.problem == "", Notice: tt.notice, Problem: tt.problem})
			testkit.Equal(t, "the receipt", list[1], relay.Outcome{ItemRef: list[1].ItemRef, Done: true, Notice: relay.NoticeNone})
			if tt.problem == "" {
				testkit.Equal(t, "held", r.heldItems(), "")
			} else {
				testkit.Equal(t, "held", r.heldItems(), "1:"+it.ID)
			}
			testkit.Equal(t, "notified", len(r.queued(alpha)) > len(before), tt.notice == relay.NoticeQueued)
		})
	}
}

func fillTwo(r *rig, alpha, beta *wiretest.Host) {
	r.t.Helper()
	r.pushed(beta, relaytest.Mail(beta, alpha), "accepted")
	r.pushed(beta, relaytest.Mail(beta, alpha), "accepted")
}

// The notice may use the quota that the discarded item frees, in the sender's own queue or
// in an account that both hosts share.
func TestDiscardCountsTheQuotaItFrees(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name string
		set  func(*relay.Limits)
		self bool
	}{
		{"mail to itself", func(l *relay.Limits) { l.MaxQueueItems = 1 }, true},
		{"one account", func(l *relay.Limits) { l.MaxOwnerItems = 1 }, false},
	} {
		r := newRig(t, withAccounts, limits(tt.set))
		alpha, beta := r.Enrol("alpha", "acme"), r.Enrol("beta", "acme")
		if tt.self {
			beta = alpha
		}
		it := relaytest.Mail(alpha, beta)
		r.pushed(alpha, it, "accepted")
		r.mustApply(r.Relay.Hold, ref(beta, 1, it))
		testkit.Equal(t, tt.name, r.mustApply(r.Relay.Discard, ref(beta, 1, it))[0].Notice, relay.NoticeQueued)
		r.onlyNotice(alpha)
		testkit.Equal(t, tt.name+": the account", r.accountUsage("acme").Items, 1)
	}
}

// A sender gets only one notice for an item, even if it pushes the item again after expiry.
func TestDiscardNotifiesOnce(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	it := relaytest.Mail(alpha, beta)
	r.pushed(alpha, it, "accepted")
	r.Clock.Advance(14 * day)
	testkit.Equal(t, "notices", r.sweep().Notices, 1)
	r.Clock.Advance(7*day + time.Millisecond)
	testkit.Equal(t, "forgotten", r.sweep().Pruned, 1)
	r.pushed(alpha, it, "accepted")
	r.mustApply(r.Relay.Hold, ref(beta, 2, it))
	testkit.Equal(t, "notice", r.mustApply(r.Relay.Discard, ref(beta, 2, it))[0].Notice, relay.NoticeBefore)
	testkit.Equal(t, "held", r.heldItems(), "")
}

// Held items move to their target's new key. Items for a revoked host are not released.
func TestHeldItemsFollowTheirHost(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta, lost := r.Enrol("alpha"), r.Enrol("beta"), r.Enrol("lost")
	one, two, never := relaytest.Mail(alpha, beta), relaytest.Mail(alpha, beta), relaytest.Mail(alpha, lost)
	r.push(alpha, one, two, never)
	r.mustApply(r.Relay.Hold, ref(beta, 1, one), ref(beta, 2, two), ref(lost, 1, never))
	beta2 := r.rotated(beta)
	r.wantSkipped("release from the old key", r.Relay.Release, ref(beta, 1, one), relay.ProblemGone)
	moved := r.heldBy(beta2)
	at := slices.IndexFunc(moved, func(it store.HeldItem) bool { return it.ID == one.ID })
	testkit.Equal(t, "held", len(moved), 2)
	out := r.mustApply(r.Relay.Release, ref(beta2, moved[at].Seq, one))
	testkit.Equal(t, "pulled by the new key", seqs(r.pull(beta2, relay.PullQuery{}).Items), fmt.Sprintf("%d:%s", out[0].NewSeq, one.ID))
	r.pushed(alpha, relaytest.Mail(alpha, beta), "rejected:target not enrolled")

	r.revoke(lost)
	r.wantSkipped("release to a revoked host", r.Relay.Release, ref(lost, 1, never), relay.ProblemNoHost)
	testkit.Equal(t, "discard of its mail", r.mustApply(r.Relay.Discard, ref(lost, 1, never))[0].Notice, relay.NoticeQueued)
	testkit.Equal(t, "notice", r.onlyNotice(alpha).Target, lost.Pub())
}

func (r *rig) heldBy(h *wiretest.Host) (list []store.HeldItem) {
	r.t.Helper()
	r.View(func(v store.Reader) error {
		return v.Held(func(it store.HeldItem) bool {
			if it.Target == h.Pub() {
				list = append(list, it)
			}
			return true
		})
	})
	return list
}

// A held item can be released after its expiry time, and the next sweep removes it.
func TestReleaseOfAnExpiredItem(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	it := relaytest.Mail(alpha, beta)
	r.pushed(alpha, it, "accepted")
	r.mustApply(r.Relay.Hold, ref(beta, 1, it))
	r.Clock.Advance(14 * day)
	r.mustApply(r.Relay.Release, ref(beta, 1, it))
	testkit.Equal(t, "served until the sweep", seqs(r.pull(beta, relay.PullQuery{}).Items), "2:"+it.ID)
	testkit.Equal(t, "swept", r.sweep().Notices, 1)
	testkit.Equal(t, "notice", r.onlyNotice(alpha).ExpiredAt, t0.Add(14*day))
	r.wantSkipped("hold of what expired", r.Relay.Hold, ref(beta, 2, it), relay.ProblemGone)
}

// An action on many items writes one log entry and reports each item's problem. An action
// that changes nothing writes no entry.
func TestAdminActionsOnManyItems(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta, gamma := r.Enrol("alpha"), r.Enrol("beta"), r.Enrol("gamma")
	one, two, three := relaytest.Mail(alpha, beta), relaytest.Mail(alpha, gamma), relaytest.Mail(alpha, beta)
	r.push(alpha, one, two, three)
	r.ack(beta, 1)
	list := r.outcomes(r.Relay.Hold, ref(beta, 1, one), ref(gamma, 1, two), ref(beta, 2, three), ref(gamma, 7, two))
	var got []string
	for _, o := range list {
		got = append(got, fmt.Sprint(o.Done, o.Problem))
	}
	testkit.Equal(t, "outcomes", strings.Join(got, " "), "falsegone true true falsegone")
	testkit.Equal(t, "lines in the log", len(r.log("hold")), 1)
	testkit.Equal(t, "items in it", r.lastLogEntry("hold").Items, 2)
	r.wantSkipped("nothing to do", r.Relay.Hold, ref(beta, 1, one), relay.ProblemGone)
}

// Of two concurrent actions on one item, one succeeds and the other reports it gone.
func TestConcurrentAdminActions(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	for n := range 10 {
		it := relaytest.Mail(alpha, beta)
		seq := r.pushed(alpha, it, "accepted").Targets[0].Seq
		r.mustApply(r.Relay.Hold, ref(beta, seq, it))
		results := make(chan relay.Outcome)
		for _, do := range []itemActionFunc{r.Relay.Release, r.Relay.Discard} {
			go func() {
				list, err := do(context.Background(), []relay.ItemRef{ref(beta, seq, it)}, operator)
				if err != nil {
					list = []relay.Outcome{{Problem: err.Error()}}
				}
				results <- list[0]
			}()
		}
		one, two := <-results, <-results
		if two.Done {
			one, two = two, one
		}
		if !one.Done || two.Done || two.Problem != relay.ProblemGone {
			t.Fatalf("round %d: got %+v and %+v; want one done, the other gone", n, one, two)
		}
		want := 0
		if one.Notice == "" {
			want = 1
		}
		testkit.Equal(t, "queued", len(r.queue(beta)), want)
		r.ack(beta, r.pull(beta, relay.PullQuery{}).HeadSeq)
	}
}

// Admin actions work without a running relay. Only those that sign notices need its key.
func TestAdminActionsOnADetachedRelay(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	one, two := relaytest.Mail(alpha, beta), relaytest.Mail(alpha, beta)
	r.push(alpha, one, two)
	o := relay.Options{Store: r.Store, Limits: relay.DefaultLimits(), Now: r.Clock.Now}
	keyless := relay.Detached(o)
	r.mustApply(keyless.Hold, ref(beta, 1, one), ref(beta, 2, two))
	r.mustApply(keyless.Release, ref(beta, 1, one))
	before := r.dump()
	if _, err := keyless.Discard(t.Context(), []relay.ItemRef{ref(beta, 2, two)}, operator); !errors.Is(err, relay.ErrDetached) {
		t.Errorf("discard without the key: got %v; want ErrDetached", err)
	}
	testkit.Equal(t, "the store", r.dump(), before)
	o.Key = r.Key
	testkit.Equal(t, "discard with the key", r.mustApply(relay.Detached(o).Discard, ref(beta, 2, two))[0].Notice, relay.NoticeQueued)
	testkit.Equal(t, "notice", r.onlyNotice(alpha).ItemID, two.ID)
}

// On a full disk, holds and releases fail as a whole, but discards still work.
func TestAdminActionsOnAFullDisk(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	one, two := relaytest.Mail(alpha, beta), relaytest.Mail(alpha, beta)
	r.push(alpha, one, two)
	r.mustApply(r.Relay.Hold, ref(beta, 1, one))
	r.full.Store(true)
	before := r.dump()
	for _, call := range []struct {
		do  itemActionFunc
		ref relay.ItemRef
	}{{r.Relay.Hold, ref(beta, 2, two)}, {r.Relay.Release, ref(beta, 1, one)}} {
		_, err := call.do(t.Context(), []relay.ItemRef{call.ref}, operator)
		refused(t, "admin action", err, relay.Unavailable, "STORE_FULL")
	}
	testkit.Equal(t, "the store", r.dump(), before)
	testkit.Equal(t, "discard on a full disk", r.mustApply(r.Relay.Discard, ref(beta, 1, one))[0].Notice, relay.NoticeQueued)
}

// One call moves at most 8 MiB, but always at least one item. The remaining items keep
// their order and are not logged. Discard moves no data and has no limit.
//
//test:slow
func TestAdminActionsLimitTheBytesMoved(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	const mib = 1 << 20
	insert := func(sizes ...int) (refs []relay.ItemRef) {
		testkit.Succeeds(t, "insert", r.Store.Update(t.Context(), func(tx store.Tx) error {
			refs = nil
			for _, size := range sizes {
				it := store.Item{Target: beta.Pub(), Kind: store.KindEnvelope, ID: relaytest.Mail(alpha, beta).ID, Sender: alpha.Pub(), SenderHost: "alpha", AcceptedAt: t0, Wire: make([]byte, size)}
				it.Hash = wire.Hash(it.Wire)
				seq, err := tx.Insert(it)
				if err != nil {
					return err
				}
				refs = append(refs, relay.ItemRef{Target: beta.Pub(), Seq: seq, ID: it.ID})
			}
			return nil
		}))
		return refs
	}
	do := func(what string, do itemActionFunc, refs []relay.ItemRef, want string) []relay.Outcome {
		t.Helper()
		for _, dry := range []bool{true, false} {
			d := operator
			d.Dry = dry
			before := fmt.Sprint(r.queued(beta), r.heldItems(), len(r.log("")))
			list, err := do(t.Context(), refs, d)
			testkit.Succeeds(t, what, err)
			got := ""
			for i, o := range list {
				switch {
				case o.ItemRef != refs[i]:
					got += "another"
				case o.Done:
					got += "+"
				case o.Problem == relay.ProblemLater:
					got += "later "
				default:
					got += o.Problem + " "
				}
			}
			testkit.Equal(t, fmt.Sprintf("%s, dry %v", what, dry), got, want)
			if dry {
				testkit.Equal(t, what+": after a dry run", fmt.Sprint(r.queued(beta), r.heldItems(), len(r.log(""))), before)
				continue
			}
			return list
		}
		return nil
	}
	refs := insert(3*mib, 5*mib, 1, 100, 9*mib, 1)
	gone := relay.ItemRef{Target: beta.Pub(), Seq: 99, ID: "gone"}
	do("the first ones", r.Relay.Hold, append(refs[:3:3], gone), "++later later ")
	testkit.Equal(t, "in the log", r.lastLogEntry("hold").Items, 2)
	testkit.Equal(t, "its bytes", r.lastLogEntry("hold").Groups[0].Bytes, 8*mib)
	do("what was left", r.Relay.Hold, append(refs[2:4:4], gone), "++gone ")
	do("one that is larger by itself", r.Relay.Hold, refs[4:], "+later ")
	do("and the last one", r.Relay.Hold, append(refs[:1:1], refs[5]), relay.ProblemHeld+" +")
	out := do("back", r.Relay.Release, refs, "++later later later later ")
	testkit.Equal(t, "in order", out[1].NewSeq, out[0].NewSeq+1)
	do("nothing is moved", r.Relay.Discard, refs[2:], "++++")
}

// A log entry groups similar items, so that it stays small for 500 of them.
func TestLogEntriesForManyItems(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	var refs []relay.ItemRef
	for range relay.MaxItems / 20 {
		var list []wire.PushItem
		for range 20 {
			list = append(list, relaytest.Mail(alpha, beta))
		}
		r.push(alpha, list...)
		for _, it := range list {
			refs = append(refs, ref(beta, int64(len(refs)+1), it))
		}
	}
	r.mustApply(r.Relay.Hold, refs...)
	for _, op := range []string{"hold", "release"} {
		if op == "release" {
			r.mustApply(r.Relay.Release, refs...)
		}
		entry, size := r.lastLogEntry(op), len(r.log(op)[0].Receipt)
		t.Logf("%s: %d bytes an item", op, size/len(refs))
		if entry.Items != len(refs) || len(entry.Groups) != 1 || len(entry.Groups[0].Items) != len(refs) || size > 100*len(refs) {
			t.Errorf("%s: got %d items in %d groups, %d bytes; want %d in one, under 100 bytes an item", op, entry.Items, len(entry.Groups), size, len(refs))
		}
		for i, it := range entry.Groups[0].Items {
			if it.Seq != refs[i].Seq || it.ID != refs[i].ID || (it.NewSeq != 0) != (op == "release") {
				t.Fatalf("%s, item %d: got %+v; want %+v", op, i, it, refs[i])
			}
		}
	}
}

// Items keep their queue order, even if they are listed in reverse. Outcomes are in the
// order of the request.
func TestAdminActionsKeepTheOrderOfMail(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta, gamma := r.Enrol("alpha"), r.Enrol("beta"), r.Enrol("gamma")
	var want []string
	var refs []relay.ItemRef
	for i := range 5 {
		it, other := relaytest.Mail(alpha, beta), relaytest.Mail(alpha, gamma)
		r.push(alpha, it, other)
		seq := int64(i + 1)
		r.mustApply(r.Relay.Hold, ref(gamma, seq, other))
		r.mustApply(r.Relay.Hold, ref(beta, seq, it))
		want = append(want, it.ID)
		refs = append(refs, ref(gamma, seq, other), ref(beta, seq, it))
	}
	slices.Reverse(refs)
	for i, o := range r.mustApply(r.Relay.Release, refs...) {
		if o.ItemRef != refs[i] || o.NewSeq != refs[i].Seq+5 {
			t.Errorf("outcome %d: got %+v; want %+v with its seq raised by 5", i, o, refs[i])
		}
	}
	var got []string
	for _, it := range r.pull(beta, relay.PullQuery{}).Items {
		got = append(got, it.ID)
	}
	testkit.Equal(t, "pulled", strings.Join(got, " "), strings.Join(want, " "))

	// Discards also follow the queue order.
	for i := range refs {
		refs[i].Seq += 5
	}
	r.mustApply(r.Relay.Hold, refs...)
	r.mustApply(r.Relay.Discard, refs...)
	got, want = nil, nil
	sorted := slices.SortedFunc(slices.Values(refs), relay.ItemRef.Compare)
	for _, g := range r.lastLogEntry("discard").Groups {
		for _, it := range g.Items {
			got = append(got, fmt.Sprint(g.Target, it.Seq))
		}
	}
	for _, ref := range sorted {
		want = append(want, fmt.Sprint(ref.Target, ref.Seq))
	}
	testkit.Equal(t, "in the log", strings.Join(got, " "), strings.Join(want, " "))
}
