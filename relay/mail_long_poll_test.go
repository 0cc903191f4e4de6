package relay_test

//test:file core

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// Long polls are tested in synctest bubbles, where time advances only when every goroutine
// is blocked. A poll that returns at once was woken, and one that returns after 25 s timed
// out.

const wait = 25 * time.Second

// poll is a pull that runs in another goroutine.
type poll struct {
	r     *rig
	began time.Time
	done  chan struct{}
	page  relay.Page
	err   error
	took  time.Duration
}

// poll starts a long poll, and returns once it is waiting or has ended.
func (r *rig) poll(ctx context.Context, h *wiretest.Host, q relay.PullQuery) *poll {
	r.t.Helper()
	p := &poll{r: r, began: time.Now(), done: make(chan struct{})}
	caller := r.caller(h)
	q.Wait = wait
	go func() {
		p.page, p.err = relaytest.Pull(ctx, r.Relay, caller, q)
		p.took = time.Since(p.began)
		close(p.done)
	}()
	synctest.Wait()
	return p
}

func (p *poll) wantWaiting(what string) {
	p.r.t.Helper()
	select {
	case <-p.done:
		p.r.t.Errorf("%s: got %s, %v; want the poll to wait", what, page(p.page), p.err)
	default:
	}
}

// wantResult waits for the poll to end and checks how long it took.
func (p *poll) wantResult(what string, after time.Duration) (relay.Page, error) {
	p.r.t.Helper()
	<-p.done
	if p.took != after {
		p.r.t.Errorf("%s: returned after %s; want %s", what, p.took, after)
	}
	return p.page, p.err
}

func bubble(t *testing.T, name string, fn func(t *testing.T)) {
	t.Run(name, func(t *testing.T) { synctest.Test(t, fn) })
}

func TestLongPollIsWokenByMail(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name string
		do   func(r *rig, alpha, beta *wiretest.Host)
		want string // kind of the item
	}{
		{"push", func(r *rig, alpha, beta *wiretest.Host) { r.pushed(alpha, relaytest.Mail(alpha, beta), "accepted") }, "envelope"},
		{"v1 push", func(r *rig, alpha, beta *wiretest.Host) { r.pushV1(alpha, wireOf(relaytest.Mail(alpha, beta))) }, "envelope"},
		{"receipt", func(r *rig, alpha, beta *wiretest.Host) {
			r.pushed(alpha, relaytest.Receipt(alpha, beta, relaytest.Mail(beta, alpha).ID, 1), "accepted")
		}, "receipt"},
		{"one target of several", func(r *rig, alpha, beta *wiretest.Host) {
			r.pushed(alpha, relaytest.Mail(alpha, r.Enrol("gamma"), beta), "accepted")
		}, "envelope"},
		{"a rotation that moves mail in", func(r *rig, alpha, beta *wiretest.Host) {
			old := r.Enrol("beta")
			r.pushed(alpha, relaytest.Mail(alpha, old), "accepted")
			moved, err := r.rotate(old, beta)
			testkit.Succeeds(r.t, "rotate", err)
			testkit.Equal(r.t, "moved", moved, 1)
		}, "envelope"},
		{"a release", func(r *rig, alpha, beta *wiretest.Host) {
			it := relaytest.Mail(alpha, beta)
			r.pushAndHold(alpha, beta, it)
			r.mustApply(r.Relay.Release, ref(beta, 1, it))
		}, "envelope"},
		{"the notice of a discarded item", func(r *rig, alpha, beta *wiretest.Host) {
			it := relaytest.Mail(beta, alpha)
			r.pushAndHold(beta, alpha, it)
			r.mustApply(r.Relay.Discard, ref(alpha, 1, it))
		}, "expired"},
		{"an expiry notice", func(r *rig, alpha, beta *wiretest.Host) {
			r.pushed(beta, relaytest.Mail(beta, alpha), "accepted")
			r.Clock.Advance(14 * day)
			testkit.Equal(r.t, "notices", r.sweep().Notices, 1)
		}, "expired"},
	} {
		bubble(t, tt.name, func(t *testing.T) {
			r := newRig(t)
			alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
			p := r.poll(t.Context(), beta, relay.PullQuery{Epoch: r.Epoch()})
			p.wantWaiting("before")
			tt.do(r, alpha, beta)
			got, err := p.wantResult("poll", 0)
			testkit.Succeeds(t, "poll", err)
			if len(got.Items) != 1 || got.Items[0].Kind != tt.want || got.LastSeq != got.Items[0].Seq || got.HeadSeq != got.LastSeq {
				t.Errorf("poll: got %s; want one %s", page(got), tt.want)
			}
		})
	}
}

