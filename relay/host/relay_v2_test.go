package host

//test:file core

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func TestMailOverTheRelayEndToEnd(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.enrolledPair()
	msg := alpha.send(beta, "hello")

	testkit.Equal(t, "a fresh row stays: accepted", alpha.relayPassOnly().Accepted, 0)
	testkit.Equal(t, "outbox", alpha.outbox(), 1)

	alpha.lanFailedTwice()
	testkit.Equal(t, "accepted", alpha.relayPassOnly().Accepted, 1)
	testkit.Equal(t, "outbox", alpha.outbox(), 0)
	testkit.Equal(t, "state", alpha.sentState(msg), "relay-accepted")

	r := beta.tick()
	testkit.Equal(t, "received", r.Relay.Received, 1)
	testkit.Equal(t, "inbox", beta.inbox(), 1)
	testkit.Equal(t, "queue after the ack", w.relay.queued(beta), 0)

	testkit.Equal(t, "receipts over the relay", beta.tick().Relay.ReceiptsSent, 1)

	r = alpha.tick()
	testkit.Equal(t, "receipts applied", r.Relay.Receipts, 1)
	testkit.Equal(t, "confirmations", alpha.queryValue[int64]("SELECT count(*) FROM confirmations"), 1)
	testkit.Equal(t, "state", alpha.sentState(msg), "settled")
	testkit.Equal(t, "unconfirmed", r.Unconfirmed, 0)
	testkit.Equal(t, "bytes kept", alpha.queryValue[int64]("SELECT count(*) FROM wires"), 0)
}

func TestPushResponseLostAfterTheCommit(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.enrolledPair()
	msg := alpha.send(beta, "hello")
	alpha.lanFailedTwice()

	w.relay.on("POST", itemsPath, responseLost)
	testkit.Equal(t, "accepted", alpha.relayPassOnly().Accepted, 0)
	testkit.Equal(t, "outbox", alpha.outbox(), 1)
	testkit.Equal(t, "bytes stored", alpha.count("wires"), 1)
	testkit.Equal(t, "relay holds", w.relay.queued(beta), 1)
	hash := alpha.queryValue[string]("SELECT hash FROM wires WHERE msg = ?", msg)

	w.relay.intercept(nil)
	testkit.Equal(t, "retry accepted", alpha.relayPassOnly().Accepted, 1)
	testkit.Equal(t, "hash", alpha.queryValue[string]("SELECT hash FROM relay_sent WHERE msg = ?", msg), hash)
	testkit.Equal(t, "outbox after the retry", alpha.outbox(), 0)
	testkit.Equal(t, "relay holds after the retry", w.relay.queued(beta), 1)
	testkit.Equal(t, "received", beta.tick().Relay.Received, 1)
}

func TestInvalidAcceptAndRefusal(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.enrolledPair()
	msg := alpha.send(beta, "hello")
	alpha.lanFailedTwice()

	w.relay.on("POST", itemsPath, alteringResult(func(r *pushResult, a wire.Accept) {
		r.Accept = []byte(strings.ReplaceAll(string(r.Accept), a.Targets[0].WireHash, wire.HashHex([]byte("other bytes"))))
	}))
	testkit.Equal(t, "accepted", alpha.relayPassOnly().Accepted, 0)
	testkit.Equal(t, "outbox", alpha.outbox(), 1)
	testkit.Equal(t, "relay_sent", alpha.count("relay_sent"), 0)

	w.relay.intercept(nil)
	testkit.Must(w.relay.Relay.RevokeHost(context.Background(), beta.Key(), relay.Action{Actor: "test"}))
	r := alpha.relayPassOnly()
	testkit.Equal(t, "accepted", r.Accepted, 0)
	testkit.Equal(t, "rejected", r.Rejected, 1)
	testkit.Equal(t, "outbox", alpha.outbox(), 1)
	testkit.Equal(t, "audit", alpha.auditCount("relay.push_rejected"), 1)
	testkit.Contains(t, "reason", alpha.rowError(msg), "target not enrolled")
}

func TestAnotherRelayKeyIsPinned(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.enrolledPair()
	alpha.tick()
	other := testkit.Must(wire.GenerateKey()).Public()
	alpha.sql("UPDATE relays SET key = ?", other[:])
	alpha.send(beta, "hello")
	alpha.lanFailedTwice()

	for range 2 {
		testkit.Equal(t, "state", alpha.relayPassOnly().State, hostdb.RelayMismatch)
		testkit.Equal(t, "a session", alpha.relay.sessions.current() != nil, false)
	}
	testkit.Equal(t, "audit, once", alpha.auditCount("relay.key_changed"), 1)
	testkit.Equal(t, "outbox", alpha.outbox(), 1)
	testkit.Equal(t, "relay holds", w.relay.queued(beta), 0)
}

