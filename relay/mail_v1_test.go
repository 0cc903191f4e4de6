package relay_test

import (
	"bytes"
	"context"
	"encoding/base64"
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// wireOf returns the envelope for an item's first target, which is what v1 pushes.
func wireOf(it wire.PushItem) []byte { return it.Targets[0].Wire }

// encKey publishes a host's v1 encryption key.
func (r *rig) encKey(h *wiretest.Host) {
	r.t.Helper()
	sig := h.Key.Sign(wire.EncKeyV1Payload(h.Name, h.Enc.Public()))
	testkit.Succeeds(r.t, "publish the v1 key of "+h.Name, r.Relay.PutEncKey(context.Background(), r.caller(h), h.Enc.Public().String(), sig))
}

func TestSealedEnvelopeIsStored(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	r.encKey(beta)
	published, err := r.Relay.EncKey(t.Context(), r.caller(alpha), "", "beta")
	testkit.Succeeds(t, "look up beta's key", err)
	enc, err := wire.ParseEncPublicKey(published.V1.EncPub)
	testkit.Succeeds(t, "parse it", err)

	const plain = "The build is green."
	draft := alpha.Draft(beta, "hello", plain)
	w, err := wire.Seal(draft, enc, alpha.Key, "alpha")
	testkit.Succeeds(t, "seal", err)
	testkit.Equal(t, "result", r.pushV1(alpha, w), relay.V1Result{Stored: 1})
	testkit.Equal(t, "queue", r.queued(beta), "1:"+draft.ID)
	stored, err := wire.ParseEnvelope(r.queue(beta)[0].Wire)
	testkit.Succeeds(t, "parse what is stored", err)
	if _, err := base64.StdEncoding.DecodeString(stored.Body); err != nil || stored.Body == plain || bytes.Contains(r.queue(beta)[0].Wire, []byte(plain)) {
		t.Errorf("stored body: got %q; want base64 that is not the plain text", stored.Body)
	}
	opened, err := wire.Open(r.queue(beta)[0].Wire, beta.Enc)
	if err != nil || string(opened) != plain {
		t.Errorf("opened by beta: got %q, %v; want %q", opened, err, plain)
	}
}

func TestRetargetedCopy(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta, gamma := r.Enrol("alpha"), r.Enrol("beta"), r.Enrol("gamma")
	good := wireOf(relaytest.Mail(alpha, beta))
	altered := bytes.Replace(good, []byte("reviewer@beta"), []byte("reviewer@gamma"), 1)
	testkit.Equal(t, "result", r.pushV1(alpha, good, altered), relay.V1Result{Stored: 2})
	for h, want := range map[*wiretest.Host]error{beta: nil, gamma: wire.ErrBadSignature} {
		items := r.queue(h)
		if len(items) != 1 {
			t.Fatalf("queue of %s: got %d items; want 1", h.Name, len(items))
		}
		testkit.Equal(t, "signature at "+h.Name, wire.VerifyEnvelope(items[0].Wire, alpha.Pub()), want)
	}
}

func TestSameEnvelopeTwice(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	it := relaytest.Mail(alpha, beta)
	for range 2 {
		testkit.Equal(t, "result", r.pushV1(alpha, wireOf(it)), relay.V1Result{Stored: 1})
	}
	p, err := r.pullV1(r.caller(beta), 0)
	testkit.Succeeds(t, "pull", err)
	testkit.Equal(t, "pulled", seqs(p.Items), "1:"+it.ID)
}

func TestDepthAndSize(t *testing.T) {
	t.Parallel()
	t.Run("queue depth", func(t *testing.T) {
		r := newRig(t, limits(func(l *relay.Limits) { l.MaxQueueItems = 2 }))
		alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
		testkit.Equal(t, "batch of two", r.pushV1(alpha, wireOf(relaytest.Mail(alpha, beta)), wireOf(relaytest.Mail(alpha, beta))), relay.V1Result{Stored: 2})
		third := r.pushV1(alpha, wireOf(relaytest.Mail(alpha, beta)))
		testkit.Equal(t, "third stored", third.Stored, 0)
		testkit.Contains(t, "error", third.Error, "queue depth")
	})
	t.Run("item size", func(t *testing.T) {
		r := newRig(t, limits(func(l *relay.Limits) { l.MaxItemBytes = 1024 }))
		alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
		_, w := alpha.Envelope(beta, "hello", string(bytes.Repeat([]byte("x"), 2048)))
		res := r.pushV1(alpha, w)
		testkit.Equal(t, "stored", res.Stored, 0)
		testkit.Contains(t, "error", res.Error, "size")
		testkit.Equal(t, "queue", r.queued(beta), "")
	})
}

func TestPushPullAck(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta, gamma := r.Enrol("alpha"), r.Enrol("beta"), r.Enrol("gamma")
	r.pushV1(alpha, wireOf(relaytest.Mail(alpha, beta)))
	p, err := r.pullV1(r.caller(beta), 0)
	testkit.Succeeds(t, "pull", err)
	if len(p.Items) != 1 || p.Cursor != 1 || p.Items[0].SenderHost != "alpha" {
		t.Fatalf("pull: got %+v; want one item from alpha, cursor 1", p)
	}
	w := p.Items[0].Wire
	if _, err := wire.Open(w, beta.Enc); err != nil {
		t.Errorf("open by beta: got %v; want nil", err)
	}
	if _, err := wire.Open(w, gamma.Enc); err != wire.ErrUndecryptable {
		t.Errorf("open by gamma: got %v; want ErrUndecryptable", err)
	}
	testkit.Succeeds(t, "ack", r.Relay.AckV1(t.Context(), r.caller(beta), float64(p.Cursor)))
	testkit.Equal(t, "queue", r.queued(beta), "")
}

func TestUnprovenOwnerHasNoQuota(t *testing.T) {
	t.Parallel()
	quota := limits(func(l *relay.Limits) { l.MaxQueueItems, l.MaxOwnerItems = 2, 1 })
	t.Run("unverified owner", func(t *testing.T) {
		r := newRig(t, quota)
		alpha, beta, gamma := r.Enrol("alpha"), wiretest.NewHost("beta"), wiretest.NewHost("gamma")
		testkit.Succeeds(t, "enrol beta", r.TryEnrol(beta, "one-owner"))
		testkit.Succeeds(t, "enrol gamma", r.TryEnrol(gamma, "one-owner"))
		testkit.Equal(t, "for beta", r.pushV1(alpha, wireOf(relaytest.Mail(alpha, beta)), wireOf(relaytest.Mail(alpha, beta))), relay.V1Result{Stored: 2})
		testkit.Equal(t, "for gamma", r.pushV1(alpha, wireOf(relaytest.Mail(alpha, gamma))), relay.V1Result{Stored: 1})
		next := r.pushV1(alpha, wireOf(relaytest.Mail(alpha, beta)))
		testkit.Equal(t, "next for beta", next.Stored, 0)
		testkit.Contains(t, "error", next.Error, "quota:queue depth")
	})
	t.Run("verified account", func(t *testing.T) {
		r := newRig(t, quota, withAccounts)
		alpha, beta, gamma := r.Enrol("alpha"), r.Enrol("beta", "acme"), r.Enrol("gamma", "acme")
		testkit.Equal(t, "for beta", r.pushV1(alpha, wireOf(relaytest.Mail(alpha, beta))), relay.V1Result{Stored: 1})
		next := r.pushV1(alpha, wireOf(relaytest.Mail(alpha, gamma)))
		testkit.Equal(t, "for gamma", next.Stored, 0)
		testkit.Contains(t, "error", next.Error, "quota:owner queue depth")
	})
	t.Run("push rate", func(t *testing.T) {
		r := newRig(t, limits(func(l *relay.Limits) { l.PushesPerMinute = 2 }))
		alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
		for range 2 {
			testkit.Equal(t, "within the rate", r.pushV1(alpha, wireOf(relaytest.Mail(alpha, beta))), relay.V1Result{Stored: 1})
		}
		third := r.pushV1(alpha, wireOf(relaytest.Mail(alpha, beta)))
		testkit.Equal(t, "third stored", third.Stored, 0)
		testkit.Contains(t, "error", third.Error, "rate")
		testkit.Equal(t, "queued", len(r.queue(beta)), 2)
	})
}

func TestAmbiguousName(t *testing.T) {
	t.Parallel()
	r := newRig(t, withAccounts)
	alpha, one, two := r.Enrol("alpha"), r.Enrol("beta"), r.Enrol("Beta")
	r.encKey(one)
	r.encKey(two)
	res := r.pushV1(alpha, wireOf(relaytest.Mail(alpha, one)))
	testkit.Equal(t, "result", res, relay.V1Result{Error: "recipient host ambiguous"})
	_, err := r.Relay.EncKey(t.Context(), r.caller(alpha), "", "beta")
	refused(t, "look up by host", err, relay.NotFound, "NOT_FOUND")
	_, err = r.Relay.EncKey(t.Context(), r.caller(alpha), two.Pub().String(), "")
	testkit.Succeeds(t, "look up by key", err)

	// Within a verified account, the name is unique.
	mine, friend := r.Enrol("beta", "acme"), r.Enrol("friend", "acme")
	testkit.Equal(t, "from the account", r.pushV1(friend, wireOf(relaytest.Mail(friend, mine))), relay.V1Result{Stored: 1})
	testkit.Equal(t, "queues", r.queued(one)+r.queued(two), "")
	testkit.Equal(t, "queue of the account's", len(r.queue(mine)), 1)
}

func TestV1RecipientHosts(t *testing.T) {
	t.Parallel()
	r := newRig(t, limits(func(l *relay.Limits) { l.MaxTargets = 2 }))
	alpha, beta, gamma, delta := r.Enrol("alpha"), r.Enrol("beta"), r.Enrol("gamma"), r.Enrol("delta")
	send := func(addresses ...string) ([]byte, relay.V1Result) {
		draft := alpha.Draft(beta, "hello", "all of you")
		draft.To = addresses
		_, w := alpha.Seal(draft, beta)
		return w, r.pushV1(alpha, w)
	}
	for _, tt := range []struct {
		name, want string
		to         []string
	}{
		{"no host", "recipient host not enrolled", []string{"reviewer"}},
		{"broadcast", "recipient host not enrolled", []string{"*"}},
		{"unknown host", "recipient host not enrolled", []string{"reviewer@beta", "reviewer@nowhere"}},
		{"no name of a host", "recipient host not enrolled", []string{"reviewer@be ta"}},
		{"over max_targets", "too many", []string{"a@beta", "a@gamma", "a@delta"}},
	} {
		_, res := send(tt.to...)
		testkit.Equal(t, tt.name+": stored", res.Stored, 0)
		testkit.Contains(t, tt.name, res.Error, tt.want)
	}
	testkit.Equal(t, "items of what was refused", r.totals().Items, 0) // all hosts or none

	w, res := send("reviewer@BETA", "builder@gamma", "builder@beta")
	testkit.Equal(t, "two hosts", res, relay.V1Result{Stored: 1})
	for _, h := range []*wiretest.Host{beta, gamma} {
		if q := r.queue(h); len(q) != 1 || !bytes.Equal(q[0].Wire, w) {
			t.Errorf("queue of %s: got %v; want the raw envelope once", h.Name, seqs(q))
		}
	}

	// That also holds if one host's sender list rejects the sender.
	testkit.Succeeds(t, "publish an empty sender list", r.publish(gamma, t0))
	_, res = send("reviewer@beta", "reviewer@gamma")
	testkit.Equal(t, "one host refuses", res, relay.V1Result{Error: "sender not accepted by target"})
	testkit.Equal(t, "queued for beta and delta", len(r.queue(beta))+len(r.queue(delta)), 1)
}

// A v1 sender seals each retry again, so duplicates are recognised by ID alone.
func TestV1DedupByID(t *testing.T) {
	t.Parallel()
	r := newRig(t, limits(func(l *relay.Limits) { l.MaxQueueItems = 1 }))
	alpha, beta, gamma := r.Enrol("alpha"), r.Enrol("beta"), r.Enrol("gamma")
	draft := alpha.Draft(beta, "hello", "once")
	first := relaytest.Sealed(alpha, draft, beta)
	testkit.Equal(t, "first", r.pushV1(alpha, wireOf(first)), relay.V1Result{Stored: 1})
	testkit.Equal(t, "sealed again, with a full queue", r.pushV1(alpha, wireOf(relaytest.Sealed(alpha, draft, beta))), relay.V1Result{Stored: 1})
	if q := r.queue(beta); len(q) != 1 || !bytes.Equal(q[0].Wire, wireOf(first)) {
		t.Errorf("queue: got %s; want the first bytes once", seqs(q))
	}
	// If a retry adds a host, only that host gets a copy.
	draft.To = append(draft.To, "reviewer@gamma")
	testkit.Equal(t, "one more host", r.pushV1(alpha, wireOf(relaytest.Sealed(alpha, draft, beta))), relay.V1Result{Stored: 1})
	testkit.Equal(t, "queues", r.queued(beta)+" "+r.queued(gamma), "1:"+draft.ID+" 1:"+draft.ID)
	// v2 compares the bytes of an item that v1 stored.
	r.pushed(alpha, first, "duplicate")
	r.pushed(alpha, relaytest.Sealed(alpha, draft, beta), "rejected:conflict")
}

func TestV1BatchStopsAtTheFirstFailure(t *testing.T) {
	t.Parallel()
	r := newRig(t, limits(func(l *relay.Limits) { l.MaxQueueItems = 2 }))
	alpha, beta, gamma, unknown := r.Enrol("alpha"), r.Enrol("beta"), r.Enrol("gamma"), wiretest.NewHost("stranger")
	_, plain := alpha.PlainEnvelope(beta, "hello", "open")
	for _, tt := range []struct {
		name, want string
		bad        []byte
	}{
		{"host not enrolled", "recipient host not enrolled", wireOf(relaytest.Mail(alpha, unknown))},
		{"not sealed", "envelope body is not sealed", plain},
		{"shape", "bad envelope", []byte(`{"v":3}`)},
		{"not an object", "bad envelope", []byte(`null`)},
	} {
		before := r.totals().Items
		good := relaytest.Mail(alpha, gamma)
		res := r.pushV1(alpha, wireOf(good), tt.bad, wireOf(relaytest.Mail(alpha, beta)))
		testkit.Equal(t, tt.name+": stored", res.Stored, 1)
		testkit.Contains(t, tt.name, res.Error, tt.want)
		testkit.Equal(t, tt.name+": items", r.totals().Items-before, 1)
		r.ack(gamma, r.queue(gamma)[0].Seq)
	}
	// A rejection inside the transaction also ends the batch.
	res := r.pushV1(alpha, wireOf(relaytest.Mail(alpha, beta)), wireOf(relaytest.Mail(alpha, beta)), wireOf(relaytest.Mail(alpha, beta)))
	testkit.Equal(t, "over the depth: stored", res.Stored, 2)
	testkit.Contains(t, "over the depth", res.Error, "queue depth")
	testkit.Equal(t, "one more: stored", r.pushV1(alpha, wireOf(relaytest.Mail(alpha, beta)), wireOf(relaytest.Mail(alpha, gamma))).Stored, 0)
	testkit.Equal(t, "queue of gamma", r.queued(gamma), "")
	testkit.Equal(t, "nothing at all", r.pushV1(alpha), relay.V1Result{})
}

// A v1 pull returns one page with only envelopes. Its cursor is the head, or the last seq
// read if more items follow.
func TestV1Pull(t *testing.T) {
	t.Parallel()
	r := newRig(t, limits(func(l *relay.Limits) { l.MaxPull = 2 }))
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	a, b := relaytest.Mail(alpha, beta), relaytest.Mail(alpha, beta)
	msg := relaytest.Mail(beta, alpha).ID
	r.push(alpha, a, relaytest.Receipt(alpha, beta, msg, 1), relaytest.Receipt(alpha, beta, msg, 2), b)
	for _, tt := range []struct {
		after  int64
		want   string
		cursor int64
	}{
		{0, "1:" + a.ID, 2}, {1, "", 3}, {2, "4:" + b.ID, 4}, {3, "4:" + b.ID, 4}, {4, "", 4}, {9, "", 4},
	} {
		p, err := r.pullV1(r.caller(beta), tt.after)
		testkit.Succeeds(t, "pull", err)
		testkit.Equal(t, fmt.Sprintf("after %d", tt.after), fmt.Sprintf("%s %d", seqs(p.Items), p.Cursor), fmt.Sprintf("%s %d", tt.want, tt.cursor))
	}
	for _, bad := range []float64{-1, math.NaN()} {
		refused(t, fmt.Sprint("ack ", bad), r.Relay.AckV1(t.Context(), r.caller(beta), bad), relay.BadRequest, "BAD_ACK")
	}
	testkit.Succeeds(t, "ack beyond the head", r.Relay.AckV1(t.Context(), r.caller(beta), math.Inf(1)))
	testkit.Equal(t, "queue", r.queued(beta), "")
	r.View(func(v store.Reader) error {
		acked, err := v.Acked(beta.Pub())
		testkit.Equal(t, "acked through", acked, 4) // never beyond the head
		return err
	})
	c := relaytest.Mail(alpha, beta)
	r.pushed(alpha, c, "accepted")
	testkit.Equal(t, "the next item", r.queued(beta), "5:"+c.ID)
}

// v1 mail never expires, even after a v2 retry.
func TestV1NeverExpires(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	it := relaytest.Mail(alpha, beta)
	r.pushV1(alpha, wireOf(it))
	r.pushed(alpha, it, "duplicate")
	r.Clock.Advance(5 * 365 * day)
	s := r.sweep()
	testkit.Equal(t, "sweep", s, relay.SweepResult{At: s.At})
	testkit.Equal(t, "queue", r.queued(beta), "1:"+it.ID)
	testkit.Equal(t, "known still", r.pushed(alpha, it, "duplicate").Targets[0].Seq, 1)
	if at := r.queue(beta)[0].ExpiresAt; !at.Equal(time.Time{}) {
		t.Errorf("expires at %v; want never", at)
	}
}

// If a target rotates between the lookup of its name and the write, nothing is queued for
// its old key.
func TestV1TargetRotatedInBetween(t *testing.T) {
	t.Parallel()
	hook := &hookStore{}
	r := newRig(t, func(s *setup) { s.Wrap = hook.wrap })
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	caller, other := r.caller(alpha), testkit.Must(relay.New(t.Context(), relay.Options{Store: r.Store, Key: r.Key, Limits: relay.DefaultLimits(), Now: r.Clock.Now}))
	next := wiretest.NewHost("beta")
	hook.beforeUpdate = func() {
		hook.beforeUpdate = nil
		_, err := other.Rotate(t.Context(), wire.MakeRotation(beta.Key, next.Key, "beta", next.Enc.Public(), t0))
		testkit.Succeeds(t, "rotate", err)
	}
	it := relaytest.Mail(alpha, beta)
	res, err := r.Relay.PushV1(t.Context(), caller, [][]byte{wireOf(it)})
	testkit.Succeeds(t, "push", err)
	testkit.Equal(t, "result", res, relay.V1Result{Error: "target not enrolled"})
	testkit.Equal(t, "items", r.totals().Items, 0)
	testkit.Equal(t, "retry", r.pushV1(alpha, wireOf(it)), relay.V1Result{Stored: 1})
	testkit.Equal(t, "queue of the new key", r.queued(next), "1:"+it.ID)
}

// pullV1 returns the page that the v1 route sends.
func (r *rig) pullV1(caller relay.Caller, after int64) (relay.V1Page, error) {
	p, err := relaytest.Pull(r.t.Context(), r.Relay, caller, relay.PullQuery{After: after, MaxBytes: relay.DefaultPageBytes})
	return p.V1(), err
}
