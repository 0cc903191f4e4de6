package host

import (
	"bytes"
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/lan"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// confirmation returns what recipient has confirmed about msg, or the zero value.
func (h *testHost) confirmation(msg, recipient string) (c Confirmation) {
	h.w.t.Helper()
	m, err := h.SentMail(context.Background(), msg)
	testkit.NoError(h.w.t, err)
	for _, c := range m.Confirmations {
		if c.Recipient == recipient {
			return c
		}
	}
	return Confirmation{}
}

// routeState returns the state of the message's only route.
func (h *testHost) routeState(msg string) string {
	return h.queryValue[string]("SELECT state FROM routes WHERE msg = ?", msg)
}

// pendingReceipts returns the states of the unsent receipts, in order.
func (h *testHost) pendingReceipts() (states []string) {
	h.w.t.Helper()
	testkit.NoError(h.w.t, h.db.Read(context.Background(), func(t *hostdb.Tx) error {
		return t.Each("SELECT wire FROM receipts_out ORDER BY seq", nil, func(scan func(...any) error) error {
			var b []byte
			err := scan(&b)
			if err == nil {
				var r wire.Receipt
				r, err = wire.CheckReceipt(b)
				states = append(states, r.State)
			}
			return err
		})
	}))
	return states
}

// oldPeer makes h respond to path with 404, like a version that lacks the endpoint.
func (h *testHost) oldPeer(path string) {
	h.w.t.Helper()
	proxy := httputil.NewSingleHostReverseProxy(testkit.Must(url.Parse("http://" + h.addr)))
	front := httptest.NewServer(http.HandlerFunc(func(out http.ResponseWriter, in *http.Request) {
		if in.URL.Path == path {
			http.NotFound(out, in)
			return
		}
		proxy.ServeHTTP(out, in)
	}))
	h.w.t.Cleanup(front.Close)
	h.addr = front.Listener.Addr().String()
	h.lan.port.Store(int64(front.Listener.Addr().(*net.TCPAddr).Port))
}

func TestReceiptsComeBack(t *testing.T) {
	w := newWorld(t)
	ctx := t.Context()
	alpha, beta := w.pairedHosts(true)

	s, err := alpha.Send(ctx, Draft{From: "builder", To: []string{"reviewer@beta"}, Subject: "look", Body: "at this", Kind: "task"})
	testkit.NoError(t, err)
	r := alpha.tick()
	testkit.Equal(t, "sent", r.LAN.Sent, 1)
	testkit.Equal(t, "failed", r.LAN.Failed, 0)
	testkit.EqualSlices(t, "beta's pending receipts", beta.pendingReceipts(), []string{"delivered"})
	testkit.Equal(t, "alpha shows", alpha.routeState(s.ID), "handed-over")

	rr := beta.tick().Receipts
	testkit.Equal(t, "sent", rr.Sent, 1)
	testkit.Equal(t, "deferred", rr.Deferred, 0)
	testkit.Equal(t, "alpha shows", alpha.confirmation(s.ID, "reviewer@beta").State, "delivered")
	testkit.Equal(t, "route", alpha.routeState(s.ID), "confirmed")

	w.clock.Advance(time.Minute)
	m, err := beta.Read(ctx, "reviewer", s.ID)
	testkit.NoError(t, err)
	testkit.Equal(t, "body", m.Body, "at this")
	_, err = beta.Ack(ctx, "reviewer", s.ID, "fine", "merged it")
	testkit.NoError(t, err)
	testkit.EqualSlices(t, "beta's pending receipts", beta.pendingReceipts(), []string{"acked"})
	testkit.Equal(t, "sent", beta.tick().Receipts.Sent, 1)
	c := alpha.confirmation(s.ID, "reviewer@beta")
	testkit.Equal(t, "alpha shows", c, Confirmation{Recipient: "reviewer@beta", State: "acked", At: w.clock.Now(), Note: "fine", Did: "merged it"})
	kept := alpha.queryValue[[]byte]("SELECT receipt FROM confirmations WHERE msg = ?", s.ID)
	if signed, err := wire.CheckReceipt(kept); err != nil || !signed.SignedBy(beta.Key()) || signed.Did != "merged it" {
		t.Errorf("kept: got %s, %v; want the record that beta signed", kept, err)
	}

	testkit.NoError(t, beta.AddMailbox(ctx, "helper", nil))
	local, err := beta.Send(ctx, Draft{From: "reviewer", To: []string{"helper"}, Subject: "local"})
	testkit.NoError(t, err)
	_, err = beta.Ack(ctx, "helper", local.ID, "", "")
	testkit.NoError(t, err)
	testkit.EqualSlices(t, "beta's pending receipts for local mail", beta.pendingReceipts(), nil)

	bare, err := alpha.Send(ctx, Draft{From: "builder", To: []string{"helper"}, Subject: "whoever"})
	testkit.NoError(t, err)
	alpha.tick()
	testkit.Equal(t, "before it reports", alpha.confirmation(bare.ID, "helper@beta").State, "")
	beta.tick()
	testkit.Equal(t, "once it has reported", alpha.confirmation(bare.ID, "helper@beta").State, "delivered")
}

func TestReceiptVerification(t *testing.T) {
	w := newWorld(t)
	ctx := t.Context()
	alpha, beta, gamma := w.host("alpha"), w.host("beta"), w.host("gamma")
	pair(alpha, beta, true)
	pair(alpha, gamma, true)
	msg := alpha.send(beta, "hello")
	mine := beta.send(alpha, "received here")
	alpha.tick()
	beta.tick()

	key := beta.self.Keyring().Key
	seq := alpha.queryValue[int64]("SELECT coalesce(max(seq), 0) FROM confirmations") + 100
	receipt := func(change func(r *wire.Receipt)) []byte {
		r := wire.Receipt{Msg: msg, Recipient: "reviewer@beta", State: "read", At: w.clock.Now(), Seq: seq}
		change(&r)
		return wire.MakeReceipt(key, r)
	}
	good := receipt(func(*wire.Receipt) {})
	for _, tc := range []struct {
		name, want string
		raw        []byte
	}{
		{"good", "accepted", good},
		{"again", "duplicate", good},
		{"a lower state", "stale", receipt(func(r *wire.Receipt) { r.State, r.Seq = "delivered", seq+50 })},
		{"a lower seq", "stale", receipt(func(r *wire.Receipt) { r.Seq = seq - 1 })},
		{"a higher seq", "accepted", receipt(func(r *wire.Receipt) { r.Seq = seq + 1 })},
		{"altered", "rejected:bad signature", bytes.Replace(good, []byte(`"state":"read"`), []byte(`"state":"acked"`), 1)},
		{"signed by another host", "rejected:bad signature", wire.MakeReceipt(gamma.self.Keyring().Key, wire.Receipt{Msg: msg, Recipient: "reviewer@beta", State: "acked", At: w.clock.Now(), Seq: seq + 2})},
		{"a recipient at another host", "rejected:recipient at another host", receipt(func(r *wire.Receipt) { r.Recipient = "reviewer@gamma" })},
		{"a recipient at an unpaired host", "rejected:host not paired", receipt(func(r *wire.Receipt) { r.Recipient = "reviewer@delta" })},
		{"an unknown message", "rejected:unknown message", receipt(func(r *wire.Receipt) { r.Msg = wire.NewID(w.clock.Now()) })},
		{"an extra field", "rejected:invalid receipt", bytes.Replace(good, []byte(`{"rec":{`), []byte(`{"rec":{"x":1,`), 1)},
		{"not JSON", "rejected:invalid receipt", []byte(`{"rec":`)},
		{"a higher state", "accepted", receipt(func(r *wire.Receipt) { r.State, r.Seq, r.Note = "acked", seq-50, "done" })},
		{"a message received here", "rejected:unknown message", receipt(func(r *wire.Receipt) { r.Msg = mine })},
	} {
		results, err := alpha.Receipts(ctx, lan.Peer{Name: "beta", Key: beta.Key()}, [][]byte{tc.raw})
		testkit.NoError(t, err)
		testkit.EqualSlices(t, tc.name, results, []string{tc.want})
	}
	c := alpha.confirmation(msg, "reviewer@beta")
	testkit.Equal(t, "in the end", c.State+" "+c.Note, "acked done")

	// Over a relay, the receipt itself names the confirming host. The message never went to
	// gamma, so gamma cannot confirm it.
	testkit.NoError(t, alpha.db.Write(ctx, func(tx *hostdb.Tx) error {
		got, err := alpha.acceptReceipt(tx, wire.MakeReceipt(gamma.self.Keyring().Key, wire.Receipt{
			Msg: msg, Recipient: "reviewer@gamma", State: "acked", At: w.clock.Now(), Seq: 1,
		}), "")
		testkit.Equal(t, "of a host it never went to", got, "rejected:unknown message")
		return err
	}))
}

func TestAPeerWithoutReceipts(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.host("alpha"), w.host("beta")
	alpha.oldPeer("/v1/receipts")
	pair(alpha, beta, true)
	msg := alpha.send(beta, "hello")
	testkit.Equal(t, "mail", alpha.tick().LAN.Sent, 1)

	r := beta.tick().Receipts
	testkit.Equal(t, "sent", r.Sent, 0)
	testkit.Equal(t, "deferred", r.Deferred, 1)
	testkit.Contains(t, "note", beta.queryValue[string]("SELECT error FROM receipts_out"), "older peer")
	wait := time.Duration(beta.queryValue[int64]("SELECT next_at FROM receipts_out")-w.clock.Now().UnixMilli()) * time.Millisecond
	if wait < 55*time.Minute || wait > 65*time.Minute {
		t.Errorf("next try: got in %s; want in about an hour", wait)
	}
	w.clock.Advance(time.Minute)
	r = beta.tick().Receipts
	testkit.Equal(t, "after 60 s: sent", r.Sent, 0)
	testkit.Equal(t, "after 60 s: deferred", r.Deferred, 0)
	beta.Host.opts.RelayURL = "" // a relay would take the receipt
	beta.tickHourlyFor(73 * time.Hour)
	beta.tick()
	testkit.EqualSlices(t, "after 73 h", beta.pendingReceipts(), nil)
	testkit.Equal(t, "audited", beta.auditCount("receipt.expired"), 1)
	testkit.Equal(t, "alpha shows", alpha.routeState(msg), "handed-over")
}

// A message's state only advances, and may skip steps. Each state that it reaches produces
// one receipt.
func TestEveryStateIsReportedOnce(t *testing.T) {
	w := newWorld(t)
	ctx := t.Context()
	alpha, beta := w.pairedHosts(true)
	msg := alpha.send(beta, "hello")
	alpha.tick()
	beta.tick()
	step := func(what string, do func() error, owes []string, shows string) {
		t.Helper()
		testkit.NoError(t, do())
		testkit.EqualSlices(t, what+": pending receipts", beta.pendingReceipts(), owes)
		beta.tick()
		testkit.Equal(t, what+": alpha shows", alpha.confirmation(msg, "reviewer@beta").State, shows)
	}
	notify := func() error { return beta.Notify(ctx, "reviewer", msg) }
	read := func() error { _, err := beta.Read(ctx, "reviewer", msg); return err }
	ack := func() error { _, err := beta.Ack(ctx, "reviewer", msg, "n", "d"); return err }
	step("notified", notify, []string{"notified"}, "notified")
	step("notified again", notify, nil, "notified")
	step("acked without being read", ack, []string{"acked"}, "acked")
	step("acked again", ack, nil, "acked")
	step("read after that", read, nil, "acked")
	step("notified after that", notify, nil, "acked")
	m, err := beta.Read(ctx, "reviewer", msg)
	testkit.NoError(t, err)
	testkit.Equal(t, "beta's own state", m.State+" "+m.Note+" "+m.Did, "acked n d")
}

// If receipts arrive out of order, the highest state wins.
func TestLaterReceiptReplacesUnsentOnes(t *testing.T) {
	w := newWorld(t)
	ctx := t.Context()
	alpha, beta := w.enrolledPair()
	for _, afterAck := range [][]string{
		{"delivered", "acked"}, // the first receipt warns of a new mailbox
		{"acked"},
	} {
		msg := alpha.sendByRelay(beta, "hello")
		testkit.Must(beta.relay.sessions.current().receiveMail(ctx, 0, &RelayReport{}))
		testkit.NoError(t, beta.Notify(ctx, "reviewer", msg))
		testkit.Must(beta.Read(ctx, "reviewer", msg))
		testkit.EqualSlices(t, "pending after the read", beta.pendingReceipts(), []string{"delivered", "read"})
		testkit.Must(beta.Ack(ctx, "reviewer", msg, "", ""))
		testkit.EqualSlices(t, "pending after the ack", beta.pendingReceipts(), afterAck)
		testkit.Equal(t, "receipts that go straight to the relay", beta.tick().Relay.ReceiptsSent, 1)
		alpha.tick()
		testkit.Equal(t, "route", alpha.routeState(msg), "confirmed")
		beta.sql("DELETE FROM receipts_out")
	}
}

// A host without a daemon may not run again for hours.
func TestTickSendsAReadReceiptAtOnce(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.pairedHosts(true)
	msg := alpha.send(beta, "hello")
	alpha.tick()
	testkit.Must(beta.Read(t.Context(), "reviewer", msg))
	beta.tick()
	testkit.Equal(t, "alpha shows", alpha.confirmation(msg, "reviewer@beta").State, "read")
}

func TestReceiptsOutOfOrder(t *testing.T) {
	w := newWorld(t)
	ctx := t.Context()
	alpha, beta := w.pairedHosts(true)
	msg := alpha.send(beta, "hello")
	alpha.tick()
	newest := func() []byte { return beta.queryValue[[]byte]("SELECT wire FROM receipts_out ORDER BY seq DESC") }
	delivered := newest()
	testkit.Must(beta.Read(ctx, "reviewer", msg))
	read := newest()
	testkit.Must(beta.Ack(ctx, "reviewer", msg, "", "done"))
	results, err := alpha.Receipts(ctx, lan.Peer{Name: "beta", Key: beta.Key()}, [][]byte{newest(), read, delivered})
	testkit.NoError(t, err)
	testkit.EqualSlices(t, "results", results, []string{"accepted", "stale", "stale"})
	testkit.Equal(t, "alpha shows", alpha.confirmation(msg, "reviewer@beta").State, "acked")
	testkit.Equal(t, "beta sends the two that it kept", beta.tick().Receipts.Sent, 2)
	testkit.EqualSlices(t, "beta's pending receipts", beta.pendingReceipts(), nil)
}

// A duplicate message gets a new receipt, whose bytes then stay the same.
func TestAReceiptKeepsItsBytes(t *testing.T) {
	w := newWorld(t)
	ctx := t.Context()
	alpha, beta := w.enrolledPair()
	alpha.tick()
	msg := alpha.sendByRelay(beta, "hello")
	beta.relayPassOnly()
	pendingBytes := func() []byte {
		t.Helper()
		testkit.Equal(t, "pending receipts", beta.count("receipts_out"), 1)
		return beta.queryValue[[]byte]("SELECT wire FROM receipts_out")
	}
	first := pendingBytes()
	testkit.Equal(t, "sent", beta.relayPassOnly().ReceiptsSent, 1)

	var second []byte
	again := func(what string) {
		t.Helper()
		env := alpha.queryValue[[]byte]("SELECT wire FROM wires WHERE msg = ?", msg)
		testkit.NoError(t, beta.db.Write(ctx, func(tx *hostdb.Tx) error {
			_, result, err := beta.receiveEnvelope(tx, env, "", true)
			testkit.Equal(t, what, result, "duplicate")
			return err
		}))
		if second == nil {
			second = pendingBytes()
			a, b := testkit.Must(wire.CheckReceipt(first)), testkit.Must(wire.CheckReceipt(second))
			testkit.Equal(t, "the same fact under a higher number", b.Seq > a.Seq && b.At.Equal(a.At) && b.State == a.State, true)
		}
		if got := pendingBytes(); !bytes.Equal(got, second) {
			t.Errorf("%s: got %s; want %s", what, got, second)
		}
	}
	w.clock.Advance(time.Hour)
	again("an hour later")
	testkit.Must(beta.RotateKey(ctx))
	w.clock.Advance(time.Hour)
	again("after its own rotation")
	testkit.Equal(t, "the relay takes it", beta.relayPassOnly().ReceiptsSent, 1)
	r := alpha.relayPassOnly()
	testkit.Equal(t, "applied", r.Receipts, 2)
	testkit.Equal(t, "in quarantine", r.Quarantined, 0)
	testkit.Equal(t, "settled", alpha.sentState(msg), "settled")

	// The bytes also stay the same over the LAN, for a peer that has applied the rotation.
	testkit.NoError(t, rotateAt(alpha, beta))
	alpha.sql("UPDATE peers SET lan_failures = 0, addr = ?", beta.addr)
	beta.sql("UPDATE peers SET lan_failures = 0, addr = ?", alpha.addr)
	testkit.NoError(t, beta.db.Write(ctx, func(tx *hostdb.Tx) error { return hostdb.RequeueReceipts(tx, "true") }))
	beta.sql("UPDATE receipts_out SET relay = 0")
	if got := pendingBytes(); !bytes.Equal(got, second) {
		t.Errorf("for the LAN: got %s; want %s", got, second)
	}
	testkit.Equal(t, "sent over the LAN", beta.tick().Receipts.Sent, 1)
	testkit.Equal(t, "refused", beta.auditCount("receipt.rejected"), 0)
}

// When the relay delivers a message a second time, the recipient queues its receipts again.
func TestARelayDuplicateQueuesNewReceipts(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.enrolledPair()
	msg := alpha.sendByRelay(beta, "hello")
	beta.receiveSilently() // its receipt is lost
	w.relay.wipe()
	beta.relayPassOnly()
	alpha.relayPassOnly()
	testkit.Equal(t, "pushed again", alpha.relayPassOnly().Accepted, 1)
	testkit.Equal(t, "a duplicate at beta", beta.relayPassOnly().Duplicates, 1)
	testkit.EqualSlices(t, "beta's pending receipts", beta.pendingReceipts(), []string{"delivered"})
	testkit.Equal(t, "sent", beta.relayPassOnly().ReceiptsSent, 1)
	alpha.relayPassOnly()
	testkit.Equal(t, "settled", alpha.sentState(msg), "settled")
}

// A recipient may read mail long after its sender has pruned it. The late receipt is normal
// and must not be quarantined.
func TestReceiptForPrunedMailIsStale(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.enrolledPair()
	msg := alpha.send(beta, "hello")
	alpha.lanFailedTwice()
	alpha.tick()
	beta.tick()
	beta.tick()
	alpha.tick()
	testkit.Equal(t, "state before", alpha.sentState(msg), "settled")
	w.clock.Advance(8 * 24 * time.Hour)
	pruned, err := alpha.pruneMail(t.Context(), PruneOptions{Age: 7 * 24 * time.Hour, Unfinished: true})
	testkit.NoError(t, err)
	testkit.Equal(t, "removed", pruned.Removed, 1)

	_, err = beta.Read(t.Context(), "reviewer", msg)
	testkit.NoError(t, err)
	for range 4 { // the LAN is tried twice first
		w.clock.Advance(time.Minute)
		beta.tick()
	}
	r := alpha.tick()
	testkit.Equal(t, "receipts that arrived", r.Relay.Duplicates, 1)
	testkit.Equal(t, "quarantined", r.Relay.Quarantined, 0)
}
