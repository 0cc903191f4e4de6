package host

import (
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// ackAll acks the open mail of a mailbox.
func (h *testHost) ackAll(mailbox string) {
	ctx := h.w.t.Context()
	for _, m := range testkit.Must(h.Inbox(ctx, mailbox, "", false, 1000)) {
		testkit.Must(h.Ack(ctx, mailbox, m.ID, "", ""))
	}
}

// pairWithoutMail is relayOnlyPair, after its first message was acked and pruned.
func pairWithoutMail(w *world) (alpha, beta *testHost) {
	alpha, beta = relayOnlyPair(w)
	beta.ackAll("reviewer")
	runRounds(beta, alpha)
	testkit.Equal(w.t, "pruned", alpha.prune(0).Removed+beta.prune(0).Removed, 2)
	return alpha, beta
}

func TestPruneKeepsFailedMailUntilItsAlertIsAcked(t *testing.T) {
	remove := func(h *testHost) { testkit.Must(h.Remove(t.Context(), "beta")) }
	for name, c := range map[string]struct {
		messages int64
		fail     func(alpha, beta *testHost)
	}{
		"expired": {2, func(alpha, _ *testHost) { alpha.tick(); alpha.expireMail() }},
		"unconfirmed": {1, func(alpha, _ *testHost) {
			alpha.tick()
			alpha.w.clock.Advance(16 * day)
			runRounds(alpha)
		}},
		"discarded": {25, func(alpha, _ *testHost) {
			alpha.tick()
			alpha.w.relay.changeMailOf(alpha, relay.MailDiscard)
			runRounds(alpha)
		}},
		"queued for a removed peer":       {1, func(alpha, _ *testHost) { remove(alpha) }},
		"much queued for a removed peer":  {maxAlerts + 1, func(alpha, _ *testHost) { remove(alpha) }},
		"at the relay for a removed peer": {2, func(alpha, _ *testHost) { alpha.tick(); remove(alpha) }},
		"not acked by a removed peer":     {2, func(alpha, beta *testHost) { runRounds(alpha, beta); remove(alpha) }},
	} {
		t.Run(name, func(t *testing.T) {
			alpha, beta := pairWithoutMail(newWorld(t))
			for range c.messages {
				alpha.send(beta, "report")
			}
			c.fail(alpha, beta)
			pruned := alpha.prune(-time.Second)
			testkit.Equal(t, "kept", pruned.Kept.Failed, c.messages)
			testkit.Equal(t, "removed", pruned.Removed, 0)
			alpha.ackAll("builder")
			alpha.prune(-time.Second)
			testkit.Equal(t, "messages after the ack", alpha.count("messages"), 0)
		})
	}
}

func TestPruneKeepsMailForAnUnknownName(t *testing.T) {
	alpha, beta := pairWithoutMail(newWorld(t))
	alpha.sendBytes(1, "mistyped")
	testkit.Must(alpha.Send(t.Context(), Draft{To: []string{"owner@beta", "mistyped"}, Subject: "s"}))
	runRounds(alpha, beta)
	beta.ackAll("owner")
	runRounds(beta, alpha)
	testkit.Equal(t, "kept", alpha.prune(-time.Second).Kept.Failed, 2)
}

func TestAlertKeepsOnlyItsOwnMessage(t *testing.T) {
	alpha, beta := pairWithoutMail(newWorld(t))
	first := alpha.sendByRelay(beta, "first")
	second := testkit.Must(alpha.Send(t.Context(), Draft{From: "builder", To: []string{"reviewer@beta"}, Subject: "second", Thread: first})).ID
	alpha.tick()
	alpha.expireMail()
	alpha.sql("UPDATE deliveries SET state = 'acked' WHERE msg IN (SELECT id FROM messages WHERE subject GLOB '*: first')")
	testkit.Equal(t, "removed, with its alert", alpha.prune(-time.Second).Removed, 2)
	testkit.Equal(t, "the message that can be resent", alpha.expiredMail()[0].ID, second)
}

func TestPruneKeepsTasksThatAreOpenAtTheirRecipient(t *testing.T) {
	alpha, beta := pairWithoutMail(newWorld(t))
	ctx, parent := t.Context(), alpha.send(beta, "parent")
	sent := []string{parent}
	for _, kind := range []string{"message", "task", "reply", "status", "alert"} {
		for _, d := range []Draft{{}, {NeedsReply: true}, {ReplyTo: parent}} {
			d.To, d.Subject, d.Kind = []string{"reviewer@beta"}, "s", kind
			sent = append(sent, testkit.Must(alpha.Send(ctx, d)).ID)
		}
	}
	runRounds(alpha, beta)
	pruned := alpha.prune(-time.Second)
	testkit.Equal(t, "kept", pruned.Kept.OpenTasks, int64(len(sent))-pruned.Removed)
	for _, id := range sent {
		m := testkit.Must(beta.Read(ctx, "reviewer", id))
		testkit.Equal(t, "kept a "+m.Kind, alpha.queryValue[int]("SELECT count(*) FROM messages WHERE id = ?", id) == 1, m.IsTask())
	}
	beta.ackAll("reviewer")
	runRounds(beta, alpha)
	testkit.Equal(t, "removed after the acks", alpha.prune(-time.Second).Removed, pruned.Kept.OpenTasks)
}

func TestPruneKeepsATaskThatWasHandedOver(t *testing.T) {
	alpha, beta := newWorld(t).pairedHosts(true)
	task := alpha.send(beta, "task")
	alpha.tick()
	testkit.Equal(t, "state", alpha.routeState(task), "handed-over")
	testkit.Equal(t, "kept", alpha.prune(-time.Second).Kept.OpenTasks, 1)
}

func TestPruneOptions(t *testing.T) {
	alpha, beta := pairWithoutMail(newWorld(t))
	alpha.sendByRelay(beta, "expired")
	alpha.expireMail()
	alpha.send(beta, "open at beta")
	runRounds(beta, alpha, beta)
	alpha.send(beta, "queued")
	prune := func(p PruneOptions) Pruned {
		p.Age = -time.Second
		return testkit.Must(Prune(t.Context(), alpha.opts, p))
	}
	planned := prune(PruneOptions{Unfinished: true, DryRun: true})
	testkit.Equal(t, "planned", planned.Removed, 2)
	testkit.Equal(t, "removed by default", prune(PruneOptions{}).Removed, 0)
	planned.DryRun = false
	testkit.Equal(t, "result", prune(PruneOptions{Unfinished: true}), planned)
	testkit.Equal(t, "the alert and the queued message", alpha.count("messages"), 2)
}
