package relay_test

//test:file core

import (
	"errors"
	"fmt"
	"math"
	"testing"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// page describes a page: "1:id 2:id last 2 more true head 3".
func page(p relay.Page) string {
	return fmt.Sprintf("%s last %d more %t head %d", seqs(p.Items), p.LastSeq, p.More, p.HeadSeq)
}

func TestPullAndAck(t *testing.T) {
	t.Parallel()
	r := newRig(t, limits(func(l *relay.Limits) { l.MaxPull = 2 }))
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	a, b, c := relaytest.Mail(alpha, beta), relaytest.Mail(alpha, beta), relaytest.Mail(alpha, beta)
	r.push(alpha, a, b, c)
	epoch := r.Epoch()
	caller := r.caller(beta)

	p := r.pull(beta, relay.PullQuery{Epoch: epoch})
	testkit.Equal(t, "page 1", page(p), "1:"+a.ID+" 2:"+b.ID+" last 2 more true head 3")
	testkit.Equal(t, "epoch", p.Epoch, epoch)
	testkit.Equal(t, "sender", p.Items[0].Sender, alpha.Pub())
	p = r.pull(beta, relay.PullQuery{After: p.LastSeq, Epoch: epoch})
	testkit.Equal(t, "page 2", page(p), "3:"+c.ID+" last 3 more false head 3")
	testkit.Equal(t, "empty page", page(r.pull(beta, relay.PullQuery{After: 3})), " last 3 more false head 3")
	testkit.Equal(t, "beyond the head", page(r.pull(beta, relay.PullQuery{After: 99})), " last 99 more false head 3")
	testkit.Equal(t, "a smaller limit", page(r.pull(beta, relay.PullQuery{Limit: 1})), "1:"+a.ID+" last 1 more true head 3")
	testkit.Equal(t, "a larger limit", page(r.pull(beta, relay.PullQuery{Limit: 500})), "1:"+a.ID+" 2:"+b.ID+" last 2 more true head 3")
	testkit.Equal(t, "the last two", page(r.pull(beta, relay.PullQuery{After: 1})), "2:"+b.ID+" 3:"+c.ID+" last 3 more false head 3")

	_, err := relaytest.Pull(t.Context(), r.Relay, caller, relay.PullQuery{Epoch: "another"})
	e := refused(t, "pull with a stale epoch", err, relay.Conflict, "EPOCH")
	testkit.Equal(t, "position", *e.At, relay.Position{Epoch: epoch, Head: 3})

	for _, bad := range []float64{4, -1, 0.5, 2.5, math.NaN(), math.Inf(1), 1e300} {
		_, err := r.Relay.Ack(t.Context(), caller, epoch, bad)
		e := refused(t, fmt.Sprint("ack ", bad), err, relay.BadRequest, "BAD_ACK")
		testkit.Equal(t, "position", *e.At, relay.Position{Epoch: epoch, Head: 3})
	}
	_, err = r.Relay.Ack(t.Context(), caller, "another", 2)
	e = refused(t, "ack with an old epoch", err, relay.Conflict, "EPOCH")
	testkit.Equal(t, "position", *e.At, relay.Position{Epoch: epoch, Head: 3})
	_, err = r.Relay.Ack(t.Context(), caller, "another", 4)
	refused(t, "ack beyond the head of an old epoch", err, relay.Conflict, "EPOCH")
	_, err = r.Relay.Ack(t.Context(), caller, "", 2)
	refused(t, "ack without an epoch", err, relay.Conflict, "EPOCH")
	testkit.Equal(t, "queue after refused acks", len(r.queue(beta)), 3)

	testkit.Equal(t, "ack 2", r.ack(beta, 2), relay.AckResult{AckedThrough: 2, Deleted: 2, HeadSeq: 3})
	testkit.Equal(t, "left", page(r.pull(beta, relay.PullQuery{})), "3:"+c.ID+" last 3 more false head 3")
	testkit.Equal(t, "ack 2 again", r.ack(beta, 2), relay.AckResult{AckedThrough: 2, Deleted: 0, HeadSeq: 3})
	testkit.Equal(t, "an older ack", r.ack(beta, 1), relay.AckResult{AckedThrough: 2, Deleted: 0, HeadSeq: 3})
	testkit.Equal(t, "ack 0", r.ack(beta, 0), relay.AckResult{AckedThrough: 2, Deleted: 0, HeadSeq: 3})
	testkit.Equal(t, "queue", r.queued(beta), "3:"+c.ID)
	testkit.Equal(t, "ack of an empty queue", r.ack(alpha, 0), relay.AckResult{})

	in, err := r.Relay.Info(t.Context(), &caller)
	testkit.Succeeds(t, "info", err)
	testkit.Equal(t, "you", fmt.Sprint(in.You.HeadSeq, in.You.AckedThrough), "3 2")
	testkit.Equal(t, "seqs are never reused", r.pushed(alpha, relaytest.Mail(alpha, beta), "accepted").Targets[0].Seq, 4)
}

func TestByteBudget(t *testing.T) {
	t.Parallel()
	r := newRig(t, limits(func(l *relay.Limits) { l.MaxPullBytes = 10 }))
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	a, b := relaytest.Mail(alpha, beta), relaytest.Mail(alpha, beta)
	r.push(alpha, a, b)
	testkit.Equal(t, "first", page(r.pull(beta, relay.PullQuery{})), "1:"+a.ID+" last 1 more true head 2")
	testkit.Equal(t, "second", page(r.pull(beta, relay.PullQuery{After: 1})), "2:"+b.ID+" last 2 more false head 2")
	p, err := r.pullV1(r.caller(beta), 0)
	testkit.Succeeds(t, "v1 pull", err)
	testkit.Equal(t, "v1 page", fmt.Sprint(seqs(p.Items), " ", p.Cursor), "1:"+a.ID+" 1")
}

func TestBudgetOfTwo(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	a, b, c := relaytest.Mail(alpha, beta), relaytest.Mail(alpha, beta), relaytest.Mail(alpha, beta)
	r.push(alpha, a, b, c)
	two := int64(len(wireOf(a)) + len(wireOf(b)))
	for budget, want := range map[int64]string{
		two:     "1:" + a.ID + " 2:" + b.ID + " last 2 more true head 3",
		two - 1: "1:" + a.ID + " last 1 more true head 3",
	} {
		r.Limits.MaxPullBytes = budget
		r.restart()
		testkit.Equal(t, fmt.Sprint("budget ", budget), page(r.pull(beta, relay.PullQuery{})), want)
	}
}

func TestPullWithARevokedKey(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	caller := r.caller(beta)
	r.pushed(alpha, relaytest.Mail(alpha, beta), "accepted")
	r.revoke(beta)
	_, err := relaytest.Pull(t.Context(), r.Relay, caller, relay.PullQuery{})
	refused(t, "pull", err, relay.Unauthorized, "")
	_, err = r.Relay.Ack(t.Context(), caller, r.Epoch(), 1)
	refused(t, "ack", err, relay.Unauthorized, "")
	_, err = r.pullV1(caller, 0)
	refused(t, "v1 pull", err, relay.Unauthorized, "")
	refused(t, "v1 ack", r.Relay.AckV1(t.Context(), caller, 1), relay.Unauthorized, "")
	testkit.Equal(t, "queued", len(r.queue(beta)), 1)
}

// A store error must not become a 401, which would make the host enrol again.
func TestPullOfAFailingStore(t *testing.T) {
	t.Parallel()
	broken := errors.New("disk I/O error")
	failing := &brokenReads{}
	r := newRig(t, func(s *setup) { s.Wrap = failing.wrap })
	beta := r.Enrol("beta")
	caller := r.caller(beta)
	testkit.Must(r.Relay.RevokeHost(t.Context(), r.Enrol("other").Pub(), operator)) // outdates the cached caller
	failing.err = broken
	_, err := relaytest.Pull(t.Context(), r.Relay, caller, relay.PullQuery{})
	var e *relay.Error
	if errors.As(err, &e) || !errors.Is(err, broken) {
		t.Errorf("pull: got %v; want the store's own error", err)
	}
}

// Info returns the limits and key to anyone, and adds the queue and published keys for a caller.
func TestInfo(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	beta, namesake := r.Enrol("beta"), r.Enrol("beta")
	in, err := r.Relay.Info(t.Context(), nil)
	testkit.Succeeds(t, "info", err)
	if in.Key != r.Key.Public() || in.Epoch != r.Epoch() || in.Version != "test" || in.Limits.RetentionDays != 14 || in.You != nil {
		t.Errorf("info for anyone: got %+v; want the relay's key, epoch, version, retention 14, no you", in)
	}
	r.encKey(namesake)
	caller := r.caller(beta)
	in, err = r.Relay.Info(t.Context(), &caller)
	testkit.Succeeds(t, "info", err)
	if in.You == nil || *in.You != (relay.You{Host: "beta", Key: beta.Pub()}) {
		t.Errorf("you: got %+v; want the signing key's, not the shared name's", in.You)
	}
}

func TestAPageEndsWhereItsMemoryDoes(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	r.push(alpha, relaytest.Mail(alpha, beta), relaytest.Mail(alpha, beta), relaytest.Mail(alpha, beta))
	queue, q := r.queue(beta), relay.PullQuery{Limit: 2}
	read := func(budget int64) (page relay.Page, left int64) {
		poll := r.Relay.StartPoll(r.caller(beta), q)
		defer poll.Close()
		page, _, err := poll.Read(t.Context(), func(n int64) bool { budget -= n; return budget >= 0 })
		testkit.NoError(t, err)
		return page, budget
	}
	exact := queue[0].Size + queue[1].Size
	if p, left := read(exact); len(p.Items) != 2 || !p.More || left != 0 {
		t.Errorf("got %d items, more %v, %d bytes left; want 2, true, 0", len(p.Items), p.More, left)
	}
	if p, _ := read(exact - 1); len(p.Items) != 1 || !p.More {
		t.Errorf("one byte short: got %d items, more %v; want 1, true", len(p.Items), p.More)
	}
}
