package host

import (
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// expireMail lets all mail at the relay expire, and h read the notices.
func (h *testHost) expireMail() {
	h.w.clock.Advance(14*24*time.Hour + time.Hour)
	testkit.Must(h.w.relay.Relay.SweepConfirmed(h.w.t.Context()))
	runRounds(h)
}

func (h *testHost) expiredMail() []Waiting {
	return testkit.Must(h.View().ExpiredMail(h.w.t.Context()))
}

func (h *testHost) resend(mail []Waiting) []Waiting {
	return testkit.Must(h.Resend(h.w.t.Context(), mail, func(int) {}))
}

// replaceExpiredMail resends the only expired message, and returns the new ID.
func (h *testHost) replaceExpiredMail() string {
	h.w.t.Helper()
	done := h.resend(h.expiredMail())
	if len(done) != 1 {
		h.w.t.Fatalf("got %+v; want one replacement", done)
	}
	return done[0].NewID
}

// newExpiredTask returns two hosts, and a task from the first that has expired.
func newExpiredTask(t *testing.T) (alpha, beta *testHost, id string) {
	alpha, beta = relayOnlyPair(newWorld(t))
	id = alpha.sendByRelay(beta, "task")
	alpha.expireMail()
	return alpha, beta, id
}

// newUnackedTask is like newExpiredTask, but beta has stored the task and has neither acked nor confirmed it.
func newUnackedTask(t *testing.T) (alpha, beta *testHost, id string) {
	alpha, beta = relayOnlyPair(newWorld(t))
	id = alpha.sendByRelay(beta, "task")
	alpha.w.relay.on(http.MethodPost, "/v2/relay/ack", requestLost)
	beta.relayPassOnly()
	alpha.w.relay.intercept(nil)
	testkit.Equal(t, "copies", beta.copiesOf(id), 1)
	alpha.expireMail()
	testkit.Equal(t, "state", alpha.routeState(id), "undelivered")
	return alpha, beta, id
}

func TestReplacementGoesOnlyToTheHostsWhoseCopyExpired(t *testing.T) {
	w, ctx := newWorld(t), t.Context()
	alpha, beta := relayOnlyPair(w)
	gamma, delta := w.host("gamma"), w.host("delta")
	for _, h := range []*testHost{alpha, beta, gamma, delta} {
		testkit.Must(h.Send(ctx, Draft{From: "reviewer", To: []string{"owner"}, Subject: "creates the mailbox"}))
	}
	pair(alpha, gamma, false)
	pair(alpha, delta, false)
	runRounds(gamma, delta, alpha)
	parent := alpha.sendLocal("owner", "builder", Draft{})
	old := testkit.Must(alpha.Send(ctx, Draft{
		From: "builder", To: []string{"*"}, Subject: "s", Body: "b", Kind: "task", NeedsReply: true,
		ReplyTo: parent, Refs: []string{"a.txt"}, Tags: []string{"urgent"},
	})).ID
	runRounds(alpha, beta)
	alpha.expireMail()
	testkit.Equal(t, "resent by a released caller", alpha.resendAll(alpha.View()), 0)
	testkit.Equal(t, "in another mailbox's view", len(testkit.Must(alpha.Agent("owner").ExpiredMail(ctx))), 0)
	testkit.Contains(t, "alert", alpha.alertText("builder"), "agentmbx resend "+old)
	testkit.Equal(t, "doctor's advice", alpha.doctorMentions("agentmbx resend --all --expired"), true)

	done := alpha.resend(alpha.expiredMail())
	testkit.Equal(t, "hosts", len(done), 2)
	id := done[0].NewID
	testkit.Equal(t, "second host's ID", done[1].NewID, id)
	testkit.Equal(t, "doctor warns", alpha.doctorMentions("expired at"), false)
	runRounds(alpha, beta, gamma, delta)
	testkit.Equal(t, "copies at alpha, beta, gamma and delta", fmt.Sprint(
		len(testkit.Must(alpha.SentMail(ctx, id)).Local), beta.copiesOf(id), len(testkit.Must(gamma.MailboxesWith(ctx, id))), len(testkit.Must(delta.MailboxesWith(ctx, id)))), "0 0 2 2")
	describe := func(m Message) string {
		return fmt.Sprint(m.From, m.To, m.Thread, m.ReplyTo, m.Kind, m.Subject, m.Body, m.NeedsReply, m.Refs)
	}
	got := testkit.Must(gamma.Read(ctx, "reviewer", id))
	testkit.Equal(t, "content", describe(got), describe(testkit.Must(alpha.SentMail(ctx, old)).Message))
	testkit.EqualSlices(t, "tags", got.Tags, []string{"urgent", replacesTag + old})
}

func TestExpiredMailIsReplacedOnce(t *testing.T) {
	alpha, beta, old := newExpiredTask(t)
	testkit.Contains(t, "advice", alpha.firstRoute(old).Error, "agentmbx resend "+old)
	plan := alpha.expiredMail()
	var done [2][]Waiting
	var commands sync.WaitGroup
	for i, command := range []*testHost{alpha, alpha.openCommand()} {
		commands.Go(func() { done[i] = command.resend(append(plan[:1:1], plan...)) })
	}
	commands.Wait()
	testkit.Equal(t, "replacements", len(done[0])+len(done[1]), 1)
	id := alpha.firstRoute(old).ResentAs
	testkit.Contains(t, "cause", alpha.firstRoute(old).Error, "sent again as "+id)
	runRounds(alpha, beta)
	wantConfirmedOnce(alpha, beta, id)

	alpha.replace(beta)
	for _, w := range testkit.Must(alpha.View().FailedMail(t.Context())) {
		testkit.Equal(t, "the original is eligible for a successor", w.ID == old, false)
	}
	alpha.ackAll("builder")
	alpha.prune(-time.Second)
	testkit.Equal(t, "facts after pruning", alpha.queryValue[int]("SELECT count(*) FROM facts WHERE name GLOB 'mail * replaced *'"), 0)
}

func TestFailedReplacementLeavesNothingBehind(t *testing.T) {
	alpha, _, _ := newExpiredTask(t)
	before := alpha.count("messages")
	alpha.sql("CREATE TRIGGER refuse BEFORE INSERT ON outbox BEGIN SELECT raise(ABORT, 'no'); END")
	_, err := alpha.Resend(t.Context(), alpha.expiredMail(), func(int) {})
	testkit.Equal(t, "failed", err != nil, true)
	alpha.sql("DROP TRIGGER refuse")
	testkit.Equal(t, "messages", alpha.count("messages"), before)
	alpha.replaceExpiredMail()
}

func TestReplacementCanExpireAndFollowsRotations(t *testing.T) {
	alpha, beta, old := newExpiredTask(t)
	second := alpha.replaceExpiredMail()
	runRounds(alpha)
	alpha.expireMail()
	alpha.rotate()
	beta.rotate()
	runRounds(beta, alpha)
	third := alpha.replaceExpiredMail()
	testkit.EqualSlices(t, "newest", []string{alpha.firstRoute(old).ResentAs, alpha.firstRoute(second).ResentAs}, []string{third, third})
	runRounds(alpha, beta)
	wantConfirmedOnce(alpha, beta, third)
	testkit.Equal(t, "offered", nextID(t, beta.Agent("reviewer"), NextQuery{Thread: old}), third)
}

func TestMailThatIsNotReplaced(t *testing.T) {
	type step func(alpha, beta *testHost, id string)
	for name, c := range map[string]struct {
		before, after step // the expiry
		reason        string
	}{
		"discarded": {reason: "discarded", before: func(alpha, _ *testHost, _ string) {
			alpha.w.relay.changeMailOf(alpha, relay.MailDiscard)
			runRounds(alpha)
		}},
		"cancelled": {reason: "cancelled", before: func(alpha, _ *testHost, _ string) { alpha.cancelAll() }},
		"stopped":   {reason: "cancelled", after: func(alpha, _ *testHost, id string) { alpha.stop([]string{id}) }},
		"unpaired":  {reason: "no longer paired", after: func(alpha, beta *testHost, _ string) { alpha.remove(beta) }},
		"revoked": {reason: "has revoked beta", after: func(alpha, beta *testHost, _ string) {
			alpha.w.relay.revoke(beta)
			alpha.lookUpPeers()
		}},
		"handed over": {reason: "has received it", before: func(alpha, _ *testHost, _ string) { alpha.sql("UPDATE routes SET resend_at = 0") }},
		"unreadable": {reason: "cannot read", after: func(alpha, _ *testHost, id string) {
			alpha.sql("UPDATE messages SET envelope = x'00' WHERE id = ?", id)
		}},
		"ack lost in a restore": {reason: "may have reached beta", before: func(alpha, beta *testHost, _ string) {
			restore := alpha.w.relay.snapshot()
			runRounds(beta)
			restore()
			alpha.w.relay.newEpoch()
		}},
	} {
		t.Run(name, func(t *testing.T) {
			alpha, beta := relayOnlyPair(newWorld(t))
			id := alpha.sendByRelay(beta, "task")
			if c.before != nil {
				c.before(alpha, beta, id)
			}
			alpha.expireMail()
			plan := alpha.expiredMail()
			if c.after != nil {
				c.after(alpha, beta, id)
			}
			testkit.Equal(t, "eligible or resent", len(alpha.expiredMail())+len(alpha.resend(plan)), 0)
			alpha.w.clock.Advance(16 * 24 * time.Hour)
			runRounds(alpha)
			testkit.Contains(t, "reason", testkit.Must(alpha.View().ExplainNoResend(t.Context(), id))["beta"], c.reason)
		})
	}
}

// The notice can arrive before the message is pushed again, as when that push fails.
func TestNoticeFromALaterEpochIsNoProof(t *testing.T) {
	w := newWorld(t)
	alpha, beta := relayOnlyPair(w)
	id := alpha.sendByRelay(beta, "task")
	testkit.NoError(t, alpha.db.Write(t.Context(), func(t *hostdb.Tx) error {
		if err := hostdb.SetEpoch(t, w.relay.url, "later"); err != nil {
			return err
		}
		return alpha.markExpired(t, id, "beta")
	}))
	testkit.Equal(t, "eligible", len(alpha.expiredMail()), 0)
	testkit.Contains(t, "reason", testkit.Must(alpha.View().ExplainNoResend(t.Context(), id))["beta"], "may have reached")
	testkit.Equal(t, "advice to resend", strings.Contains(alpha.alertText("builder"), "resend") || alpha.doctorMentions("--expired"), false)
}

func TestCancellationAlsoCoversTheCopiesThatHadExpired(t *testing.T) {
	alpha, _, id := newExpiredTask(t)
	pair(alpha, alpha.w.host("gamma"), false)
	testkit.NoError(t, alpha.db.Write(t.Context(), func(t *hostdb.Tx) error { return hostdb.QueueMail(t, id, "gamma", []string{"owner@gamma"}) }))
	testkit.Equal(t, "eligible before", len(alpha.expiredMail()), 1)
	alpha.cancelAll()
	testkit.Equal(t, "eligible after", len(alpha.expiredMail()), 0)
}

func TestReceiptWinsOverAnExpiryNotice(t *testing.T) {
	for name, beforeReceipt := range map[string]func(alpha *testHost){
		"not resent": func(*testHost) {},
		"queued": func(alpha *testHost) {
			alpha.replaceExpiredMail()
			alpha.sql("UPDATE outbox SET next_at = next_at + 3000000")
		},
		"at the relay": func(alpha *testHost) { alpha.replaceExpiredMail(); runRounds(alpha) },
		"expired too":  func(alpha *testHost) { alpha.replaceExpiredMail(); runRounds(alpha); alpha.expireMail() },
	} {
		t.Run(name, func(t *testing.T) {
			alpha, beta, old := newUnackedTask(t)
			beforeReceipt(alpha)
			plan := alpha.expiredMail()
			runRounds(beta, alpha)
			wantConfirmedOnce(alpha, beta, old)
			testkit.Equal(t, "resent or waiting", len(alpha.resend(plan))+len(alpha.expiredMail())+alpha.outbox(), 0)
			testkit.Equal(t, "doctor warns", alpha.doctorMentions("expired at"), false)
			reviewer := beta.Agent("reviewer")
			testkit.Equal(t, "first offer", nextID(t, reviewer, NextQuery{Thread: old}), old)
			testkit.Equal(t, "second offer", nextID(t, reviewer, NextQuery{Thread: old}), "")
		})
	}
}

func TestReplacementOfPrunedMailIsAcked(t *testing.T) {
	alpha, beta, old := newUnackedTask(t)
	testkit.Must(beta.Ack(t.Context(), "reviewer", old, "", ""))
	beta.prune(-time.Second)
	beta.sql("DELETE FROM receipts_out") // as if they had expired
	id := alpha.replaceExpiredMail()
	runRounds(alpha, beta)
	c := alpha.confirmation(id, "reviewer@beta")
	testkit.Equal(t, "receipt", c.State+": "+c.Note, "acked: "+old+" had already arrived")
	testkit.Equal(t, "the original's state", alpha.routeState(old), "confirmed")
}

func TestStopCoversTheOriginalAndItsReplacement(t *testing.T) {
	t.Run("by the old ID", func(t *testing.T) {
		alpha, beta, old := newExpiredTask(t)
		alpha.replaceExpiredMail()
		runRounds(alpha, beta)
		testkit.Equal(t, "outcomes", alpha.stop([]string{old}, beta), "beta not-delivered, beta stopped")
	})
	t.Run("by the new ID", func(t *testing.T) {
		alpha, beta, _ := newUnackedTask(t)
		id := alpha.replaceExpiredMail()
		runRounds(alpha, beta)
		testkit.Equal(t, "outcomes", alpha.stop([]string{id}, beta), "beta finished, beta stopped")
	})
}

func TestWaitForTheOldIDGetsTheReplyToTheNewOne(t *testing.T) {
	alpha, beta, old := newExpiredTask(t)
	ctx, builder := t.Context(), alpha.Agent("builder")
	alpha.wantWaitsToEnd(old, "agentmbx resend "+old)
	id := alpha.replaceExpiredMail()
	alpha.wantWaitsToEnd(old, "")
	runRounds(alpha, beta)
	reply := testkit.Must(beta.reply(ctx, "reviewer", id, StateRead, Draft{})).ID
	runRounds(beta, alpha)
	testkit.NoError(t, builder.ReserveReplies(ctx, "client", old))
	testkit.Equal(t, "offered to another worker", nextID(t, builder, NextQuery{}), "")
	testkit.Equal(t, "reply", testkit.Must(builder.WaitForReply(ctx, old, afterEachCheck(alpha))).ID, reply)
	hint := testkit.Must(builder.ExplainNoMail(ctx, old))
	testkit.Equal(t, hint, strings.Contains(hint, "already answered by "+reply), true)
}
