package host

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const day = 24 * time.Hour

func TestExpiryNotices(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.enrolledPair()
	m1 := alpha.sendByRelay(beta, "m1")

	// A notice from the relay's own sweep.
	w.clock.Advance(14*day + time.Second)
	testkit.Equal(t, "notices of the sweep", testkit.Must(w.relay.Relay.Sweep(context.Background())).Notices, 1)
	testkit.Equal(t, "notices taken", alpha.tick().Relay.Notices, 1)
	testkit.Equal(t, "state", alpha.sentState(m1), "expired")
	testkit.Equal(t, "alerts", strings.Join(alpha.alerts("builder"), "; "), "Undelivered to beta: m1")
	testkit.Equal(t, "bytes kept", alpha.count("wires"), 0)
	testkit.Equal(t, "quarantine", alpha.count("quarantine"), 0)
	testkit.Equal(t, "route", testkit.Must(alpha.SentMail(context.Background(), m1)).Routes[0].State, "undelivered")
	testkit.Equal(t, "received later", beta.tick().Relay.Received, 0)
	w.clock.Advance(3 * day) // past the deadline
	testkit.Equal(t, "unconfirmed later", alpha.tick().Unconfirmed, 0)
	testkit.Equal(t, "inbox later", beta.inbox(), 0)

	// A notice for mail that is already confirmed.
	m2 := alpha.sendByRelay(beta, "m2")
	beta.tick()
	beta.tick()
	alpha.tick()
	testkit.Equal(t, "state before", alpha.sentState(m2), "settled")
	w.relay.plantNotice(w.relay.Key, alpha, m2, beta.Key())
	testkit.Equal(t, "notices taken", alpha.tick().Relay.Notices, 1)
	testkit.Equal(t, "state", alpha.sentState(m2), "settled")
	testkit.Equal(t, "alerts", len(alpha.alerts("builder")), 1)
	testkit.Equal(t, "quarantine", alpha.count("quarantine"), 0)

	// A notice signed with another key.
	m3 := alpha.sendByRelay(beta, "m3")
	w.relay.plantNotice(testkit.Must(wire.GenerateKey()), alpha, m3, beta.Key())
	testkit.Equal(t, "quarantined", alpha.tick().Relay.Quarantined, 1)
	testkit.Equal(t, "reason", alpha.quarantineReason(), "rejected:bad expiry notice")
	testkit.Equal(t, "state", alpha.sentState(m3), "relay-accepted")
	testkit.Equal(t, "bytes kept", alpha.count("wires"), 1)
	testkit.Equal(t, "alerts", len(alpha.alerts("builder")), 1)

	// A notice for mail that is waiting to be pushed again.
	m4 := alpha.sendByRelay(beta, "m4")
	w.relay.newEpoch()
	alpha.tick()
	alpha.sql("UPDATE outbox SET next_at = ?", w.clock.Now().Add(time.Hour).UnixMilli())
	testkit.Equal(t, "state before", alpha.sentState(m4), "repush")
	testkit.Equal(t, "outbox before", alpha.outbox(), 2)
	w.relay.plantNotice(w.relay.Key, alpha, m4, beta.Key())
	alpha.tick()
	testkit.Equal(t, "state", alpha.sentState(m4), "expired")
	testkit.Equal(t, "outbox", alpha.queryValue[string]("SELECT group_concat(msg) FROM outbox"), m3)
	testkit.Equal(t, "alerts", strings.Join(alpha.alerts("builder"), "; "), "Undelivered to beta: m1; Undelivered to beta: m4")
}

// An expiry notice affects only the row that matches both its message and its target.
func TestNoticeForAnotherTarget(t *testing.T) {
	w := newWorld(t)
	alpha, beta, gamma := w.host("alpha"), w.host("beta"), w.host("gamma")
	pair(alpha, beta, false)
	pair(alpha, gamma, false)
	beta.tick()
	gamma.tick()
	s := testkit.Must(alpha.Send(context.Background(), Draft{From: "builder", To: []string{"reviewer@beta", "reviewer@gamma"}, Subject: "both"}))
	alpha.lanFailedTwice()
	testkit.Equal(t, "accepted", alpha.relayPassOnly().Accepted, 2)

	w.relay.plantNotice(w.relay.Key, alpha, s.ID, testkit.Must(wire.GenerateKey()).Public())
	testkit.Equal(t, "for an unknown key: notices", alpha.relayPassOnly().Notices, 1)
	testkit.Equal(t, "for an unknown key: open rows", alpha.queryValue[int64]("SELECT count(*) FROM relay_sent WHERE state = 'relay-accepted'"), 2)

	w.relay.plantNotice(w.relay.Key, alpha, s.ID, gamma.Key())
	testkit.Equal(t, "for gamma: notices", alpha.relayPassOnly().Notices, 1)
	testkit.Equal(t, "for gamma: state", alpha.queryValue[string]("SELECT state FROM relay_sent WHERE fold = 'gamma'"), "expired")
	testkit.Equal(t, "for gamma: beta's state", alpha.queryValue[string]("SELECT state FROM relay_sent WHERE fold = 'beta'"), "relay-accepted")
	testkit.Equal(t, "alerts", strings.Join(alpha.alerts("builder"), "; "), "Undelivered to gamma: both")
	testkit.Equal(t, "beta received", beta.tick().Relay.Received, 1)
}