func TestLongPollIsEnded(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name string
		do   func(r *rig, beta *wiretest.Host)
		kind relay.Kind
		code string
	}{
		{"by revocation", func(r *rig, beta *wiretest.Host) { r.revoke(beta) }, relay.Unauthorized, ""},
		{"by a block", func(r *rig, beta *wiretest.Host) {
			testkit.Equal(r.t, "block", r.block(beta.Pub(), time.Time{}, operator), true)
		},
			relay.Unauthorized, "DENIED"},
		{"by a rotation to another key", func(r *rig, beta *wiretest.Host) { r.rotated(beta) }, relay.Unauthorized, ""},
		{"by a new epoch", func(r *rig, _ *wiretest.Host) {
			_, err := r.Relay.RotateEpoch(r.t.Context(), "test", "restored")
			testkit.Succeeds(r.t, "rotate the epoch", err)
		}, relay.Conflict, "EPOCH"},
	} {
		bubble(t, tt.name, func(t *testing.T) {
			r := newRig(t)
			beta := r.Enrol("beta")
			p := r.poll(t.Context(), beta, relay.PullQuery{Epoch: r.Epoch()})
			p.wantWaiting("before")
			tt.do(r, beta)
			_, err := p.wantResult("poll", 0)
			refused(t, "poll", err, tt.kind, tt.code)
		})
	}
	bubble(t, "by a stop", func(t *testing.T) {
		r := newRig(t)
		alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
		p, q := r.poll(t.Context(), beta, relay.PullQuery{}), r.poll(t.Context(), alpha, relay.PullQuery{})
		r.Relay.StopPolls()
		for _, p := range []*poll{p, q} {
			got, err := p.wantResult("poll", 0)
			testkit.Succeeds(t, "poll", err)
			testkit.Equal(t, "page", page(got), " last 0 more false head 0")
		}
		_, err := r.poll(t.Context(), beta, relay.PullQuery{}).wantResult("poll after the stop", 0)
		testkit.Succeeds(t, "poll after the stop", err)
		r.pushed(alpha, relaytest.Mail(alpha, beta), "accepted")
	})
	bubble(t, "by a new epoch, though none was named", func(t *testing.T) {
		r := newRig(t)
		p := r.poll(t.Context(), r.Enrol("beta"), relay.PullQuery{})
		epoch, err := r.Relay.RotateEpoch(t.Context(), "test", "no epoch was given")
		testkit.Succeeds(t, "rotate the epoch", err)
		got, err := p.wantResult("poll", 0)
		testkit.Succeeds(t, "poll", err)
		testkit.Equal(t, "page", page(got), " last 0 more false head 0")
		testkit.Equal(t, "epoch", got.Epoch, epoch)
	})
	bubble(t, "by its client", func(t *testing.T) {
		r := newRig(t)
		ctx, cancel := context.WithCancel(t.Context())
		p := r.poll(ctx, r.Enrol("beta"), relay.PullQuery{})
		cancel()
		if _, err := p.wantResult("poll", 0); !errors.Is(err, context.Canceled) {
			t.Errorf("poll: got %v; want the context's error", err)
		}
		s, err := r.Relay.Status(t.Context())
		testkit.Succeeds(t, "status", err)
		testkit.Equal(t, "polls that wait", s.LongPolls, 0)
	})
}

