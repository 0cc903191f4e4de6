package host

//test:file core

import (
	"errors"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/internal/wake"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// afterEachCheck returns a wait that runs one step after each check that finds nothing.
func afterEachCheck(h *testHost, steps ...func()) Wait {
	return Wait{Idle: func(DaemonStatus) error {
		if len(steps) == 0 {
			return ErrNoMail
		}
		steps[0]()
		steps = steps[1:]
		h.sendSignal(wake.Mail)
		return nil
	}}
}

func TestWaitForReplyKeepsTheReplyFromWorkers(t *testing.T) {
	h, ctx := newWorld(t).host("alpha"), t.Context()
	lead := h.Agent("lead")
	question := h.sendLocal("lead", "worker", Draft{AwaitReply: true})
	pause := func() { h.w.clock.Advance(replyLease * 3 / 4) }
	note := h.sendLocal("worker", "lead", Draft{ReplyTo: question, Kind: "status"})
	bystander := h.sendLocal("owner", "lead", Draft{ReplyTo: question})
	var first, second string
	got := testkit.Must(lead.WaitForReply(ctx, question, afterEachCheck(h, pause, pause, func() {
		first, second = h.sendLocal("worker", "lead", Draft{ReplyTo: question}), h.sendLocal("worker", "lead", Draft{ReplyTo: question})
		testkit.Equal(t, "next during the wait", nextID(t, lead, NextQuery{}), "")
	})))
	testkit.Equal(t, "reply", got.ID, first)
	for _, want := range []string{note, bystander, second} {
		testkit.Equal(t, "next after the wait", nextID(t, lead, NextQuery{}), want)
	}

	abandoned := h.sendLocal("lead", "worker", Draft{AwaitReply: true})
	late := h.sendLocal("worker", "lead", Draft{ReplyTo: abandoned})
	h.w.clock.Advance(replyLease)
	testkit.Equal(t, "next after the sender died", nextID(t, lead, NextQuery{}), late)
}

func TestWaitForReplyIgnoresOtherHostsAndEndsOnFailure(t *testing.T) {
	w, ctx := newWorld(t), t.Context()
	alpha, beta := w.pairedHosts(false)
	gamma := w.host("gamma")
	pair(alpha, gamma, true)
	question := alpha.send(beta, "question")
	testkit.Must(gamma.Send(ctx, Draft{To: []string{"builder@alpha"}, Subject: "forged", ReplyTo: question}))
	gamma.tick()
	alpha.sendLocal("owner", "builder", Draft{ReplyTo: question})
	testkit.Equal(t, "false replies", len(testkit.Must(alpha.Inbox(ctx, "builder", "", false, 9))), 2)
	_, err := alpha.Agent("builder").WaitForReply(ctx, question, afterEachCheck(alpha, func() { testkit.Must(alpha.Remove(ctx, "beta")) }))
	testkit.ErrorIs(t, "the wait", err, ErrUndelivered)
}

func TestWaitingWorkerFollowsARotation(t *testing.T) {
	alpha, beta := newWorld(t).pairedHosts(true)
	command := beta.openCommand()
	testkit.NoError(t, beta.AddMailbox(t.Context(), "reviewer", nil))
	wait := afterEachCheck(beta, func() {
		alpha.send(beta, "task")
		alpha.tick()
		testkit.Must(beta.RotateKey(t.Context()))
	})
	testkit.Must(command.Agent("reviewer").Next(t.Context(), NextQuery{Wait: &wait}))
	receipt := testkit.Must(wire.CheckReceipt(beta.queryValue[[]byte]("SELECT wire FROM receipts_out ORDER BY seq DESC")))
	testkit.Equal(t, "state", receipt.State, StateRead)
	testkit.Equal(t, "signed with the new key", receipt.SignedBy(beta.Key()), true)
}

func TestWaitEndsWhenItsMailboxIsRemoved(t *testing.T) {
	h := newWorld(t).host("alpha")
	testkit.NoError(t, h.AddMailbox(t.Context(), "worker", nil))
	wait := afterEachCheck(h, func() { testkit.Must(h.RemoveMailbox(t.Context(), "worker", "")) })
	testkit.ErrorIs(t, "the wait", errorOf(h.Agent("worker").Next(t.Context(), NextQuery{Wait: &wait})), ErrNoMailbox)
}

func TestWorkerLearnsWhyAThreadIsQuiet(t *testing.T) {
	alpha, beta := relayOnlyPair(newWorld(t))
	builder, ctx := alpha.Agent("builder"), t.Context()
	send := func(to string) string {
		return testkit.Must(builder.Send(ctx, Draft{To: []string{to}, Subject: "s"})).ID
	}
	unknown, mistyped := send("nobody"), send("reviwer@beta")
	runRounds(alpha, beta)
	testkit.HasPrefix(t, "mail in the thread", testkit.Must(builder.Next(ctx, NextQuery{Thread: unknown})).Subject, "Undelivered to nobody")
	for thread, want := range map[string]string{unknown: "not delivered", mistyped: "beta had no mailbox named reviwer", "other": "check the ID", "": "leased until"} {
		testkit.Contains(t, "thread "+thread, testkit.Must(builder.ExplainNoMail(ctx, thread)), want)
	}
}

// Without the message, the wait cannot recognise a reply, and must not keep it from the workers.
func TestWaitForReplyEndsWhenItsMessageIsPruned(t *testing.T) {
	alpha, beta := relayOnlyPair(newWorld(t))
	builder, ctx := alpha.Agent("builder"), t.Context()
	question := testkit.Must(builder.Send(ctx, Draft{To: []string{"reviewer@beta"}, Subject: "s", AwaitReply: true})).ID
	runRounds(alpha, beta)
	var reply string
	_, err := builder.WaitForReply(ctx, question, afterEachCheck(alpha, func() {
		alpha.w.clock.Advance(time.Second)
		testkit.Must(alpha.pruneMail(ctx, PruneOptions{Unfinished: true}))
		reply = testkit.Must(beta.reply(ctx, "reviewer", question, StateRead, Draft{})).ID
		runRounds(beta, alpha)
	}))
	testkit.ErrorIs(t, "the wait", err, ErrNoMessage)
	testkit.Equal(t, "next in the thread", nextID(t, builder, NextQuery{Thread: question}), reply)
}

func TestWaitForReplyReportsAFailedWriteInsteadOfATimeout(t *testing.T) {
	h := newWorld(t).host("alpha")
	question := h.sendLocal("lead", "worker", Draft{AwaitReply: true})
	h.sql("CREATE TRIGGER failing BEFORE DELETE ON facts BEGIN SELECT raise(ABORT, 'failed'); END")
	_, err := h.Agent("lead").WaitForReply(t.Context(), question, afterEachCheck(h))
	if !hostdb.IsConstraint(err) || errors.Is(err, ErrNoMail) {
		t.Errorf("got %v; want only the error of the write", err)
	}
}
