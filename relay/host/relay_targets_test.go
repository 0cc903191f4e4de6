package host

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// A message for several recipients on one host is pushed as one item with one target, and
// delivered once to each.
func TestOneItemForSeveralRecipientsOnAHost(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.enrolledPair()
	to := []string{"reviewer@beta", "tester@beta", "reviewer@BETA", "reviewer@beta"}
	s := testkit.Must(alpha.Send(context.Background(), Draft{From: "builder", To: to, Subject: "both"}))
	testkit.Equal(t, "outbox", alpha.outbox(), 1)
	alpha.lanFailedTwice()
	pushed := w.relay.pushes()
	testkit.Equal(t, "accepted", alpha.relayPassOnly().Accepted, 1)
	testkit.Equal(t, "items", len(pushed()), 1)
	testkit.Equal(t, "targets", strings.Join(pushed()[s.ID], " "), beta.Key().String())
	testkit.Equal(t, "relay holds", w.relay.queued(beta), 1)

	testkit.Equal(t, "received", beta.tick().Relay.Received, 1)
	testkit.Equal(t, "deliveries", beta.queryValue[string]("SELECT group_concat(mailbox, ' ') FROM (SELECT mailbox FROM deliveries WHERE msg = ? ORDER BY mailbox)", s.ID), "reviewer tester")
	testkit.Equal(t, "receipts", beta.tick().Relay.ReceiptsSent, 2)
	testkit.Equal(t, "receipts applied", alpha.tick().Relay.Receipts, 2)
	testkit.Equal(t, "state", alpha.sentState(s.ID), "settled")
	testkit.Equal(t, "confirmations", alpha.count("confirmations"), 2)
}

// However a message is addressed, the relay sees only host keys that the sender has pinned.
func TestRelayIsAskedForPinnedKeysOnly(t *testing.T) {
	for _, c := range []struct {
		name  string
		to    []string
		local string // receiving mailboxes at alpha
		hosts string // target hosts
		beta  string // receiving mailboxes at beta
		gamma string
	}{
		{"everyone", []string{"*"}, "helper owner reviewer", "beta gamma", "owner reviewer tester", "owner tester"},
		{"a role", []string{"role:checks"}, "helper", "beta gamma", "tester", ""},
		{"a bare name that is here", []string{"reviewer"}, "reviewer", "", "", ""},
		{"a bare name that is not here", []string{"tester"}, "", "beta gamma", "tester", "tester"},
		{"a bare name that is here, and an address", []string{"reviewer", "tester@beta"}, "reviewer", "beta", "tester", ""},
		{"an address here, and one there", []string{"tester@alpha", "tester@gamma"}, "tester", "gamma", "", "tester"},
	} {
		t.Run(c.name, func(t *testing.T) {
			ctx := context.Background()
			w := newWorld(t)
			alpha, beta, gamma := w.host("alpha"), w.host("beta"), w.host("gamma")
			pair(alpha, beta, false)
			pair(alpha, gamma, false)
			testkit.NoError(t, alpha.AddMailbox(ctx, "reviewer", nil))
			testkit.NoError(t, alpha.AddMailbox(ctx, "helper", []string{"checks", "builds"}))
			testkit.NoError(t, beta.AddMailbox(ctx, "reviewer", []string{"builds"}))
			testkit.NoError(t, beta.AddMailbox(ctx, "tester", []string{"checks"}))
			testkit.NoError(t, gamma.AddMailbox(ctx, "tester", nil))
			beta.tick()
			gamma.tick()

			s := testkit.Must(alpha.Send(ctx, Draft{From: "builder", To: c.to, Subject: "hello"}))
			slices.Sort(s.Local)
			testkit.Equal(t, "local", strings.Join(s.Local, " "), c.local)
			testkit.Equal(t, "hosts", strings.Join(s.Hosts, " "), c.hosts)
			alpha.lanFailedTwice()
			pushed := w.relay.pushes()
			alpha.relayPassOnly()

			names := map[string]string{beta.Key().String(): "beta", gamma.Key().String(): "gamma"}
			var targets []string
			for id, keys := range pushed() {
				testkit.Equal(t, "item", id, s.ID)
				for _, k := range keys {
					if names[k] == "" {
						t.Errorf("got a push for %s; want pinned keys only", k)
					}
					targets = append(targets, names[k])
				}
			}
			slices.Sort(targets)
			testkit.Equal(t, "targets", strings.Join(targets, " "), c.hosts)
			testkit.Equal(t, "outbox", alpha.outbox(), 0)

			beta.tick()
			gamma.tick()
			const boxes = "SELECT coalesce(group_concat(mailbox, ' '), '') FROM (SELECT mailbox FROM deliveries WHERE msg = ? ORDER BY mailbox)"
			testkit.Equal(t, "at beta", beta.queryValue[string](boxes, s.ID), c.beta)
			testkit.Equal(t, "at gamma", gamma.queryValue[string](boxes, s.ID), c.gamma)
			testkit.Equal(t, "in quarantine", beta.count("quarantine")+gamma.count("quarantine"), 0)
		})
	}
}