func TestRowsThatAreNotForTheRelayYet(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.enrolledPair()
	alpha.send(beta, "hello")
	for _, c := range []struct {
		name     string
		attempts int
		in       time.Duration
		accepted int
	}{
		{"one attempt, due", 1, -time.Second, 0},
		{"five attempts, due in 60 s", 5, time.Minute, 0},
		{"two attempts, due in a millisecond", 2, time.Millisecond, 0},
		{"two attempts, due now", 2, 0, 1},
	} {
		alpha.sql("UPDATE outbox SET attempts = ?, next_at = ?", c.attempts, w.clock.Now().Add(c.in).UnixMilli())
		testkit.Equal(t, c.name+": pushed", alpha.relayPassOnly().Accepted, c.accepted)
		testkit.Equal(t, c.name+": relay holds", w.relay.queued(beta), c.accepted)
	}
}

func TestBadItemAndLostAck(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.enrolledPair()
	alpha.sendByRelay(beta, "good")
	wrong := testkit.Must(wire.GenerateEncKey()).Public()
	alpha.sql("UPDATE peers SET enc_key = ?", wrong[:])
	alpha.sendByRelay(beta, "sealed for another key")

	w.relay.on("POST", ackPath, requestLost)
	r := beta.relayPassOnly()
	testkit.Equal(t, "accepted", r.Received, 1)
	testkit.Equal(t, "quarantined", r.Quarantined, 1)
	testkit.Equal(t, "quarantine", beta.count("quarantine"), 1)
	testkit.Equal(t, "reason", beta.quarantineReason(), "rejected:undecryptable body")
	testkit.Equal(t, "position", beta.relayRow().Position, 2)
	testkit.Equal(t, "relay holds", w.relay.queued(beta), 2)

	w.relay.intercept(nil)
	r = beta.relayPassOnly()
	testkit.Equal(t, "relay holds", w.relay.queued(beta), 0)
	testkit.Equal(t, "received", r.Received+r.Duplicates+r.Quarantined, 0)
	testkit.Equal(t, "acked", beta.relayRow().Acked, 2)
	testkit.Equal(t, "inbox", beta.inbox(), 1)
}

func TestRelayStoreEmptiedInANewEpoch(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.enrolledPair()
	msg := alpha.sendByRelay(beta, "hello")
	testkit.Equal(t, "delivered", beta.receiveSilently().Received, 1)
	testkit.Equal(t, "acked", w.relay.queued(beta), 0)
	hash := alpha.queryValue[string]("SELECT hash FROM wires")

	w.relay.wipe()
	testkit.Equal(t, "pushed in the pass that notices", alpha.relayPassOnly().Accepted, 0)
	testkit.Equal(t, "outbox", alpha.outbox(), 1)
	testkit.Equal(t, "row", alpha.queryValue[string]("SELECT state FROM outbox WHERE msg = ?", msg), "repush")
	testkit.Equal(t, "state", alpha.sentState(msg), "repush")

	r := beta.tick() // enrols again
	testkit.Equal(t, "received from the empty store", r.Relay.Received, 0)
	testkit.Equal(t, "re-push accepted", alpha.relayPassOnly().Accepted, 1)
	testkit.Equal(t, "state", alpha.sentState(msg), "relay-accepted")
	testkit.Equal(t, "same bytes", alpha.queryValue[string]("SELECT hash FROM relay_sent"), hash)

	r = beta.tick()
	testkit.Equal(t, "accepted", r.Relay.Received, 0)
	testkit.Equal(t, "duplicates", r.Relay.Duplicates, 1)
	testkit.Equal(t, "inbox", beta.inbox(), 1)
	testkit.Equal(t, "audit at beta", beta.auditCount("relay.epoch_changed"), 1)
	testkit.Equal(t, "audit at alpha", alpha.auditCount("relay.epoch_changed"), 1)

	// The duplicate made beta queue another receipt.
	testkit.Equal(t, "receipts", beta.tick().Relay.ReceiptsSent, 1)
	alpha.tick()
	testkit.Equal(t, "state", alpha.sentState(msg), "settled")
}

func TestPositionAboveTheHead(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.enrolledPair()
	alpha.sendByRelay(beta, "one")
	alpha.sendByRelay(beta, "two")
	testkit.Equal(t, "received", beta.relayPassOnly().Received, 2)
	head := beta.relayRow().Position
	beta.sql("UPDATE relays SET position = ?", head+50)

	alpha.sendByRelay(beta, "three")
	testkit.Equal(t, "the new item", beta.relayPassOnly().Received, 1)
	testkit.Equal(t, "messages", beta.inbox(), 3)
	testkit.Equal(t, "rewinds", beta.auditCount("relay.rewind"), 1)
	testkit.Equal(t, "position", beta.relayRow().Position, head+1)
	testkit.Equal(t, "relay holds", w.relay.queued(beta), 0)
}

