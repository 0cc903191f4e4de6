package service_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/testdb"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// traceRig has three hosts that sign what they push, and one message to follow.
type traceRig struct {
	*rig
	alpha, beta, gamma *wiretest.Host
	draft              wire.Envelope
	sealed             map[[2]*wiretest.Host][]byte
}

func newTraceRig(t *testing.T) *traceRig { return newTraceRigOn(newRig(t)) }

func newTraceRigOn(base *rig) *traceRig {
	r := &traceRig{rig: base, sealed: map[[2]*wiretest.Host][]byte{}}
	r.alpha, r.beta, r.gamma = r.host("alpha"), r.host("beta"), r.host("gamma")
	r.draft = r.alpha.Draft(r.beta, "hello", "the body")
	return r
}

func (r *traceRig) host(name string) *wiretest.Host {
	h := wiretest.NewHost(name)
	r.AddHosts(store.Enrolment{Key: h.Pub(), Name: name})
	return h
}

func callerOf(h *wiretest.Host) relay.Caller {
	return relay.Caller{Enrolment: store.Enrolment{Key: h.Pub(), Name: h.Name}}
}

func (r *traceRig) pushItem(from *wiretest.Host, it wire.PushItem) {
	r.T.Helper()
	r.Clock.Advance(time.Second)
	it.IDOK, it.TargetsOK = true, true
	_, err := r.Relay.Push(r.T.Context(), callerOf(from), []wire.PushItem{it})
	testkit.NoError(r.T, err)
}

// message is the rig's message, with the same bytes each time.
func (r *traceRig) message(from *wiretest.Host, to ...*wiretest.Host) wire.PushItem {
	it := wire.PushItem{ID: r.draft.ID, Kind: wire.KindEnvelope}
	for _, h := range to {
		pair := [2]*wiretest.Host{from, h}
		if r.sealed[pair] == nil {
			_, r.sealed[pair] = from.Seal(r.draft, h)
		}
		it.Targets = append(it.Targets, wire.PushTarget{Key: h.Pub(), KeyOK: true, Wire: r.sealed[pair], WireOK: true})
	}
	return it
}

func (r *traceRig) send(from *wiretest.Host, to ...*wiretest.Host) {
	r.pushItem(from, r.message(from, to...))
}

func (r *traceRig) sendV1() {
	r.Clock.Advance(time.Second)
	_, err := r.Relay.PushV1(r.T.Context(), callerOf(r.alpha), [][]byte{r.message(r.alpha, r.beta).Targets[0].Wire})
	testkit.NoError(r.T, err)
}

func (r *traceRig) confirm(by, to *wiretest.Host, msg string) {
	id, w := by.Receipt(msg, "delivered", 1)
	r.pushItem(by, wire.PushItem{ID: id, Kind: wire.KindReceipt, Targets: []wire.PushTarget{{Key: to.Pub(), KeyOK: true, Wire: w, WireOK: true}}})
}

func (r *traceRig) ackAll(h *wiretest.Host) {
	testkit.NoError(r.T, r.Relay.AckV1(r.T.Context(), callerOf(h), 1e15))
}

// backlog queues other items for beta.
func (r *traceRig) backlog(n int) {
	r.Update(func(tx store.Tx) error {
		for range n {
			it := store.Item{Target: r.beta.Pub(), Kind: store.KindEnvelope, ID: wire.NewID(r.Now()), Sender: key("other"), AcceptedAt: r.Now(), Wire: []byte("x")}
			it.Hash = wire.Hash(it.Wire)
			if _, err := tx.Insert(it); err != nil {
				return err
			}
		}
		return nil
	})
}

func (r *traceRig) rotate(h *wiretest.Host) *wiretest.Host {
	next := wiretest.NewHost(h.Name)
	_, err := r.Relay.Rotate(r.T.Context(), wire.MakeRotation(h.Key, next.Key, h.Name, next.Enc.Public(), r.Now()))
	testkit.NoError(r.T, err)
	return next
}