// pushAndHold stores and holds an item in one transaction, so that no poll sees it.
func (r *rig) pushAndHold(from, to *wiretest.Host, it wire.PushItem) {
	r.t.Helper()
	testkit.Succeeds(r.t, "push and hold at once", r.Store.Update(r.t.Context(), func(tx store.Tx) error {
		w := it.Targets[0].Wire
		seq, err := tx.Insert(store.Item{Target: to.Pub(), Kind: store.KindEnvelope, ID: it.ID, Sender: from.Pub(), SenderHost: from.Name,
			Hash: wire.Hash(w), Size: int64(len(w)), AcceptedAt: t0, ExpiresAt: t0.Add(14 * day), Wire: w})
		if err != nil {
			return err
		}
		return tx.Hold(to.Pub(), seq, t0, operator.Actor, operator.Reason)
	}))
}

func TestDryRunsWakeNoPoll(t *testing.T) {
	t.Parallel()
	bubble(t, "all of them", func(t *testing.T) {
		r := newRig(t)
		alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
		it := relaytest.Mail(alpha, beta)
		r.pushAndHold(alpha, beta, it)
		dry := operator
		dry.Dry = true
		mine, hers := r.poll(t.Context(), alpha, relay.PullQuery{}), r.poll(t.Context(), beta, relay.PullQuery{})
		ctx, refs := t.Context(), []relay.ItemRef{ref(beta, 1, it)}
		_, released := r.Relay.Release(ctx, refs, dry)
		_, discarded := r.Relay.Discard(ctx, refs, dry)
		_, blocked := r.Relay.Block(ctx, beta.Pub(), time.Time{}, dry)
		_, revoked := r.Relay.RevokeHost(ctx, beta.Pub(), dry)
		testkit.Succeeds(t, "dry runs", errors.Join(released, discarded, blocked, revoked))
		for _, p := range []*poll{mine, hers} {
			got, err := p.wantResult("poll", wait)
			testkit.Succeeds(t, "poll", err)
			testkit.Equal(t, "items", len(got.Items), 0)
		}
		testkit.Equal(t, "held", r.heldItems(), "1:"+it.ID)
	})
}

func TestLongPollTimesOut(t *testing.T) {
	t.Parallel()
	bubble(t, "nothing came", func(t *testing.T) {
		r := newRig(t)
		alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
		it := relaytest.Mail(alpha, beta)
		r.pushed(alpha, it, "accepted")
		p := r.poll(t.Context(), beta, relay.PullQuery{After: 1})
		time.Sleep(10 * time.Second) // simulated time; nothing below concerns this poll
		r.pushed(alpha, relaytest.Mail(alpha, r.Enrol("gamma")), "accepted")
		r.pushed(alpha, it, "duplicate")
		r.pushed(beta, relaytest.Mail(beta, alpha), "accepted")
		r.ack(beta, 1)
		synctest.Wait()
		p.wantWaiting("mail for others")
		got, err := p.wantResult("poll", wait)
		testkit.Succeeds(t, "poll", err)
		testkit.Equal(t, "page", page(got), " last 1 more false head 1")
		testkit.Equal(t, "epoch", got.Epoch, r.Epoch())
	})
	bubble(t, "at once", func(t *testing.T) {
		r := newRig(t)
		alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
		it := relaytest.Mail(alpha, beta)
		r.pushed(alpha, it, "accepted")
		start := time.Now()
		testkit.Equal(t, "mail is there", page(r.pull(beta, relay.PullQuery{Wait: wait})), "1:"+it.ID+" last 1 more false head 1")
		testkit.Equal(t, "no wait asked", page(r.pull(beta, relay.PullQuery{After: 1})), " last 1 more false head 1")
		_, err := relaytest.Pull(t.Context(), r.Relay, r.caller(beta), relay.PullQuery{After: 1, Epoch: "another", Wait: wait})
		refused(t, "stale epoch", err, relay.Conflict, "EPOCH")
		testkit.Equal(t, "time it took", time.Since(start), 0)
	})
}

