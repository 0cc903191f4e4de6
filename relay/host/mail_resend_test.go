package host

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

//test:slow
func TestMailLostWithoutANewEpochIsSentAgain(t *testing.T) {
	for name, sign := range map[string]func(w *world, alpha, beta *testHost){
		"an hour passes":                      func(w *world, _, _ *testHost) { w.clock.Advance(hostdb.FirstResend) },
		"later mail is confirmed":             func(_ *world, alpha, beta *testHost) { alpha.send(beta, "later") },
		"the sender sleeps past the deadline": func(w *world, _, _ *testHost) { w.clock.Advance(16 * 24 * time.Hour) },
		"an outage ends":                      func(w *world, alpha, _ *testHost) { runWithoutRelay(alpha) },
		"the relay moves": func(w *world, alpha, beta *testHost) {
			moved := httptest.NewServer(w.relay.handler)
			w.t.Cleanup(moved.Close)
			alpha.Host.opts.RelayURL, beta.Host.opts.RelayURL = moved.URL, moved.URL
		},
		"the relay is unset, and the hosts share a LAN": func(_ *world, alpha, beta *testHost) {
			pair(alpha, beta, true)
			alpha.Host.opts.RelayURL = ""
			alpha.lan.off.Store(false)
			beta.lan.off.Store(false)
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			alpha, beta := relayOnlyPair(w)
			restore := w.relay.snapshot()
			msg := alpha.sendByRelay(beta, "lost")
			restore()
			alpha.overlookRestart()
			runRounds(alpha, beta)
			testkit.Equal(t, "copies before the sign", beta.copiesOf(msg), 0)
			sign(w, alpha, beta)
			runRounds(alpha, beta)
			wantConfirmedOnce(alpha, beta, msg)
			testkit.EqualSlices(t, "alerts", alpha.alerts("builder"), nil)
		})
	}
}

func TestOfflinePeerIsHealthyAndCostsFewResends(t *testing.T) {
	w := newWorld(t)
	alpha, beta := relayOnlyPair(w)
	pushes := w.relay.pushes()
	msg := alpha.sendByRelay(beta, "hello")
	alpha.tickHourlyFor(4 * 24 * time.Hour)
	testkit.Equal(t, "pushes, after waits of 1, 2, 4, 8, 16, 24 and 24 hours", len(pushes()[msg]), 8)
	testkit.Equal(t, "copies at the relay", w.relay.queued(beta), 1)
	alpha.wantHealthy()
}

func TestReceiptsLostAtTheRelayAreSentAgain(t *testing.T) {
	for name, sign := range map[string]func(w *world, beta *testHost){
		"an outage ends": func(_ *world, beta *testHost) { runWithoutRelay(beta) },
		"a restart":      func(w *world, _ *testHost) { w.relay.Stop(); w.relay.Start() },
		"a new epoch":    func(w *world, _ *testHost) { w.relay.newEpoch() },
		"an hour passes": func(w *world, _ *testHost) { w.clock.Advance(hostdb.FirstResend) },
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			alpha, beta := relayOnlyPair(w)
			msg := alpha.send(beta, "task")
			runRounds(alpha, beta)
			restore := w.relay.snapshot()
			testkit.Must(beta.Ack(t.Context(), "reviewer", msg, "", "merged"))
			beta.tick()
			testkit.Equal(t, "pruned", testkit.Must(beta.pruneMail(t.Context(), PruneOptions{})).Removed, 1)
			restore()
			beta.overlookRestart()
			sign(w, beta)
			runRounds(alpha, beta)
			testkit.Equal(t, "did", alpha.confirmation(msg, "reviewer@beta").Did, "merged")
		})
	}
}

func TestRestoredSenderGetsItsConfirmation(t *testing.T) {
	for _, state := range []string{"queued", "relay-accepted"} {
		t.Run(state, func(t *testing.T) {
			w := newWorld(t)
			alpha, beta := relayOnlyPair(w)
			msg := alpha.send(beta, "once")
			if state != "queued" {
				alpha.tick()
			}
			restore := alpha.snapshot()
			runRounds(alpha, beta)
			restore()
			testkit.Equal(t, "restored state", alpha.routeState(msg), state)
			runRounds(alpha, beta)
			wantConfirmedOnce(alpha, beta, msg)
		})
	}
}

func TestConflictIsNotUndelivered(t *testing.T) {
	w := newWorld(t)
	alpha, beta := relayOnlyPair(w)
	msg := alpha.send(beta, "once")
	restore := alpha.snapshot()
	alpha.tick()
	restore()
	alpha.tickHourlyFor(80 * time.Hour)
	testkit.Contains(t, "cause", alpha.firstRoute(msg).Error, "earlier copy")
	alpha.wantHealthy()
	runRounds(alpha, beta)
	wantConfirmedOnce(alpha, beta, msg)
	testkit.EqualSlices(t, "alerts", alpha.alerts("builder"), nil)
}