func TestDeadlineWithoutAnyNotice(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.enrolledPair()
	sent := w.clock.Now()
	msg := alpha.sendByRelay(beta, "hello")
	deadline := time.UnixMilli(alpha.queryValue[int64]("SELECT deadline FROM relay_sent"))
	if least := sent.Add(14*day + 24*time.Hour - time.Minute); deadline.Before(least) {
		t.Errorf("deadline: got %s; want at least %s", deadline, least)
	}

	w.clock.Set(deadline.Add(-time.Millisecond))
	testkit.Equal(t, "1 ms before: unconfirmed", testkit.Must(alpha.Once(t.Context())).Unconfirmed, 0)
	testkit.Equal(t, "1 ms before: alerts", len(alpha.alerts("builder")), 0)
	testkit.Equal(t, "1 ms before: state", alpha.sentState(msg), "relay-accepted")

	w.clock.Set(deadline.Add(time.Millisecond))
	testkit.Equal(t, "1 ms after: unconfirmed", alpha.tick().Unconfirmed, 1)
	testkit.Equal(t, "1 ms after: state", alpha.sentState(msg), "unconfirmed")
	testkit.Equal(t, "1 ms after: bytes kept", alpha.count("wires"), 0)
	testkit.Equal(t, "alerts", strings.Join(alpha.alerts("builder"), "; "), "Undelivered/unconfirmed to beta: hello")
	testkit.Contains(t, "alert", alpha.alertText("builder"), "older than 0.5.3")

	for range 3 {
		w.clock.Advance(day)
		testkit.Equal(t, "later: unconfirmed", alpha.tick().Unconfirmed, 0)
	}
	testkit.Equal(t, "later: alerts", len(alpha.alerts("builder")), 1)
}

// A peer that has confirmed mail before supports receipts. The alert about unconfirmed mail
// must therefore warn of a loss, not of an old version.
func TestDeadlineOfAHostThatConfirms(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.enrolledPair()
	alpha.sendByRelay(beta, "confirmed")
	beta.tick()
	beta.tick()
	alpha.tick()
	alpha.sendByRelay(beta, "never fetched")

	w.clock.Advance(15*24*time.Hour + time.Millisecond)
	testkit.Equal(t, "unconfirmed", testkit.Must(alpha.Once(t.Context())).Unconfirmed, 1)
	testkit.Equal(t, "alerts", strings.Join(alpha.alerts("builder"), "; "), "Undelivered/unconfirmed to beta: never fetched")
	testkit.Contains(t, "alert", alpha.alertText("builder"), "may be lost")
	if text := alpha.alertText("builder"); strings.Contains(text, "0.5.3") {
		t.Errorf("alert: got %q; want nothing about an older peer", text)
	}
}

func TestRelayWithoutV2(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.pairedHosts(false)
	alpha.tick() // pins the relay's key
	beta.tick()
	alpha.send(beta, "hello")
	alpha.lanFailedTwice()
	fresh := w.host("fresh")

	w.relay.on("GET", infoPath, refusing(404, `{"error":"not found"}`))
	testkit.Equal(t, "a pinned relay: state", alpha.relayPassOnly().State, hostdb.RelayUnavailable)
	testkit.Equal(t, "a pinned relay: a session", alpha.relay.sessions.current() != nil, false)
	testkit.Equal(t, "a pinned relay: outbox", alpha.outbox(), 1)
	testkit.Equal(t, "a pinned relay: holds", w.relay.queued(beta), 0)

	testkit.Equal(t, "an unknown relay: state", fresh.relayPassOnly().State, hostdb.RelayV1)
	testkit.Equal(t, "an unknown relay: v1", fresh.relay.sessions.current().v1, true)
	testkit.Equal(t, "an unknown relay: pinned", fresh.relayRow().Key.IsZero(), true)
}

func TestSenderList(t *testing.T) {
	w := newWorld(t)
	alpha, beta, gamma := w.host("alpha"), w.host("beta"), w.host("gamma")
	pair(alpha, beta, false)
	beta.tick()
	var list store.SenderList
	testkit.NoError(t, w.relay.Store.View(context.Background(), func(v store.Reader) (err error) {
		list, err = v.SenderList(beta.Key())
		return err
	}))
	testkit.Equal(t, "senders", len(list.Senders), 1)
	testkit.Equal(t, "the sender", list.Senders[0], alpha.Key())

	gamma.pin(beta, deadAddr)
	msg := gamma.send(beta, "from a stranger")
	gamma.lanFailedTwice()
	r := gamma.relayPassOnly()
	testkit.Equal(t, "enrolled", r.State, hostdb.RelayOK)
	testkit.Equal(t, "rejected", r.Rejected, 1)
	testkit.Contains(t, "reason", gamma.rowError(msg), "sender not accepted by target")
	testkit.Equal(t, "outbox", gamma.outbox(), 1)
	testkit.Equal(t, "relay holds", w.relay.queued(beta), 0)
}
