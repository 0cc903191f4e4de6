package host

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// If no relay has accepted a message within 72 hours, the host gives up and alerts the sender.
func TestOutboxGivesUpAfter72Hours(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.pairedHosts(false) // beta is neither on the LAN nor enrolled at the relay
	msg := alpha.send(beta, "hello")
	alpha.tickHourlyFor(72 * time.Hour)
	testkit.Equal(t, "at 72 h: given up", alpha.tick().GivenUp, 0)
	testkit.Equal(t, "at 72 h: outbox", alpha.outbox(), 1)
	w.clock.Advance(time.Millisecond)
	testkit.Equal(t, "after it: given up", alpha.tick().GivenUp, 1)
	testkit.Equal(t, "after it: outbox", alpha.outbox(), 0)
	testkit.Equal(t, "after it: route", testkit.Must(alpha.SentMail(context.Background(), msg)).Routes[0].State, "undelivered")
	testkit.Equal(t, "alerts", strings.Join(alpha.alerts("builder"), "; "), "Undelivered to beta: hello")
	testkit.Contains(t, "alert", alpha.alertText("builder"), "72 hours")

	w.clock.Advance(day)
	testkit.Equal(t, "later: given up", alpha.tick().GivenUp, 0)
	testkit.Equal(t, "later: alerts", len(alpha.alerts("builder")), 1)
}

// The backoff doubles from 5 s up to an hour. A tick that fails over both the relay and the
// LAN counts as one attempt.
func TestBackoffTable(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.pairedHosts(false)
	alpha.send(beta, "hello")
	want := []time.Duration{5, 10, 20, 40, 80, 160, 320, 640, 1280, 2560, 3600, 3600, 3600}
	for i, wait := range want {
		alpha.tick()
		name := fmt.Sprintf("attempt %d", i+1)
		testkit.Equal(t, name+": attempts", alpha.queryValue[int64]("SELECT attempts FROM outbox"), int64(i+1))
		testkit.Equal(t, name+": wait", alpha.queryValue[int64]("SELECT next_at FROM outbox")-w.clock.Now().UnixMilli(), (wait * time.Second).Milliseconds())

		w.clock.Advance(wait*time.Second - time.Millisecond)
		r := alpha.tick()
		testkit.Equal(t, name+": tried too early", r.LAN.Failed+r.Relay.Failed, 0)
		w.clock.Advance(time.Millisecond)
	}
}

// A backlog for one host does not delay mail for others, over either the LAN or the relay.
func TestDeadHostDoesNotDelayOthers(t *testing.T) {
	skipBulkTest(t)
	for _, overLAN := range []bool{true, false} {
		t.Run(map[bool]string{true: "LAN", false: "relay"}[overLAN], func(t *testing.T) {
			w := newWorld(t)
			alpha, beta, dead := w.host("alpha"), w.host("beta"), w.host("dead")
			pair(alpha, beta, overLAN)
			pair(alpha, dead, false) // unreachable
			beta.tick()
			alpha.tick()
			backlog(alpha, alpha.send(dead, "first of many"), 1000)
			msg := alpha.send(beta, "hello")
			if !overLAN {
				alpha.lanFailedTwice()
			}

			r := alpha.tick()
			testkit.Equal(t, "sent in the first tick", r.LAN.Sent+r.Relay.Accepted, 1)
			testkit.Equal(t, "waits for beta", alpha.queryValue[int64]("SELECT count(*) FROM outbox WHERE msg = ?", msg), 0)
			testkit.Equal(t, "waits for the dead host", alpha.queryValue[int64]("SELECT count(*) FROM outbox WHERE fold = 'dead'"), 1000)
			beta.tick()
			testkit.Equal(t, "inbox", beta.inbox(), 1)

			// A backlog of receipts for the dead host causes no delay either.
			alpha.sql(`INSERT INTO receipts_out (msg, recipient, seq, fold, wire, queued_at, next_at)
				SELECT msg, 'builder@alpha', 1, fold, x'00', 0, 0 FROM outbox WHERE fold = 'dead'`)
			alpha.sql("UPDATE receipts_out SET queued_at = ?1, next_at = ?1", w.clock.Now().UnixMilli())
			beta.send(alpha, "back")
			if overLAN {
				testkit.Equal(t, "sent back", beta.tick().LAN.Sent, 1)
			} else {
				beta.lanFailedTwice()
				testkit.Equal(t, "sent back", beta.tick().Relay.Accepted, 1)
				alpha.tick()
			}
			r = alpha.tick()
			testkit.Equal(t, "receipts for beta in the first tick", r.Receipts.Sent+r.Relay.ReceiptsSent, 1)
		})
	}
}