func (r *traceRig) revoke(h *wiretest.Host) {
	_, err := r.Relay.RevokeHost(r.T.Context(), h.Pub(), relay.Action{Actor: "ann"})
	testkit.NoError(r.T, err)
}

func (r *traceRig) joinAccount(h *wiretest.Host) {
	r.AddHosts(store.Enrolment{Key: h.Pub(), Name: h.Name, Account: "acme", AuthorizedBy: "test"})
}

func (r *traceRig) acceptOnly(target, sender *wiretest.Host) {
	list, sig := wire.MakeSenderList(target.Key, []wire.PublicKey{sender.Pub()}, r.Now())
	testkit.NoError(r.T, r.Relay.PutSenders(r.T.Context(), callerOf(target), list, sig))
}

func (r *traceRig) limit(change func(*relay.Limits)) {
	l := relay.DefaultLimits()
	change(&l)
	r.Relay.SetLimits(l)
}

func (r *traceRig) sweepAfter(days int64) {
	r.Clock.Advance(time.Duration(days) * 24 * time.Hour)
	_, err := r.Relay.SweepConfirmed(r.T.Context())
	testkit.NoError(r.T, err)
}

func (r *traceRig) trace() admin.Trace {
	r.T.Helper()
	t, err := r.Trace(r.T.Context(), admin.TraceQuery{ID: " " + strings.ToLower(r.draft.ID)})
	testkit.NoError(r.T, err)
	return t
}

// first is an action on the first copy of the message.
func (r *traceRig) first() admin.ItemAction {
	it := r.trace().Targets[0]
	return admin.ItemAction{Action: admin.Action{Actor: "ann", Reason: "a loop"}, Items: []relay.ItemRef{{Target: it.Target.Key, Seq: it.Seq, ID: it.ID}}}
}

func (r *traceRig) done(res admin.ItemResult, err error) {
	r.T.Helper()
	if err != nil || !res.Outcomes[0].Done {
		r.T.Fatalf("got %+v, %v; want it done", res, err)
	}
}

func (r *traceRig) hold()    { r.done(r.Hold(r.T.Context(), r.first())) }
func (r *traceRig) release() { r.done(r.Release(r.T.Context(), r.first())) }
func (r *traceRig) discard() { r.done(r.Discard(r.T.Context(), r.first())) }

func (r *traceRig) damage() {
	testdb.FlipBit(r.T, r.SQLite, r.sealed[[2]*wiretest.Host{r.alpha, r.beta}][:200])
	testkit.NoError(r.T, r.Relay.QuarantineDamaged(r.T.Context()))
}