// If a peer rotates its keys after mail was sealed but before it reached the relay, the
// mail is sealed again for the new key.
func TestPeerRotatesBeforeThePush(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.enrolledPair()
	msg := alpha.send(beta, "hello")
	alpha.lanFailedTwice()
	w.relay.on("POST", itemsPath, requestLost)
	alpha.relayPassOnly()
	first := alpha.queryValue[string]("SELECT hash FROM wires")
	w.relay.intercept(nil)

	rotate(t, beta, alpha)
	pushed := w.relay.pushes()
	testkit.Equal(t, "accepted", alpha.relayPassOnly().Accepted, 1)
	testkit.Equal(t, "targets", strings.Join(pushed()[msg], " "), beta.Key().String())
	testkit.Equal(t, "sealed again", alpha.queryValue[string]("SELECT hash FROM relay_sent") != first, true)
	testkit.Equal(t, "received", beta.tick().Relay.Received, 1)
	testkit.Equal(t, "in quarantine", beta.count("quarantine"), 0)
	beta.tick()
	alpha.tick()
	testkit.Equal(t, "state", alpha.sentState(msg), "settled")
}

// If the relay stored the item and only its response was lost, the item moves to the peer's
// new key. The newly sealed bytes then conflict with it, so the host pushes the original
// bytes again. One copy is delivered.
func TestPeerRotatesDuringAPush(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.enrolledPair()
	msg := alpha.send(beta, "hello")
	alpha.lanFailedTwice()
	w.relay.on("POST", itemsPath, responseLost)
	alpha.relayPassOnly()
	first := alpha.queryValue[string]("SELECT hash FROM wires")
	w.relay.intercept(nil)

	rotate(t, beta, alpha)
	r := alpha.relayPassOnly()
	testkit.Equal(t, "sealed again: accepted", r.Accepted, 0)
	testkit.Equal(t, "sealed again: rejected", r.Rejected, 1)
	testkit.Contains(t, "sealed again: reason", alpha.rowError(msg), "conflict")
	testkit.Equal(t, "original bytes: accepted", alpha.relayPassOnly().Accepted, 1)
	testkit.Equal(t, "original bytes: hash", alpha.queryValue[string]("SELECT hash FROM relay_sent"), first)
	testkit.Equal(t, "outbox", alpha.outbox(), 0)

	for range 3 {
		beta.tick()
		alpha.tick()
	}
	testkit.Equal(t, "inbox", beta.inbox(), 1)
	testkit.Equal(t, "in quarantine", beta.count("quarantine"), 0)
	testkit.Equal(t, "state", alpha.sentState(msg), "settled")
}

// rotate rotates h's keys and announces that to the relay and to peer.
func rotate(t *testing.T, h, peer *testHost) {
	t.Helper()
	testkit.Must(h.RotateKey(context.Background()))
	h.tick()
	results := testkit.Must(peer.Rotate(context.Background(), h.self.Keyring().Rotations))
	testkit.Equal(t, "rotation at the peer", strings.Join(results, " "), "rotated")
}

// Mail above the relay's size limit waits for the LAN. Its error keeps that reason even if
// the LAN attempt in the same tick fails too.
func TestMailOverTheRelaysLimitWaitsForTheLAN(t *testing.T) {
	w := newWorld(t, func(l *relay.Limits) { l.MaxItemBytes = 2000 })
	alpha, beta := w.enrolledPair()
	s := testkit.Must(alpha.Send(context.Background(), Draft{From: "builder", To: []string{"reviewer@beta"}, Subject: "large", Body: strings.Repeat("x", 2000)}))
	small := alpha.send(beta, "small")
	alpha.lanFailedTwice()

	pushed := w.relay.pushes()
	r := alpha.tick()
	testkit.Equal(t, "accepted", r.Relay.Accepted, 1)
	testkit.Equal(t, "failed", r.Relay.Failed, 1)
	testkit.Equal(t, "pushed", len(pushed()[s.ID])+10*len(pushed()[small]), 10)
	testkit.Equal(t, "outbox", alpha.outbox(), 1)
	reason := testkit.Must(alpha.SentMail(context.Background(), s.ID)).Routes[0].Error
	testkit.Contains(t, "reason", reason, "over the relay's limit of 2000 bytes")
	testkit.Contains(t, "reason", reason, "cannot be reached on the LAN")

	alpha.sql("UPDATE peers SET addr = ?", beta.addr)
	w.clock.Advance(hostdb.MaxBackoff)
	testkit.Equal(t, "sent over the LAN", alpha.tick().LAN.Sent, 1)
	beta.tick()
	testkit.Equal(t, "inbox", beta.inbox(), 2)
	testkit.Equal(t, "bytes kept", alpha.queryValue[int64]("SELECT count(*) FROM wires WHERE msg = ?", s.ID), 0)
}