// backlog copies the message first until the outbox has n such rows.
func backlog(h *testHost, first string, n int) {
	h.w.t.Helper()
	const copies = "WITH RECURSIVE n (i) AS (SELECT 2 UNION ALL SELECT i + 1 FROM n WHERE i < ?) "
	h.sql(copies+`INSERT INTO messages (id, origin, sender, subject, kind, at, envelope)
		SELECT printf('%026d', i), origin, sender, subject, kind, at, envelope FROM n, messages WHERE id = ?`, n, first)
	for _, q := range []string{
		"INSERT INTO routes (msg, fold, recipients, state, at) SELECT m.id, r.fold, r.recipients, r.state, r.at FROM messages m, routes r WHERE r.msg = ? AND m.id GLOB '0000*'",
		"INSERT INTO outbox (msg, fold, queued_at, next_at) SELECT m.id, o.fold, o.queued_at, o.next_at FROM messages m, outbox o WHERE o.msg = ? AND m.id GLOB '0000*'",
	} {
		h.sql(q, first)
	}
}

// Prune keeps messages that are in transit or still open, and reports how many it kept.
func TestPruneKeepsWhatIsNotDone(t *testing.T) {
	ctx := context.Background()
	w := newWorld(t)
	alpha, beta := w.enrolledPair()
	local := func(subject string) string {
		return testkit.Must(alpha.Send(ctx, Draft{From: "builder", To: []string{"reviewer@alpha"}, Subject: subject})).ID
	}

	settled := alpha.sendByRelay(beta, "settled")
	beta.tick()
	beta.tick()
	alpha.tick()
	alpha.sql("UPDATE confirmations SET state = 'acked'")
	accepted := alpha.sendByRelay(beta, "held by the relay")
	repushed := alpha.sendByRelay(beta, "to be pushed again")
	alpha.sql("UPDATE relay_sent SET state = 'repush' WHERE msg = ?", repushed)
	queued := alpha.send(beta, "queued")
	open := local("open")
	done := local("done")
	testkit.Must(alpha.Ack(ctx, "reviewer", done, "", ""))
	half := testkit.Must(alpha.Send(ctx, Draft{From: "builder", To: []string{"reviewer@alpha", "tester@alpha"}, Subject: "half"})).ID
	testkit.Must(alpha.Ack(ctx, "reviewer", half, "", ""))
	edge := w.clock.Now()
	w.clock.Advance(time.Millisecond)
	young := local("young")
	testkit.Must(alpha.Ack(ctx, "reviewer", young, "", ""))

	w.clock.Set(edge.Add(day))
	p := alpha.prune(day)
	testkit.Equal(t, "at its age: removed", p.Removed, 0)
	w.clock.Advance(time.Millisecond)
	p = alpha.prune(day)
	testkit.Equal(t, "removed", p.Removed, 2)
	testkit.Equal(t, "kept, outbox", p.Kept.Outbox, 3)
	testkit.Equal(t, "kept, open", p.Kept.Open, 2)
	for _, c := range []struct {
		id   string
		kept int64
	}{{settled, 0}, {done, 0}, {accepted, 1}, {repushed, 1}, {queued, 1}, {open, 1}, {half, 1}, {young, 1}} {
		testkit.Equal(t, "message "+c.id, alpha.queryValue[int64]("SELECT count(*) FROM messages WHERE id = ?", c.id), c.kept)
	}
	testkit.Equal(t, "what hung on them", alpha.queryValue[int64]("SELECT count(*) FROM routes WHERE msg = ?1", settled)+
		alpha.queryValue[int64]("SELECT count(*) FROM relay_sent WHERE msg = ?1", settled)+
		alpha.queryValue[int64]("SELECT count(*) FROM confirmations WHERE msg = ?1", settled), 0)
	testkit.Equal(t, "tombstones, for receipts that come late", alpha.count("pruned_ids"), 2)
	testkit.Equal(t, "a second time", alpha.prune(day).Removed, 0)
}

func TestPrunedIDsDoNotExpire(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.enrolledPair()
	msg := alpha.sendByRelay(beta, "hello")
	raw := alpha.queryValue[[]byte]("SELECT wire FROM wires")
	beta.tick()
	testkit.Must(beta.Ack(context.Background(), "reviewer", msg, "", ""))
	w.clock.Advance(time.Millisecond)
	testkit.Equal(t, "pruned", beta.prune(0).Removed, 1)
	pruned := w.clock.Now()

	again := func() (result string) {
		testkit.NoError(t, beta.db.Write(context.Background(), func(t *hostdb.Tx) (err error) {
			_, result, err = beta.receiveEnvelope(t, raw, "alpha", false)
			return err
		}))
		return result
	}
	testkit.Equal(t, "at once", again(), resultDuplicate)
	testkit.Equal(t, "inbox", beta.inbox(), 0)
	w.clock.Set(pruned.Add(21 * day))
	beta.tick()
	testkit.Equal(t, "at 21 days", again(), resultDuplicate)
	w.clock.Advance(time.Millisecond)
	beta.tick()
	testkit.Equal(t, "after 21 days: tombstones", beta.count("pruned_ids"), 1)
	testkit.Equal(t, "after 21 days", again(), resultDuplicate)
	testkit.Equal(t, "inbox after 21 days", beta.inbox(), 0)
}

