package host

import (
	"encoding/json"
	"net/http"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// A row leaves the outbox only if the pinned relay signs an accept for exactly these bytes,
// this target and this sender.
func TestAcceptMustBeAboutThisItem(t *testing.T) {
	stranger := testkit.Must(wire.GenerateKey())
	sign := func(r *pushResult, key wire.PrivateKey, a wire.Accept) { r.Accept, r.Sig = wire.SignAccept(key, a) }
	for _, c := range []struct {
		name string
		lie  func(w *world, r *pushResult, a wire.Accept)
	}{
		{"for another target", func(w *world, r *pushResult, a wire.Accept) {
			a.Targets[0].HostPubkey = stranger.Public()
			sign(r, w.relay.Key, a)
		}},
		{"from another sender", func(w *world, r *pushResult, a wire.Accept) {
			a.SenderPubkey = stranger.Public()
			sign(r, w.relay.Key, a)
		}},
		{"about another item", func(w *world, r *pushResult, a wire.Accept) {
			a.ItemID = wire.NewID(t0)
			sign(r, w.relay.Key, a)
		}},
		{"about other bytes", func(w *world, r *pushResult, a wire.Accept) {
			a.Targets[0].WireHash = wire.HashHex([]byte("other bytes"))
			sign(r, w.relay.Key, a)
		}},
		{"the bytes under another target", func(w *world, r *pushResult, a wire.Accept) {
			other := a.Targets[0]
			a.Targets[0].WireHash, other.HostPubkey = wire.HashHex([]byte("other bytes")), stranger.Public()
			a.Targets = append(a.Targets, other)
			sign(r, w.relay.Key, a)
		}},
		{"signed by another key", func(_ *world, r *pushResult, a wire.Accept) { sign(r, stranger, a) }},
		{"of another relay", func(_ *world, r *pushResult, a wire.Accept) {
			a.RelayPubkey = stranger.Public()
			sign(r, stranger, a)
		}},
		{"not signed", func(_ *world, r *pushResult, _ wire.Accept) { r.Sig = "" }},
		{"none", func(_ *world, r *pushResult, _ wire.Accept) { r.Accept, r.Sig = nil, "" }},
		{"under an unknown status", func(_ *world, r *pushResult, _ wire.Accept) { r.Status = "stored" }},
		{"in a result of another item", func(_ *world, r *pushResult, _ wire.Accept) { r.ItemID = wire.NewID(t0) }},
	} {
		t.Run(c.name, func(t *testing.T) {
			quickCases(t, c.name, "from another sender", "about another item", "not signed")
			w := newWorld(t)
			alpha, beta := w.enrolledPair()
			msg := alpha.send(beta, "hello")
			alpha.lanFailedTwice()

			w.relay.on("POST", itemsPath, alteringResult(func(r *pushResult, a wire.Accept) { c.lie(w, r, a) }))
			r := alpha.relayPassOnly()
			testkit.Equal(t, "accepted", r.Accepted, 0)
			testkit.Equal(t, "failed", r.Failed, 1)
			testkit.Equal(t, "outbox", alpha.outbox(), 1)
			testkit.Equal(t, "relay_sent", alpha.count("relay_sent"), 0)
			testkit.Equal(t, "bytes kept", alpha.count("wires"), 1)
			testkit.Equal(t, "audit", alpha.auditCount("relay.bad_accept"), 1)
			testkit.Equal(t, "a reason", alpha.rowError(msg) != "", true)

			w.relay.intercept(nil)
			testkit.Equal(t, "honest: accepted", alpha.relayPassOnly().Accepted, 1)
			testkit.Equal(t, "honest: outbox", alpha.outbox(), 0)
			testkit.Equal(t, "honest: received", beta.tick().Relay.Received, 1)
		})
	}
}

// A 200 response without results leaves the items in the outbox.
func TestPushResponseWithoutResults(t *testing.T) {
	for _, body := range []string{`{"results":[]}`, `{}`, `{"results":null}`, `[]`, ``, `<html>`} {
		t.Run(body, func(t *testing.T) {
			w := newWorld(t)
			alpha, beta := w.enrolledPair()
			alpha.send(beta, "hello")
			alpha.lanFailedTwice()
			w.relay.on("POST", itemsPath, refusing(200, body))
			r := alpha.relayPassOnly()
			testkit.Equal(t, "accepted", r.Accepted, 0)
			testkit.Equal(t, "failed", r.Failed, 1)
			testkit.Equal(t, "outbox", alpha.outbox(), 1)
			testkit.Equal(t, "relay_sent", alpha.count("relay_sent"), 0)
		})
	}
}

// A relay can replay an accept from an older epoch without storing the mail. The host's
// next check of the epoch puts the message back in the outbox.
func TestAcceptOfAnOlderEpoch(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.enrolledPair()
	msg := alpha.send(beta, "hello")
	alpha.lanFailedTwice()
	var old []byte
	w.relay.on("POST", itemsPath, altering(func(body []byte) []byte { old = body; return body }))
	testkit.Equal(t, "accepted", alpha.relayPassOnly().Accepted, 1)

	w.relay.wipe()
	w.relay.on("POST", itemsPath, func(out http.ResponseWriter, in *http.Request, relay http.Handler) {
		refusing(200, string(old))(out, in, relay)
	})
	alpha.relayPassOnly()
	testkit.Equal(t, "state in the new epoch", alpha.sentState(msg), "repush")
	alpha.relayPassOnly() // gets the replayed accept
	w.relay.intercept(nil)
	beta.tick()
	testkit.Equal(t, "relay holds", w.relay.queued(beta), 0)

	alpha.relayPassOnly()
	testkit.Equal(t, "state after the replay", alpha.sentState(msg), "repush")
	testkit.Equal(t, "outbox after the replay", alpha.outbox(), 1)
	testkit.Equal(t, "accepted again", alpha.relayPassOnly().Accepted, 1)
	testkit.Equal(t, "epoch", alpha.queryValue[string]("SELECT epoch FROM relay_sent"), alpha.relayRow().Epoch)
	beta.tick()
	beta.tick()
	alpha.tick()
	testkit.Equal(t, "inbox", beta.inbox(), 1)
	testkit.Equal(t, "state", alpha.sentState(msg), "settled")
}

// The host clamps the acceptance time and retention that the relay reports.
func TestAcceptTimesAreClamped(t *testing.T) {
	for _, c := range []struct {
		name       string
		at         string
		retention  string
		acceptedAt time.Time
		deadline   time.Duration // measured from acceptedAt
	}{
		{"in the far future", "2036-01-01T00:00:00.000Z", "14", t0.Add(5 * time.Minute), 15 * day},
		{"before the first push", "1970-01-01T00:00:00.000Z", "14", t0, 15 * day},
		{"a retention of years", wire.FormatTime(t0), "10000", t0, 61 * day},
		{"a retention below zero", wire.FormatTime(t0), "-5", t0, 15 * day},
		{"a retention that is no number", wire.FormatTime(t0), `"x"`, t0, 15 * day},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newWorld(t)
			alpha, beta := w.enrolledPair()
			alpha.send(beta, "hello")
			alpha.lanFailedTwice()
			push := alteringResult(func(r *pushResult, a wire.Accept) {
				a.At = c.at
				r.Accept, r.Sig = wire.SignAccept(w.relay.Key, a)
			})
			info := altering(func(body []byte) []byte {
				var d map[string]json.RawMessage
				var limits map[string]json.RawMessage
				testkit.NoError(t, json.Unmarshal(body, &d))
				testkit.NoError(t, json.Unmarshal(d["limits"], &limits))
				limits["retention_days"] = json.RawMessage(c.retention)
				d["limits"] = testkit.Must(json.Marshal(limits))
				return testkit.Must(json.Marshal(d))
			})
			w.relay.intercept(func(out http.ResponseWriter, in *http.Request, relay http.Handler) {
				switch {
				case in.URL.Path == infoPath:
					info(out, in, relay)
				case in.URL.Path == itemsPath && in.Method == "POST":
					push(out, in, relay)
				default:
					relay.ServeHTTP(out, in)
				}
			})
			testkit.Equal(t, "accepted", alpha.relayPassOnly().Accepted, 1)
			testkit.Equal(t, "accepted at", alpha.queryValue[int64]("SELECT accepted_at FROM relay_sent"), c.acceptedAt.UnixMilli())
			testkit.Equal(t, "deadline", alpha.queryValue[int64]("SELECT deadline FROM relay_sent"), c.acceptedAt.Add(c.deadline).UnixMilli())
		})
	}
}

