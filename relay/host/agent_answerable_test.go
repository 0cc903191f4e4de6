package host

import (
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// wantWaitsToEnd checks that every way to wait for a reply to id ends with reason, or goes on if that is "".
func (h *testHost) wantWaitsToEnd(id, reason string) {
	t, ctx, builder := h.w.t, h.w.t.Context(), h.Agent("builder")
	t.Helper()
	_, errReply := builder.WaitForReply(ctx, id, afterEachCheck(h))
	var errNext error
	for errNext == nil { // an alert in the thread comes first
		_, errNext = builder.Next(ctx, NextQuery{Thread: id, Wait: new(afterEachCheck(h))})
	}
	for what, err := range map[string]error{"WaitForReply": errReply, "Next": errNext} {
		if reason == "" {
			testkit.ErrorIs(t, what, err, ErrNoMail)
			continue
		}
		testkit.ErrorIs(t, what, err, ErrUnanswerable)
		testkit.Contains(t, what, err.Error(), reason)
	}
}

func TestWaitEndsWhenNobodyCanAnswer(t *testing.T) {
	stages := map[string]func(alpha, beta *testHost, id string){
		"queued":       func(_, _ *testHost, _ string) {},
		"at the relay": func(alpha, _ *testHost, _ string) { alpha.tick() },
		"delivered":    func(alpha, beta *testHost, _ string) { runRounds(alpha, beta) },
		"acked": func(alpha, beta *testHost, id string) {
			runRounds(alpha, beta)
			testkit.Must(beta.Ack(t.Context(), "reviewer", id, "", ""))
			runRounds(beta, alpha)
		},
	}
	for _, event := range []struct {
		name, reason string
		happen       func(alpha, beta *testHost)
	}{
		{"removed", "no longer paired", func(alpha, beta *testHost) { alpha.remove(beta) }},
		{"replaced", "beta", func(alpha, beta *testHost) { alpha.replace(beta) }},
		{"revoked", "the relay has revoked beta", func(alpha, beta *testHost) { alpha.w.relay.revoke(beta); alpha.lookUpPeers() }},
		{"this host is revoked", "the relay has revoked this host", func(alpha, _ *testHost) { alpha.w.relay.revoke(alpha); runRounds(alpha) }},
		{"rotated", "", func(alpha, beta *testHost) { beta.rotateTimes(2); runRounds(beta, alpha) }},
		{"paired while the clock was ahead", "", func(alpha, _ *testHost) { alpha.sql("UPDATE peers SET paired_at = paired_at + 86400000") }},
	} {
		for stage, reach := range stages {
			t.Run(event.name+" while "+stage, func(t *testing.T) {
				quickCases(t, stage, "delivered")
				alpha, beta := relayOnlyPair(newWorld(t))
				id := alpha.send(beta, "question")
				reach(alpha, beta, id)
				alpha.wantWaitsToEnd(id, "")
				event.happen(alpha, beta)
				alpha.wantWaitsToEnd(id, event.reason)
			})
		}
	}
}

func TestWaitGoesOnWhileAnyoneCanAnswer(t *testing.T) {
	w, ctx := newWorld(t), t.Context()
	alpha, beta := w.pairedHosts(true)
	gamma := w.host("gamma")
	pair(alpha, gamma, true)
	builder := alpha.Agent("builder")
	testkit.NoError(t, beta.AddMailbox(ctx, "tester", nil), alpha.lan.saveListenAddr(ctx, alpha.addr))
	ask := func(d Draft, to ...string) string {
		d.To, d.Subject = to, "question"
		return testkit.Must(builder.Send(ctx, d)).ID
	}
	both, local, bare := ask(Draft{}, "tester@beta", "tester@gamma"), ask(Draft{}, "tester@beta", "owner"), ask(Draft{}, "tester")
	first := ask(Draft{}, "tester@beta")
	ask(Draft{Thread: first}, "tester@gamma")
	runRounds(alpha, beta, gamma)

	w.relay.revoke(beta)
	alpha.lookUpPeers()
	testkit.Equal(t, "revoked", testkit.Must(alpha.Peers(ctx))[0].Revoked, true)
	alpha.wantWaitsToEnd(first, "") // the LAN still works

	alpha.remove(beta)
	alpha.wantWaitsToEnd(both, "")
	alpha.wantWaitsToEnd(local, "")
	alpha.wantWaitsToEnd(bare, "beta is no longer paired") // gamma has no such mailbox
	testkit.ErrorIs(t, "a thread with a later question", errorOf(builder.Next(ctx, NextQuery{Thread: first, Wait: new(afterEachCheck(alpha))})), ErrNoMail)
}

func TestReplyOfAPeerThatThenLeavesEndsTheWait(t *testing.T) {
	alpha, beta := relayOnlyPair(newWorld(t))
	id := alpha.send(beta, "question")
	runRounds(alpha, beta)
	reply := testkit.Must(beta.Agent("reviewer").Reply(t.Context(), id, Draft{Failed: true}, true)).ID
	beta.tick()
	testkit.Must(beta.Leave(t.Context(), false))
	runRounds(alpha)
	got := testkit.Must(alpha.Agent("builder").WaitForReply(t.Context(), id, afterEachCheck(alpha)))
	testkit.Equal(t, "reply", got.ID, reply)
	testkit.Equal(t, "failed", got.Failed, true)
}

func TestMailThatAFormerPeerHadNotAckedCanBeSentAgain(t *testing.T) {
	for name, comeBack := range map[string]func(alpha, beta *testHost) *testHost{
		"replaced": (*testHost).replace,
		"replaced a year later": func(alpha, beta *testHost) *testHost {
			alpha.w.clock.Advance(365 * 24 * time.Hour)
			return alpha.replace(beta)
		},
		"paired again": func(alpha, beta *testHost) *testHost {
			pair(alpha, beta, false)
			return beta
		},
	} {
		t.Run(name, func(t *testing.T) {
			w, ctx := newWorld(t), t.Context()
			alpha, beta := relayOnlyPair(w) // its first message is not acked either
			read, acked := alpha.send(beta, "read"), alpha.send(beta, "acked")
			runRounds(alpha, beta)
			testkit.Must(beta.Read(ctx, "reviewer", read))
			testkit.Must(beta.Ack(ctx, "reviewer", acked, "", ""))
			runRounds(beta, alpha)
			testkit.Equal(t, "resent to the current peer", alpha.resendAll(alpha.View()), 0)

			testkit.Equal(t, "abandoned", alpha.remove(beta).Abandoned, Abandoned{NotAcked: 2})
			testkit.EqualSlices(t, "alerts", alpha.alerts("builder"), []string{"Not acked by beta: 2 messages"})
			next := comeBack(alpha, beta)
			testkit.Equal(t, "resent", alpha.resendAll(alpha.View()), 2)
			testkit.Equal(t, "resent a second time", alpha.resendAll(alpha.View()), 0)
			runRounds(alpha, next)
			wantConfirmedOnce(alpha, next, read)
			alpha.wantWaitsToEnd(read, "")
		})
	}
}

func TestWaitUntilSentNeedsNoDaemon(t *testing.T) {
	w, ctx := newWorld(t), t.Context()
	alpha, beta := relayOnlyPair(w)
	builder := alpha.Agent("builder")
	wait := func(id string) error {
		once := afterEachCheck(alpha)
		once.Sync = true
		return builder.WaitUntilSent(ctx, id, once)
	}
	w.relay.Stop()
	early := alpha.send(beta, "during an outage")
	testkit.ErrorIs(t, "during an outage", wait(early), ErrNoMail)
	w.relay.Start()
	testkit.NoError(t, wait(alpha.send(beta, "behind a backoff")), wait(early), wait(alpha.sendLocal("builder", "owner", Draft{})))
	testkit.Equal(t, "at the relay", w.relay.queued(beta), 2)

	w.relay.revoke(beta)
	w.clock.Advance(rotationLookupInterval + time.Second)
	stuck := alpha.send(beta, "to a revoked host")
	testkit.ErrorIs(t, "to a revoked host", wait(stuck), ErrUndelivered)
	testkit.HasPrefix(t, "the cause in sent", alpha.firstRoute(stuck).Error, "the relay has revoked the host")
}

func TestMailThatIsTooLargeForTheOnlyRoute(t *testing.T) {
	alpha, beta := relayOnlyPair(newWorld(t, func(l *relay.Limits) { l.MaxItemBytes = 16 << 10 }))
	alpha.sql("UPDATE peers SET addr = ''")
	builder, d := alpha.Agent("builder"), Draft{To: []string{"reviewer@" + beta.Name()}, Subject: "s", Body: strings.Repeat("x", 20_000), MustFit: true}
	testkit.ErrorIs(t, "with MustFit", errorOf(builder.Send(t.Context(), d)), ErrBadMail)
	testkit.Equal(t, "queued", alpha.outbox(), 0)
	d.MustFit = false
	wait := afterEachCheck(alpha)
	wait.Sync = true
	id := testkit.Must(builder.Send(t.Context(), d)).ID
	testkit.ErrorIs(t, "the wait", builder.WaitUntilSent(t.Context(), id, wait), ErrUndelivered)
	alpha.wantWaitsToEnd(id, "too large for the relay")
}
