package host

//test:file core

import (
	"context"
	"net/http"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Whichever request reveals that the relay was restored, the host resets its queue position
// to 0 and pushes unconfirmed mail again. No mail is lost or duplicated.
func TestRestoreIsDetectedByEveryCall(t *testing.T) {
	const badAck = `{"error":"through is no sequence number of this queue","code":"BAD_ACK","head_seq":1}`
	for _, c := range []struct {
		name         string
		method, path string
		act          func(w *world) func(http.ResponseWriter, *http.Request, http.Handler)
		lostAck      bool // the previous ack is lost
		rewind       bool
	}{
		{name: "a push response", method: "POST", path: itemsPath, act: rotatesFirst},
		{name: "a pull's 409", method: "GET", path: itemsPath, act: rotatesFirst},
		{name: "an ack's 409", method: "POST", path: ackPath, act: rotatesFirst},
		{name: "an ack's BAD_ACK", method: "POST", path: ackPath, rewind: true,
			act: func(*world) func(http.ResponseWriter, *http.Request, http.Handler) { return refusing(400, badAck) }},
		{name: "a repeated ack's 409", method: "POST", path: ackPath, lostAck: true, act: rotatesFirst},
		{name: "a repeated ack's BAD_ACK", method: "POST", path: ackPath, lostAck: true, rewind: true,
			act: func(*world) func(http.ResponseWriter, *http.Request, http.Handler) { return refusing(400, badAck) }},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newWorld(t)
			alpha, beta := w.enrolledPair()
			alpha.tick()
			m1 := alpha.sendByRelay(beta, "m1") // delivered, not confirmed
			testkit.Equal(t, "m1 received", beta.relayPassOnly().Received, 1)
			hold := func(h *testHost, until int64) { h.sql("UPDATE receipts_out SET next_at = ?", until) }
			hold(beta, w.clock.Now().Add(time.Minute).UnixMilli())
			beta.sendByRelay(alpha, "b1")
			if c.lostAck {
				w.relay.on("POST", ackPath, requestLost)
			}
			testkit.Equal(t, "b1 received", alpha.relayPassOnly().Received, 1)
			hold(alpha, w.clock.Now().Add(time.Minute).UnixMilli())
			w.relay.intercept(nil)
			beta.sendByRelay(alpha, "b2")
			alpha.send(beta, "m2")
			alpha.lanFailedTwice()
			epoch := alpha.relayRow().Epoch

			done := false
			act := c.act(w)
			w.relay.on(c.method, c.path, func(out http.ResponseWriter, in *http.Request, relay http.Handler) {
				if done {
					relay.ServeHTTP(out, in)
					return
				}
				done = true
				act(out, in, relay)
			})
			r := alpha.relayPassOnly()
			w.relay.intercept(nil)
			testkit.Equal(t, "m2 accepted", r.Accepted, 1)
			testkit.Equal(t, "m1 state", alpha.sentState(m1), "repush")
			testkit.Equal(t, "m1 row", alpha.queryValue[string]("SELECT state FROM outbox WHERE msg = ?", m1), "repush")
			testkit.Equal(t, "m1 due", alpha.queryValue[int64]("SELECT next_at <= ? FROM outbox WHERE msg = ?", w.clock.Now().UnixMilli(), m1), 1)
			changed, rewound := 1, 0
			if c.rewind {
				changed, rewound = 0, 1
			} else {
				testkit.Equal(t, "position", alpha.relayRow().Position, 0)
			}
			testkit.Equal(t, "epoch changes", alpha.auditCount("relay.epoch_changed"), changed)
			testkit.Equal(t, "rewinds", alpha.auditCount("relay.rewind"), rewound)
			testkit.Equal(t, "another epoch", alpha.relayRow().Epoch != epoch, !c.rewind)

			hold(alpha, w.clock.Now().UnixMilli())
			hold(beta, w.clock.Now().UnixMilli())
			for range 4 {
				alpha.tick()
				beta.tick()
			}
			testkit.Equal(t, "alpha's inbox", alpha.inbox(), 2)
			testkit.Equal(t, "beta's inbox", beta.inbox(), 2)
			testkit.Equal(t, "alpha's position", alpha.relayRow().Position >= 2, true)
			testkit.Equal(t, "settled", alpha.queryValue[int64]("SELECT count(*) FROM relay_sent WHERE state = 'settled'"), 2)
			testkit.Equal(t, "outbox", alpha.outbox(), 0)
			testkit.Equal(t, "relay holds", w.relay.queued(alpha)+w.relay.queued(beta), 0)
			testkit.Equal(t, "later epoch changes", alpha.auditCount("relay.epoch_changed"), changed)
			testkit.Equal(t, "later rewinds", alpha.auditCount("relay.rewind"), rewound)
		})
	}
}