// A message is sealed once. A retry pushes the same bytes, even if the peer's encryption
// key has changed.
func TestRetryPushesTheSameBytes(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.enrolledPair()
	alpha.send(beta, "hello")
	alpha.lanFailedTwice()
	w.relay.on("POST", itemsPath, responseLost)
	alpha.relayPassOnly()
	hash := alpha.queryValue[string]("SELECT hash FROM wires")

	other := testkit.Must(wire.GenerateEncKey()).Public()
	alpha.sql("UPDATE peers SET enc_key = ?", other[:])
	alpha.reopen()
	w.relay.intercept(nil)
	testkit.Equal(t, "accepted", alpha.relayPassOnly().Accepted, 1)
	testkit.Equal(t, "hash", alpha.queryValue[string]("SELECT hash FROM relay_sent"), hash)
	testkit.Equal(t, "received", beta.tick().Relay.Received, 1)
}

// Mail for an unreachable address goes to the relay at once. When the LAN is back, new mail
// uses it again, and mail already at the relay is not resent.
func TestLANComesFirstAgainWhenItIsBack(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.enrolledPair()
	alpha.send(beta, "one")
	r := alpha.tick() // tries the LAN first
	testkit.Equal(t, "one, first tick", r.Relay.Accepted, 0)
	w.clock.Advance(5 * time.Second)
	testkit.Equal(t, "one, after the LAN attempt failed", alpha.tick().Relay.Accepted, 1)
	two := alpha.send(beta, "two")
	testkit.Equal(t, "two, to an unreachable address", alpha.tick().Relay.Accepted, 1)

	alpha.sql("UPDATE peers SET addr = ?", beta.addr)
	testkit.NoError(t, alpha.lan.probePeers(context.Background()))
	three := alpha.send(beta, "three")
	r = alpha.tick()
	testkit.Equal(t, "three: accepted by the relay", r.Relay.Accepted, 0)
	testkit.Equal(t, "three: sent over the LAN", r.LAN.Sent, 1)
	testkit.Equal(t, "three: at the relay", alpha.sentState(three), "")
	testkit.Equal(t, "two: at the relay", alpha.sentState(two), "relay-accepted")
	testkit.Equal(t, "inbox", beta.inbox(), 1)
	testkit.Equal(t, "relay holds", w.relay.queued(beta), 2)
	testkit.Equal(t, "received from the relay", beta.tick().Relay.Received, 2)
}

// An unreadable stored message does not block other mail, and is eventually reported as
// undelivered.
func TestUnreadableMessageStopsNothingElse(t *testing.T) {
	w := newWorld(t)
	alpha, beta, gamma := w.host("alpha"), w.host("beta"), w.host("gamma")
	pair(alpha, beta, false)
	pair(alpha, gamma, true)
	beta.tick()
	bad := alpha.send(beta, "bad")
	bad2 := alpha.send(gamma, "bad over the LAN")
	good := alpha.send(beta, "good")
	alpha.send(gamma, "good over the LAN")
	alpha.sql("UPDATE messages SET envelope = x'00' WHERE id IN (?, ?)", bad, bad2)
	alpha.sql("UPDATE outbox SET attempts = 2 WHERE fold = 'beta'")
	r := alpha.tick()
	testkit.Equal(t, "accepted by the relay", r.Relay.Accepted, 1)
	testkit.Equal(t, "sent over the LAN", r.LAN.Sent, 1)
	testkit.Equal(t, "good", alpha.sentState(good), "relay-accepted")
	testkit.Equal(t, "outbox", alpha.outbox(), 2)
	list, err := alpha.SentMails(context.Background(), 10)
	testkit.NoError(t, err)
	testkit.Equal(t, "listed", len(list), 4)
	alpha.tickHourlyFor(hostdb.OutboxLife + time.Second)
	testkit.Must(alpha.Once(t.Context()))
	testkit.Equal(t, "outbox in the end", alpha.outbox(), 0)
	testkit.Equal(t, "alerts", len(alpha.alerts("builder")), 2)
}

// If a receipt arrives while a message is being sealed, the sealed bytes must not be
// stored, because nothing would ever delete them.
func TestNoBytesAreKeptOfWhatWasConfirmedMeanwhile(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.enrolledPair()
	msg := alpha.send(beta, "hello")
	alpha.lanFailedTwice()
	w.relay.on("GET", "/v2/relay/enc-key", func(out http.ResponseWriter, in *http.Request, relay http.Handler) {
		testkit.NoError(t, alpha.db.Write(context.Background(), func(tx *hostdb.Tx) error {
			return hostdb.EndRoute(tx, msg, "beta", "settled", "confirmed")
		}))
		relay.ServeHTTP(out, in)
	})
	alpha.relayPassOnly()
	testkit.Equal(t, "outbox", alpha.outbox(), 0)
	testkit.Equal(t, "bytes kept", alpha.count("wires"), 0)
	testkit.Equal(t, "route", testkit.Must(alpha.SentMail(context.Background(), msg)).Routes[0].State, "confirmed")
}