//test:slow
func TestRepushRules(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.enrolledPair()
	msg := alpha.sendByRelay(beta, "hello")

	// Prune keeps mail that the relay holds, however old it is.
	alpha.sql("UPDATE messages SET at = ?", w.clock.Now().Add(-30*day).UnixMilli())
	p := alpha.prune(7 * day)
	testkit.Equal(t, "removed", p.Removed, 0)
	testkit.Equal(t, "kept, outbox", p.Kept.Outbox, 1)

	// The LAN and the relay are both down for four days. The 72-hour limit does not apply to
	// mail that a relay once accepted.
	beta.receiveSilently()
	w.relay.wipe()
	alpha.relayPassOnly()
	w.relay.Stop()
	beta.lanUp.Store(false)
	alpha.tick() // fails and postpones the row
	alpha.sql("UPDATE outbox SET queued_at = ?", w.clock.Now().Add(-4*day).UnixMilli())
	r := alpha.tick()
	testkit.Equal(t, "sent", r.LAN.Sent, 0)
	testkit.Equal(t, "failed", r.LAN.Failed+r.LAN.Rejected+r.GivenUp+r.Relay.Failed, 0)
	testkit.Equal(t, "outbox", alpha.outbox(), 1)
	testkit.Equal(t, "row", alpha.queryValue[string]("SELECT state FROM outbox"), "repush")
	testkit.Equal(t, "alerts", len(alpha.alerts("builder")), 0)
	p = alpha.prune(day)
	testkit.Equal(t, "pruned", p.Removed, 0)
	testkit.Equal(t, "kept, outbox", p.Kept.Outbox, 1)

	// The deadline set when the relay accepted the mail still applies.
	deadline := alpha.queryValue[int64]("SELECT deadline FROM relay_sent")
	if limit := w.clock.Now().Add(14*day + 24*time.Hour + time.Minute).UnixMilli(); deadline > limit {
		t.Errorf("deadline: got %d; want at most %d", deadline, limit)
	}
	alpha.tickHourlyFor(time.Duration(deadline-1-w.clock.Now().UnixMilli()) * time.Millisecond)
	r = alpha.tick()
	testkit.Equal(t, "before: unconfirmed", r.Unconfirmed, 0)
	testkit.Equal(t, "before: outbox", alpha.outbox(), 1)
	testkit.Equal(t, "before: alerts", len(alpha.alerts("builder")), 0)
	w.clock.Set(time.UnixMilli(deadline + 1))
	testkit.Equal(t, "after: unconfirmed", alpha.tick().Unconfirmed, 1)
	testkit.Equal(t, "after: state", alpha.sentState(msg), "unconfirmed")
	testkit.Equal(t, "after: outbox", alpha.outbox(), 0)
	testkit.Equal(t, "after: alerts", strings.Join(alpha.alerts("builder"), "; "), "Undelivered/unconfirmed to beta: hello")

	// The host has given up, so the message can be pruned once its alert is acked.
	alpha.ackAll("builder")
	testkit.Equal(t, "pruned later", alpha.prune(day).Removed, 1)
}

func TestRepushConfirmedByAReceipt(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.enrolledPair()
	msg := alpha.sendByRelay(beta, "hello")
	beta.relayPassOnly() // queues a receipt
	w.relay.newEpoch()
	alpha.relayPassOnly()
	testkit.Equal(t, "state before", alpha.sentState(msg), "repush")
	alpha.sql("UPDATE outbox SET next_at = ?", w.clock.Now().Add(time.Hour).UnixMilli())

	testkit.Equal(t, "receipts sent", beta.relayPassOnly().ReceiptsSent, 1)
	testkit.Equal(t, "receipts applied", alpha.relayPassOnly().Receipts, 1)
	testkit.Equal(t, "state", alpha.sentState(msg), "settled")
	testkit.Equal(t, "outbox", alpha.outbox(), 0)
	testkit.Equal(t, "bytes kept", alpha.count("wires"), 0)
	testkit.Equal(t, "unconfirmed", alpha.tick().Unconfirmed, 0)
}

