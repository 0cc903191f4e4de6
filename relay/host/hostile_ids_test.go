package host

import (
	"context"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// A host that receives a copy of a message learns its ID. If it sends its own mail under
// that ID, earlier or later, the original must still be delivered, confirmed and pruned as
// usual.
func TestIDsOfOthersMail(t *testing.T) {
	for name, c := range map[string]struct {
		overRelay bool
		first     bool   // the rogue's message arrives first
		to        string // recipient of the rogue's message
		kept      int    // stored copies of the rogue's message
	}{
		"earlier, to the same mailbox":                   {false, true, "reviewer@beta", 1},
		"earlier, to an unknown mailbox":                 {false, true, "nobody-here", 0},
		"later":                                          {false, false, "reviewer@beta", 1},
		"later, to an unknown mailbox":                   {false, false, "nobody-here", 0},
		"earlier, to the same mailbox, over the relay":   {true, true, "reviewer@beta", 1},
		"earlier, to an unknown mailbox, over the relay": {true, true, "nobody-here", 0},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			alpha, beta := w.host("alpha"), w.host("beta")
			pair(alpha, beta, !c.overRelay)
			mallory := w.rogue("mallory", alpha, beta)
			beta.tick()
			alpha.tick()
			// Send to both, so that mallory knows the ID before beta has the message.
			s, err := alpha.Send(context.Background(), Draft{From: "builder", To: []string{"reviewer@beta", "reviewer@mallory"}, Subject: "real", Body: "the body of real"})
			testkit.NoError(t, err)
			e := mallory.Draft(wireHost(beta), "squatted", "squatted")
			e.ID, e.Thread, e.To = s.ID, s.ID, []string{c.to}
			squatted := testkit.Must(wire.Seal(e, wireHost(beta).Enc.Public(), mallory.Key, mallory.Name))
			squat := func() {
				testkit.Equal(t, "mallory's own", mallory.sendEnvelopes(beta, squatted)[0], "accepted")
				testkit.Equal(t, "mallory's own again", mallory.sendEnvelopes(beta, squatted)[0], "duplicate")
			}
			if c.first {
				squat()
			}
			for range 3 {
				alpha.lanFailedTwice()
				alpha.tick()
				beta.tick()
			}
			if !c.first {
				squat()
			}
			real := "m.origin = 'alpha' AND d.mailbox = 'reviewer'"
			testkit.Equal(t, "alpha's message", int(beta.queryValue[int64]("SELECT count(*) FROM deliveries d JOIN messages m ON m.id = d.msg WHERE "+real)), 1)
			testkit.Equal(t, "mallory's", int(beta.queryValue[int64]("SELECT count(*) FROM messages WHERE origin = 'mallory'")), c.kept)
			testkit.Equal(t, "quarantine", beta.count("quarantine"), 0)

			// Each message can be read and acked by the ID that the inbox shows, while
			// receipts use the sender's ID.
			inbox := testkit.Must(beta.Inbox(context.Background(), "reviewer", "", false, 10))
			testkit.Equal(t, "inbox", len(inbox), 1+c.kept)
			for _, m := range inbox {
				full := testkit.Must(beta.Read(context.Background(), "reviewer", m.ID))
				testkit.Equal(t, "from and body", full.From == "builder@alpha", full.Body == "the body of real")
				testkit.Must(beta.Ack(context.Background(), "reviewer", m.ID, "", ""))
				if full.From == "builder@alpha" {
					response, err := beta.Send(context.Background(), Draft{From: "reviewer", To: []string{"builder@alpha"}, Subject: "re", Body: "the body of re", ReplyTo: m.ID})
					testkit.NoError(t, err)
					testkit.Equal(t, "thread of the reply", testkit.Must(beta.SentMail(context.Background(), response.ID)).Thread, s.ID)
					testkit.Equal(t, "ReplyTo of the reply", testkit.Must(beta.SentMail(context.Background(), response.ID)).ReplyTo, s.ID)
				}
			}
			for range 4 {
				beta.sql("UPDATE receipts_out SET attempts = 2, next_at = 0 WHERE fold = 'alpha'")
				beta.tick()
				alpha.tick()
			}
			testkit.Equal(t, "alpha sees", alpha.queryValue[string]("SELECT state FROM confirmations WHERE msg = ? AND fold = 'beta'", s.ID), "acked")
			testkit.Equal(t, "alerts", len(alpha.alerts("builder")), 0)

			// After pruning, each sender's message is still recognised as a duplicate.
			w.clock.Advance(10 * 24 * time.Hour)
			beta.sql("DELETE FROM outbox") // the replies are irrelevant here
			testkit.Equal(t, "pruned", testkit.Must(beta.pruneMail(context.Background(), PruneOptions{Age: 24 * time.Hour})).Kept.Open, int64(0))
			testkit.Equal(t, "mallory's own after that", mallory.sendEnvelopes(beta, squatted)[0], "duplicate")
			again := alpha.queryValue[[]byte]("SELECT envelope FROM messages WHERE id = ?", s.ID)
			resealed := testkit.Must(wire.Seal(testkit.Must(wire.ParseEnvelope(again)), wireHost(beta).Enc.Public(), wireHost(alpha).Key, "alpha"))
			testkit.NoError(t, beta.db.Write(context.Background(), func(t2 *hostdb.Tx) error {
				_, result, err := beta.receiveEnvelope(t2, resealed, "alpha", false)
				testkit.Equal(t, "alpha's after that", result, "duplicate")
				return err
			}))
		})
	}
}

// A peer that replies with the ID of the message that it received does not affect the original.
func TestOwnIDComesBack(t *testing.T) {
	w := newWorld(t)
	alpha := w.host("alpha")
	mallory := w.rogue("mallory", alpha)
	s, err := alpha.Send(context.Background(), Draft{From: "builder", To: []string{"reviewer@mallory", "builder@alpha"}, Subject: "real", Body: "the body of real"})
	testkit.NoError(t, err)
	alpha.tick()
	e := mallory.Draft(wireHost(alpha), "echo", "echo")
	e.ID, e.To = s.ID, []string{"builder@alpha"}
	testkit.Equal(t, "result", mallory.sendEnvelopes(alpha, testkit.Must(wire.Seal(e, wireHost(alpha).Enc.Public(), mallory.Key, mallory.Name)))[0], "accepted")
	inbox := testkit.Must(alpha.Inbox(context.Background(), "builder", "", true, 10))
	testkit.Equal(t, "both are there", len(inbox), 2)
	testkit.Equal(t, "its own is as it was", testkit.Must(alpha.SentMail(context.Background(), s.ID)).Subject, "real")
	testkit.Equal(t, "the local copy", testkit.Must(alpha.Read(context.Background(), "builder", s.ID)).Subject, "real")
	testkit.Equal(t, "confirmed by it", mallory.sendReceipts(alpha, receiptOf(mallory.Key, s.ID, "reviewer@mallory", "read", 9))[0], "accepted")
}