// rotatesFirst returns an interceptor that changes the epoch before the relay handles the request.
func rotatesFirst(w *world) func(http.ResponseWriter, *http.Request, http.Handler) {
	return func(out http.ResponseWriter, in *http.Request, relay http.Handler) {
		w.relay.newEpoch()
		relay.ServeHTTP(out, in)
	}
}

// A key rotation renumbers a host's queue, so the host pulls from the start.
func TestOwnRotationStartsTheQueueOver(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.enrolledPair()
	alpha.sendByRelay(beta, "one")
	alpha.sendByRelay(beta, "two")
	testkit.Equal(t, "received before", beta.relayPassOnly().Received, 2)
	testkit.Equal(t, "position before", beta.relayRow().Position, 2)
	alpha.sendByRelay(beta, "three")

	testkit.Must(beta.RotateKey(context.Background()))
	r := beta.relayPassOnly()
	testkit.Equal(t, "received after", r.Received, 1)
	testkit.Equal(t, "position after", beta.relayRow().Position, 1)
	testkit.Equal(t, "audit", beta.auditCount("relay.rotated"), 1)
	testkit.Equal(t, "taken for a rewind", beta.auditCount("relay.rewind")+beta.auditCount("relay.epoch_changed"), 0)
	testkit.Equal(t, "inbox", beta.inbox(), 3)
	testkit.Equal(t, "relay holds", w.relay.queued(beta), 0)
}

// A sequence number can be reused after a rotation or a rewind. The quarantine must keep
// both items.
func TestQuarantineOfTwoItemsWithOneSeq(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.enrolledPair()
	wrong := testkit.Must(wire.GenerateEncKey()).Public()
	alpha.sql("UPDATE peers SET enc_key = ?", wrong[:])
	alpha.sendByRelay(beta, "one")
	testkit.Equal(t, "quarantined before", beta.relayPassOnly().Quarantined, 1)
	alpha.sendByRelay(beta, "two")

	testkit.Must(beta.RotateKey(context.Background()))
	testkit.Equal(t, "quarantined after", beta.relayPassOnly().Quarantined, 1)
	list := testkit.Must(beta.Quarantine(context.Background(), 0, 10))
	testkit.Equal(t, "in quarantine", len(list), 2)
	testkit.Equal(t, "at the same place", list[0].Seq == list[len(list)-1].Seq, true)

}

// An item that is pulled again, after a lost position or ack, is quarantined only once.
func TestQuarantineOfOneItemReadTwice(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.enrolledPair()
	wrong := testkit.Must(wire.GenerateEncKey()).Public()
	alpha.sql("UPDATE peers SET enc_key = ?", wrong[:])
	alpha.sendByRelay(beta, "one")
	w.relay.on("POST", ackPath, requestLost)
	for range 3 {
		beta.relayPassOnly()
		beta.sql("UPDATE relays SET position = 0, acked = 0")
	}
	testkit.Equal(t, "in quarantine", beta.count("quarantine"), 1)
}

// The host still pulls when the relay refuses pushes, for example because of a full disk or
// a rate limit. Pulling is what frees space on the relay.
func TestPullContinuesWhenPushesAreRefused(t *testing.T) {
	for _, status := range []int{503, 500, 413, 429} {
		t.Run(http.StatusText(status), func(t *testing.T) {
			w := newWorld(t)
			alpha, beta := w.pairedHosts(false)
			alpha.tick()
			beta.tick()
			beta.sendByRelay(alpha, "for alpha")
			alpha.send(beta, "for beta")
			alpha.lanFailedTwice()

			w.relay.on("POST", itemsPath, refusing(status, `{"error":"the relay's disk is full; try again later","code":"STORE_FULL"}`))
			r := alpha.relayPassOnly()
			testkit.Equal(t, "accepted", r.Accepted, 0)
			testkit.Equal(t, "failed", r.Failed, 1)
			testkit.Equal(t, "state", r.State, hostdb.RelayUnavailable)
			testkit.Equal(t, "received", r.Received, 1)
			testkit.Equal(t, "relay holds", w.relay.queued(alpha), 0)
			testkit.Equal(t, "outbox", alpha.outbox(), 1)

			w.relay.intercept(nil)
			testkit.Equal(t, "accepted later", alpha.relayPassOnly().Accepted, 1)
		})
	}
}