// A receipt may reach the sender before the relay's response to the push. The message must
// then end up settled.
func TestReceiptOvertakesThePushResponse(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.pairedHosts(true)
	beta.tick()
	msg := alpha.send(beta, "hello")
	alpha.lanFailedTwice()

	w.relay.on("POST", itemsPath, func(out http.ResponseWriter, in *http.Request, relay http.Handler) {
		if in.Header.Get(wire.HeaderHost) != "alpha" {
			relay.ServeHTTP(out, in)
			return
		}
		altering(func(body []byte) []byte {
			testkit.Equal(t, "received", beta.relayPassOnly().Received, 1)
			receipt := beta.queryValue[[]byte]("SELECT wire FROM receipts_out")
			results, err := beta.lan.client.Receipts(in.Context(), beta.lan.signingCaller(), alpha.addr, [][]byte{receipt})
			testkit.NoError(t, err)
			testkit.Equal(t, "receipt", results[0], resultAccepted)
			return body
		})(out, in, relay)
	})
	alpha.relayPassOnly()
	testkit.Equal(t, "outbox", alpha.outbox(), 0)
	testkit.Equal(t, "bytes kept", alpha.count("wires"), 0)
	testkit.Equal(t, "open at the relay", alpha.queryValue[int64]("SELECT count(*) FROM relay_sent WHERE state IN ('relay-accepted', 'repush')"), 0)
	testkit.Equal(t, "route", alpha.queryValue[string]("SELECT state FROM routes WHERE msg = ?", msg), "confirmed")
	testkit.Equal(t, "the relay's copy", alpha.queryValue[string]("SELECT state FROM relay_sent WHERE msg = ?", msg), "settled")

	w.relay.intercept(nil)
	w.clock.Advance(16 * day)
	r := alpha.tick()
	testkit.Equal(t, "unconfirmed", r.Unconfirmed+r.GivenUp, 0)
	testkit.Equal(t, "alerts", len(alpha.alerts("builder")), 0)
	testkit.Equal(t, "inbox", beta.inbox(), 1)
}