func TestLongPollLimits(t *testing.T) {
	t.Parallel()
	polls := func(t *testing.T, r *rig, want int) {
		t.Helper()
		s, err := r.Relay.Status(t.Context())
		testkit.Succeeds(t, "status", err)
		testkit.Equal(t, "polls that wait", s.LongPolls, want)
	}
	bubble(t, "a key", func(t *testing.T) {
		r := newRig(t)
		alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
		var waiting []*poll
		for range 4 {
			waiting = append(waiting, r.poll(t.Context(), beta, relay.PullQuery{}))
		}
		got, err := r.poll(t.Context(), beta, relay.PullQuery{}).wantResult("fifth", 0)
		testkit.Succeeds(t, "fifth", err)
		testkit.Equal(t, "fifth", page(got), " last 0 more false head 0")
		other := r.poll(t.Context(), alpha, relay.PullQuery{})
		other.wantWaiting("another key")
		polls(t, r, 5)
		r.pushed(alpha, relaytest.Mail(alpha, beta), "accepted")
		for _, p := range waiting { // all are woken, not only one
			got, err := p.wantResult("poll", 0)
			if err != nil || len(got.Items) != 1 {
				t.Errorf("poll: got %s, %v; want the item", page(got), err)
			}
		}
		polls(t, r, 1)
		again := r.poll(t.Context(), beta, relay.PullQuery{After: 1})
		again.wantWaiting("below the limit again")
		_, _ = again.wantResult("poll", wait)
		_, _ = other.wantResult("poll", wait)
		polls(t, r, 0)
	})
	bubble(t, "in all", func(t *testing.T) {
		r := newRig(t, limits(func(l *relay.Limits) { l.Polls = 2 }))
		alpha, beta, gamma := r.Enrol("alpha"), r.Enrol("beta"), r.Enrol("gamma")
		a, b := r.poll(t.Context(), alpha, relay.PullQuery{}), r.poll(t.Context(), beta, relay.PullQuery{})
		_, err := r.poll(t.Context(), gamma, relay.PullQuery{}).wantResult("third", 0)
		testkit.Succeeds(t, "third", err)
		a.wantWaiting("first")
		b.wantWaiting("second")
		polls(t, r, 2)
		_, _ = a.wantResult("first", wait)
		_, _ = b.wantResult("second", wait)
		polls(t, r, 0)
	})
}

// During concurrent pushes, polls and acks, each commit must wake its targets' polls. A
// lost wake-up would make a poll time out, which the simulated clock reveals.
func TestLongPollLosesNoWakeUp(t *testing.T) {
	t.Parallel()
	const senders, targets, each = 4, 3, 20
	bubble(t, "many at once", func(t *testing.T) {
		r := newRig(t, limits(func(l *relay.Limits) { l.PushesPerMinute = 1_000_000 }))
		start := time.Now()
		var hosts []*wiretest.Host
		for i := range targets {
			hosts = append(hosts, r.Enrol(fmt.Sprint("target", i)))
		}
		var all sync.WaitGroup
		for i := range senders {
			h := r.Enrol(fmt.Sprint("sender", i))
			caller := r.caller(h)
			all.Go(func() {
				for range each {
					it := relaytest.Mail(h, hosts...)
					res, err := r.Relay.Push(t.Context(), caller, []wire.PushItem{it})
					if err != nil || res[0].Status != "accepted" {
						t.Errorf("push: got %v, %v; want accepted", res, err)
						return
					}
				}
			})
		}
		for _, h := range hosts {
			caller := r.caller(h)
			all.Go(func() {
				seen, after := map[string]bool{}, int64(0)
				for len(seen) < senders*each {
					p, err := relaytest.Pull(t.Context(), r.Relay, caller, relay.PullQuery{After: after, Limit: 3, Wait: wait})
					if err != nil || len(p.Items) == 0 || time.Since(start) > wait/2 { // a group commit may wait briefly
						t.Errorf("poll after %d: got %s, %v, after %s; want mail well before the end of the wait", after, page(p), err, time.Since(start))
						return
					}
					for _, it := range p.Items {
						if seen[it.ID] || it.Seq <= after {
							t.Errorf("poll after %d: got %d:%s again", after, it.Seq, it.ID)
						}
						seen[it.ID], after = true, it.Seq
					}
					if after%2 == 0 {
						if _, err := r.Relay.Ack(t.Context(), caller, p.Epoch, float64(after)); err != nil {
							t.Errorf("ack: %v", err)
						}
					}
				}
			})
		}
		all.Wait()
	})
}