func TestTrace(t *testing.T) {
	t.Parallel()
	sent := func(r *traceRig) { r.send(r.alpha, r.beta) }
	for _, tt := range []struct {
		name           string
		story          func(r *traceRig)
		states, phrase string // phrase is in a detail or the diagnosis
	}{
		{"never pushed", func(*traceRig) {}, "", "no record of this ID in the last 21 days"},
		{"queued", func(r *traceRig) { r.backlog(2); sent(r); r.backlog(1) }, "alpha>beta queued", "position 3, target never seen"},
		{"queued far back", func(r *traceRig) {
			r.limit(func(l *relay.Limits) { l.MaxQueueItems = 1e6 })
			r.backlog(5010)
			r.send(r.alpha, r.beta, r.gamma)
		}, "alpha>beta queued, alpha>gamma queued", "position 5001 or later"},
		{"queued for a revoked host", func(r *traceRig) { sent(r); r.revoke(r.beta) }, "alpha>beta queued", "is revoked and cannot fetch it"},
		{"queued for a blocked host", func(r *traceRig) {
			sent(r)
			_, err := r.Relay.Block(r.T.Context(), r.beta.Pub(), time.Time{}, relay.Action{Actor: "ann"})
			testkit.NoError(r.T, err)
		}, "alpha>beta queued", "is blocked and cannot fetch it"},
		{"queued for a blocked account", func(r *traceRig) { sent(r); r.joinAccount(r.beta); r.change(r.BlockAccount, "acme") },
			"alpha>beta queued", "is blocked and cannot fetch it"},
		{"the target's account is purged", func(r *traceRig) { sent(r); r.joinAccount(r.beta); r.change(r.PurgeAccount, "acme") },
			"", "dropped the message undelivered and notified alpha"},
		{"refused in maintenance mode", func(r *traceRig) {
			_, _, err := r.Relay.SetMaintenance(r.T.Context(), true, relay.Action{Actor: "ann"})
			testkit.NoError(r.T, err)
		}, "", "maintenance mode has refused new mail since 2026-10-02T12:00:00"},
		{"its target is forgotten and returns", func(r *traceRig) {
			sent(r)
			r.ackAll(r.beta)
			_, err := r.Relay.ForgetHosts(r.T.Context(), []wire.PublicKey{r.beta.Pub()}, time.Time{}, relay.Action{Actor: "ann"})
			testkit.NoError(r.T, err)
			r.joinAccount(r.beta)
		}, "alpha>beta acked", "was fetched by beta"},
		{"acked", func(r *traceRig) { sent(r); r.ackAll(r.beta) }, "alpha>beta acked", "has sent no receipt"},
		{"confirmed", func(r *traceRig) {
			sent(r)
			r.ackAll(r.beta)
			r.confirm(r.beta, r.alpha, r.draft.ID)
			r.ackAll(r.alpha)
		},
			"alpha>beta acked, receipt beta>alpha acked", "arrived at beta, and alpha has fetched the receipt"},
		{"a third host's receipt proves nothing", func(r *traceRig) { sent(r); r.ackAll(r.beta); r.confirm(r.gamma, r.alpha, r.draft.ID) },
			"alpha>beta acked, receipt gamma>alpha queued", "has sent no receipt"},
		{"a receipt for a longer ID", func(r *traceRig) { r.confirm(r.beta, r.alpha, r.draft.ID+":x") }, "", "no record"},
		{"a receipt alone", func(r *traceRig) { r.confirm(r.beta, r.alpha, r.draft.ID) }, "receipt beta>alpha queued", "over the LAN"},
		{"a rejected receipt", func(r *traceRig) {
			sent(r)
			r.ackAll(r.beta)
			r.acceptOnly(r.alpha, r.gamma)
			r.confirm(r.beta, r.alpha, r.draft.ID)
		}, "alpha>beta acked, receipt beta>alpha rejected", "its receipt was rejected because the sender list of alpha"},
		{"held, and passed by an ack", func(r *traceRig) { sent(r); r.hold(); r.ackAll(r.beta) }, "alpha>beta held", "is held by ann"},
		{"released", func(r *traceRig) { sent(r); r.hold(); r.ackAll(r.beta); r.backlog(1); r.release() }, "alpha>beta queued", "position 2"},
		{"discarded", func(r *traceRig) { sent(r); r.hold(); r.discard(); r.ackAll(r.beta) }, "alpha>beta discarded", "notice to sender queued"},
		{"expired", func(r *traceRig) { sent(r); r.sweepAfter(15); r.ackAll(r.beta) }, "alpha>beta expired", "at 2026-10-17T12:00:01"},
		{"expired without a notice", func(r *traceRig) { sent(r); r.revoke(r.alpha); r.sweepAfter(15); r.ackAll(r.beta) }, "alpha>beta expired", "expired before beta"},
		{"past the horizon", func(r *traceRig) { sent(r); r.ackAll(r.beta); r.sweepAfter(22) }, "", "no record"},
		{"redelivered", func(r *traceRig) {
			sent(r)
			r.ackAll(r.beta)
			again := r.message(r.alpha, r.beta)
			again.Redeliver = true
			r.pushItem(r.alpha, again)
		}, "alpha>beta queued", "position 1"},
		{"damaged", func(r *traceRig) { sent(r); r.damage() }, "alpha>beta held", "damaged on disk"},
		{"damaged and discarded", func(r *traceRig) { sent(r); r.damage(); r.discard() }, "alpha>beta discarded", "discarded by an operator"},
		{"damaged and pushed again", func(r *traceRig) { sent(r); r.damage(); sent(r); r.discard(); r.ackAll(r.beta) },
			"alpha>beta discarded, alpha>beta acked", "The message was fetched by beta"},
		{"both hosts rotate while it is queued", func(r *traceRig) { sent(r); r.rotate(r.alpha); r.rotate(r.rotate(r.beta)) }, "alpha>beta queued", "position 1 for beta"},
		{"both hosts rotate after the ack", func(r *traceRig) {
			sent(r)
			r.ackAll(r.beta)
			r.confirm(r.rotate(r.beta), r.rotate(r.alpha), r.draft.ID)
		}, "alpha>beta acked, receipt beta>alpha queued", "arrived at beta"},
		{"it expires after rotations", func(r *traceRig) {
			sent(r)
			r.rotate(r.alpha)
			next := r.rotate(r.beta)
			r.sweepAfter(15)
			r.ackAll(next)
		},
			"alpha>beta expired", "notice to sender queued"},
		{"a new epoch", func(r *traceRig) {
			sent(r)
			r.ackAll(r.beta)
			_, err := r.RotateEpoch(r.T.Context(), admin.Action{Actor: "ann", Reason: "test"})
			testkit.NoError(r.T, err)
		}, "alpha>beta acked", "was fetched"},
		{"two targets", func(r *traceRig) { r.send(r.alpha, r.beta, r.gamma); r.ackAll(r.beta) },
			"alpha>beta acked, alpha>gamma queued", "1 of 2 targets fetched it; the message is queued at position 1 for gamma"},
		{"two senders", func(r *traceRig) { sent(r); r.ackAll(r.beta); r.send(r.gamma, r.beta) },
			"alpha>beta acked, gamma>beta queued", "2 senders used this ID; from gamma"},
		{"over a quota", func(r *traceRig) {
			r.limit(func(l *relay.Limits) { l.MaxQueueItems = 1 })
			r.backlog(1)
			sent(r)
			sent(r)
		},
			"alpha>beta rejected", "quota:queue depth exceeded for beta (2 attempts"},
		{"another target is over its quota", func(r *traceRig) {
			r.limit(func(l *relay.Limits) { l.MaxQueueItems = 1 })
			r.backlog(1)
			r.send(r.alpha, r.gamma, r.beta)
		}, "alpha>beta rejected, alpha>gamma rejected", "because of beta: quota"},
		{"rejected, then accepted under a new key", func(r *traceRig) {
			r.limit(func(l *relay.Limits) { l.MaxQueueItems = 1 })
			r.backlog(1)
			sent(r)
			r.ackAll(r.beta)
			r.send(r.rotate(r.alpha), r.rotate(r.beta))
		}, "alpha>beta queued", "also rejected: quota"},
		{"over the rate", func(r *traceRig) {
			r.limit(func(l *relay.Limits) { l.PushesPerMinute = 1 })
			r.refusedPushOf(r.alpha)
			sent(r)
		},
			"alpha>beta rejected", "exceeded the rate limit"},
		{"not in the sender list", func(r *traceRig) { r.acceptOnly(r.beta, r.gamma); sent(r) }, "alpha>beta rejected", "pair the two hosts"},
		{"to a former key", func(r *traceRig) { r.rotate(r.beta); sent(r) }, "alpha>beta rejected", "used a former key of beta"},
		{"to a revoked host", func(r *traceRig) { r.revoke(r.beta); sent(r) }, "alpha>beta rejected", "because beta is revoked"},
		{"v1", func(r *traceRig) { r.sendV1(); r.sweepAfter(30) }, "alpha>beta queued", "position 1"},
		{"v1 to an unknown name", func(r *traceRig) { r.revoke(r.beta); r.sendV1() }, "alpha>beta rejected", "check the enrolment of beta"},
		{"v1 over the rate, then accepted", func(r *traceRig) {
			r.limit(func(l *relay.Limits) { l.PushesPerMinute = 1 })
			r.refusedPushOf(r.alpha)
			r.sendV1()
			r.Clock.Advance(2 * time.Minute)
			r.sendV1()
		}, "alpha>beta queued", "also rejected: rate"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			r := newTraceRig(t)
			tt.story(r)
			got := r.trace()
			var states []string
			text := got.Diagnosis
			for _, it := range append(got.Targets, got.Receipts...) {
				state := fmt.Sprintf("%s>%s %s", it.From(), it.To(), it.State)
				if it.Recipient != "" {
					state = "receipt " + state
				}
				states, text = append(states, state), text+"\n"+it.Detail
			}
			if strings.Join(states, ", ") != tt.states || !strings.Contains(text, tt.phrase) {
				t.Errorf("got %q with %q; want %q with %q", states, text, tt.states, tt.phrase)
			}
			if strings.Contains(got.Diagnosis, ". ") || !strings.HasSuffix(got.Diagnosis, ".") {
				t.Errorf("got %q; want one sentence", got.Diagnosis)
			}
		})
	}
}