func TestPrunedMailComesOnceMore(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.enrolledPair()
	msg := alpha.sendByRelay(beta, "hello")
	b := w.relay.backup("")

	testkit.Equal(t, "received", beta.relayPassOnly().Received, 1)
	beta.relayPassOnly() // sends its receipt
	testkit.Must(beta.Ack(context.Background(), "reviewer", msg, "", ""))
	w.clock.Advance(time.Second)
	testkit.Equal(t, "pruned", beta.prune(0).Removed, 1)
	pruned := w.clock.Now()

	w.relay.Stop()
	w.relay.restoreFile(b.File)
	w.relay.Start()
	testkit.Equal(t, "relay holds it again", w.relay.queued(beta), 1)
	r := beta.tick()
	testkit.Equal(t, "stored", r.Relay.Received, 0)
	testkit.Equal(t, "duplicates", r.Relay.Duplicates, 1)
	testkit.Equal(t, "messages", beta.queryValue[int64]("SELECT count(*) FROM messages WHERE origin <> ''"), 0)
	testkit.Equal(t, "inbox", beta.inbox(), 0)
	testkit.Equal(t, "relay holds", w.relay.queued(beta), 0)

	for _, c := range []struct {
		name string
		age  time.Duration
		kept int
	}{
		{"20 days", 20 * day, 1},
		{"21 days", 21 * day, 1},
		{"22 days", 22 * day, 1},
	} {
		w.clock.Set(pruned.Add(c.age))
		beta.tick()
		testkit.Equal(t, c.name+": tombstones", beta.count("pruned_ids"), c.kept)
	}
}

func TestRepushRowsOnTheLAN(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.pairedHosts(true)
	beta.lanUp.Store(false)
	beta.tick()
	wrong := alpha.sendByRelay(beta, "wrong key")
	right := alpha.sendByRelay(beta, "right key")
	w.relay.wipe() // before beta has pulled either message
	alpha.relayPassOnly()
	w.relay.Stop()
	beta.lanUp.Store(true)
	testkit.Equal(t, "rows to push again", alpha.queryValue[int64]("SELECT count(*) FROM outbox WHERE state = 'repush'"), 2)
	testkit.Equal(t, "LAN deliveries while the relay is set", alpha.tick().LAN, LANReport{})
	alpha.Host.opts.RelayURL = ""
	testkit.NoError(t, alpha.reloadSettings(t.Context()))

	other := testkit.Must(wire.GenerateEncKey()).Public()
	alpha.sql("UPDATE peers SET enc_key = ?", other[:])
	alpha.sql("UPDATE outbox SET next_at = ? WHERE msg = ?", w.clock.Now().Add(time.Hour).UnixMilli(), right)
	testkit.Equal(t, "rejected", alpha.tick().LAN.Rejected, 1)
	testkit.Equal(t, "state", alpha.sentState(wrong), "rejected")
	testkit.Equal(t, "outbox", alpha.queryValue[int64]("SELECT count(*) FROM outbox WHERE msg = ?", wrong), 0)
	testkit.Equal(t, "alerts", strings.Join(alpha.alerts("builder"), "; "), "Undelivered to beta: wrong key")
	testkit.Contains(t, "alert", alpha.alertText("builder"), "undecryptable body")
	testkit.Equal(t, "inbox", beta.inbox(), 0)

	testkit.NoError(t, alpha.fetchEncKeyOf(context.Background(), "beta"))
	w.clock.Advance(time.Hour)
	testkit.Equal(t, "sent", alpha.tick().LAN.Sent, 1)
	testkit.Equal(t, "state", alpha.sentState(right), "settled")
	testkit.Equal(t, "outbox", alpha.outbox(), 0)
	testkit.Equal(t, "inbox", beta.inbox(), 1)
	testkit.Equal(t, "bytes kept", alpha.count("wires"), 0)
	testkit.Equal(t, "alerts", len(alpha.alerts("builder")), 1)

	var warned []string
	for _, c := range Doctor(context.Background(), alpha.opts).Checks {
		if c.Level == LevelWarn && strings.Contains(c.Text, "1 resent message rejected") {
			warned = append(warned, c.Fix)
		}
	}
	testkit.Equal(t, "warnings about it", len(warned), 1)
	testkit.Equal(t, "each with a fix", strings.Join(warned, "") != "", true)
}