func TestRestoredReceiverGetsUnconfirmedMailAgain(t *testing.T) {
	w := newWorld(t)
	alpha, beta := relayOnlyPair(w)
	restore := beta.snapshot()
	msg := alpha.sendByRelay(beta, "hello")
	testkit.Equal(t, "received", beta.tick().Relay.Received, 1)
	restore()
	w.clock.Advance(hostdb.FirstResend)
	runRounds(alpha, beta)
	wantConfirmedOnce(alpha, beta, msg)
}

func TestHandedOverMailIsSentAgainUntilConfirmed(t *testing.T) {
	w := newWorld(t)
	w.relay = nil
	alpha, beta := w.pairedHosts(true)
	lose := func() string {
		defer beta.snapshot()()
		msg := alpha.send(beta, "hello")
		testkit.Equal(t, "handed over", alpha.tick().LAN.Sent, 1)
		return msg
	}
	msg := lose() // beta has never sent a receipt
	w.clock.Advance(hostdb.FirstResend)
	runRounds(alpha, beta)
	wantConfirmedOnce(alpha, beta, msg)

	msg = lose()
	beta.lanUp.Store(false)
	alpha.tickHourlyFor(80 * time.Hour)
	testkit.Equal(t, "state while the peer is away", alpha.routeState(msg), "handed-over")
	testkit.EqualSlices(t, "alerts", alpha.alerts("builder"), nil)
	beta.lanUp.Store(true)
	w.clock.Advance(hostdb.MaxResend)
	runRounds(alpha, beta)
	wantConfirmedOnce(alpha, beta, msg)
}

func TestHandoverToAPeerThatNeverConfirmed(t *testing.T) {
	w := newWorld(t)
	w.relay = nil
	alpha, beta := w.pairedHosts(true)
	restore := beta.snapshot()
	msg := alpha.send(beta, "hello")
	testkit.Equal(t, "handed over", alpha.tick().LAN.Sent, 1)
	restore()
	w.clock.Advance(hostdb.OutboxLife + time.Hour) // alpha sleeps through every resend
	runRounds(alpha)
	testkit.Equal(t, "copies", beta.copiesOf(msg), 1)

	w.clock.Advance(hostdb.MaxResend) // beta never ticks, like a host without receipts
	testkit.Equal(t, "further resends", testkit.Must(alpha.Once(t.Context())).LAN.Sent+alpha.outbox(), 0)
}

func TestReceiptThatOvertakesTheLANResponse(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.pairedHosts(true)
	slow := httptest.NewServer(http.HandlerFunc(func(out http.ResponseWriter, in *http.Request) {
		response := httptest.NewRecorder()
		beta.lanSrv.Config.Handler.ServeHTTP(response, in)
		beta.tick()
		_, _ = response.Body.WriteTo(out)
	}))
	defer slow.Close()
	alpha.sql("UPDATE peers SET addr = ?", slow.Listener.Addr().String())
	msg := alpha.send(beta, "hello")
	alpha.tick()
	wantConfirmedOnce(alpha, beta, msg)
}

func TestExpiryOfASecondCopyIsNotUndelivered(t *testing.T) {
	w := newWorld(t)
	alpha, beta := relayOnlyPair(w)
	msg := alpha.sendByRelay(beta, "once")
	restore := alpha.snapshot()
	runRounds(alpha, beta)
	restore()
	runRounds(alpha)
	w.clock.Advance(16 * 24 * time.Hour)
	testkit.Equal(t, "notices", testkit.Must(w.relay.Relay.Sweep(t.Context())).Notices, 1)
	runRounds(alpha)
	testkit.Equal(t, "state", alpha.routeState(msg), "unconfirmed")
}

func TestOnlyTheNewestReceiptsAreReplayed(t *testing.T) {
	w := newWorld(t)
	alpha := w.host("alpha")
	alpha.sql(`WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < ?)
		INSERT INTO receipts_sent SELECT i, 'owner@alpha', iif(i = 1, 'gamma', 'beta'), i, x'00', 0, NULL FROM n`, hostdb.MaxReplayed+10)
	testkit.NoError(t, alpha.db.Write(t.Context(), func(t *hostdb.Tx) error { return hostdb.StartOver(t, w.relay.url) }))
	testkit.Equal(t, "queued", alpha.count("receipts_out"), hostdb.MaxReplayed+1)
	testkit.Equal(t, "oldest for beta", alpha.queryValue[int]("SELECT min(seq) FROM receipts_out WHERE fold = 'beta'"), 11)
}

func TestConflictAfterAHandoverHasADeadline(t *testing.T) {
	w := newWorld(t)
	alpha, beta := relayOnlyPair(w)
	msg := alpha.sendByRelay(beta, "hello")
	testkit.NoError(t, alpha.db.Write(t.Context(), func(t *hostdb.Tx) error { return hostdb.MarkHandedOver(t, msg, "beta") }))
	w.clock.Advance(hostdb.FirstResend)
	runRounds(alpha)
	testkit.Contains(t, "cause", alpha.firstRoute(msg).Error, "conflict")
	w.clock.Advance(22 * 24 * time.Hour)
	runRounds(alpha)
	testkit.Equal(t, "outbox", alpha.outbox(), 0)
	testkit.Equal(t, "state", alpha.routeState(msg), "handed-over")
}