func (r *traceRig) refusedPushOf(h *wiretest.Host) { r.pushItem(h, wire.PushItem{ID: "other"}) }

func TestTraceOfAnItemDroppedWithoutAReason(t *testing.T) {
	t.Parallel()
	r := newTraceRig(t)
	r.send(r.alpha, r.beta)
	ref := r.first().Items[0]
	r.Update(func(tx store.Tx) error { return tx.Drop(store.Item{Target: ref.Target, Seq: ref.Seq}) })
	r.ackAll(r.beta)
	if got := r.trace(); got.Targets[0].State != store.CopyUnknown || !strings.Contains(got.Diagnosis, "expired or was discarded") {
		t.Errorf("got %+v; want an unknown state", got)
	}
}

func TestTraceRefusesBadIDs(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	for _, id := range []string{"", " ", "\xff", strings.Repeat("x", wire.MaxItemID+1)} {
		if _, err := r.Trace(t.Context(), admin.TraceQuery{ID: id}); !errors.Is(err, errkind.ErrBadRequest) {
			t.Errorf("%.20q: got %v; want a bad request", id, err)
		}
	}
}

func TestRejectionsAreListed(t *testing.T) {
	t.Parallel()
	r := newTraceRig(t)
	r.acceptOnly(r.beta, r.gamma)
	r.send(r.alpha, r.gamma, r.beta)
	r.send(r.alpha, r.beta)
	r.refusedPushOf(r.gamma)
	r.send(r.gamma, wiretest.NewHost("nobody"))
	alpha, beta := r.rotate(r.alpha), r.rotate(r.beta)
	for _, tt := range []struct {
		filter admin.RejectionFilter
		want   string
	}{
		{admin.RejectionFilter{}, "gamma target-unknown 1, gamma malformed 1, alpha sender-not-accepted 2"},
		{admin.RejectionFilter{Sender: alpha.Pub(), Target: beta.Pub()}, "alpha sender-not-accepted 2"},
		{admin.RejectionFilter{Target: r.gamma.Pub()}, ""},
		{admin.RejectionFilter{Kind: "malformed"}, "gamma malformed 1"},
	} {
		var got []string
		for f := tt.filter; f.Limit == 0 || f.After != ""; {
			f.Limit = 1
			page, err := r.Rejections(t.Context(), f)
			testkit.NoError(r.T, err)
			for _, x := range page.Items {
				got = append(got, fmt.Sprint(x.From(), " ", x.Kind, " ", x.Count))
			}
			f.After = page.Next
		}
		if strings.Join(got, ", ") != tt.want {
			filter, _ := json.Marshal(tt.filter)
			t.Errorf("%s: got %q; want %q", filter, got, tt.want)
		}
	}
	if o, err := r.Overview(t.Context()); err != nil || o.Rejected != (admin.RejectionSummary{Count: 4, LastAt: r.Now()}) {
		t.Errorf("overview: got %+v, %v; want 4 rejections, the last now", o.Rejected, err)
	}
}
