package host

import (
	"context"
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func (r *testRelay) changeMailOf(h *testHost, op relay.MailOp) relay.MailBatch {
	return testkit.Must(r.Relay.ChangeSenderMail(context.Background(), h.Key(), op, relay.ItemRef{}, relay.Action{Actor: "ann", Reason: "flood"}))
}

//test:slow
func TestDiscardedMailIsReportedOnceAndNeverResent(t *testing.T) {
	for name, beforeDiscard := range map[string]func(w *world, alpha, beta *testHost){
		"plain":          func(*world, *testHost, *testHost) {},
		"new epoch":      func(w *world, _, _ *testHost) { w.relay.newEpoch() },
		"resend due":     func(w *world, _, _ *testHost) { w.clock.Advance(2 * time.Hour) },
		"cancelled":      func(_ *world, alpha, _ *testHost) { alpha.cancelAll() },
		"sender rotated": func(_ *world, alpha, _ *testHost) { testkit.Must(alpha.RotateKey(t.Context())); alpha.tick() },
		"target rotated": func(_ *world, _, beta *testHost) { testkit.Must(beta.RotateKey(t.Context())); beta.tick() },
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, func(l *relay.Limits) { l.MaxPull = 2 })
			alpha, beta := w.enrolledPair()
			var msgs []string
			for range 5 {
				msgs = append(msgs, alpha.sendByRelay(beta, "flood"))
			}
			w.relay.changeMailOf(alpha, relay.MailHold)
			beforeDiscard(w, alpha, beta)
			testkit.Equal(t, "discarded", w.relay.changeMailOf(alpha, relay.MailDiscard).Items, 5)
			alpha.tick()

			w.relay.wipe()
			runRounds(alpha, beta)
			w.clock.Advance(20 * 24 * time.Hour)
			runRounds(alpha, beta)
			testkit.Equal(t, "alerts", fmt.Sprint(alpha.alerts("builder")), "[Undelivered: the relay's operator discarded 5 messages]")
			testkit.Equal(t, "delivered", beta.inbox(), 0)
			for _, msg := range msgs {
				testkit.Equal(t, "stopped", alpha.firstRoute(msg).Stopped, "discarded")
			}
		})
	}
}

func TestDiscardOfMailThatWasHandedOver(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.pairedHosts(true)
	runRounds(alpha, beta)
	restore := beta.snapshot()
	msg := alpha.send(beta, "flood")
	testkit.Equal(t, "handed over", alpha.tick().LAN.Sent, 1)
	restore()
	beta.lanUp.Store(false)
	w.clock.Advance(time.Hour)
	runRounds(alpha)
	testkit.Equal(t, "discarded", w.relay.changeMailOf(alpha, relay.MailDiscard).Items, 1)
	runRounds(alpha)

	w.relay.wipe()
	w.clock.Advance(24 * time.Hour)
	runRounds(beta, alpha)
	route := alpha.firstRoute(msg)
	testkit.Equal(t, "route", route.State+" "+route.Stopped, "unconfirmed discarded")
	testkit.Equal(t, "delivered", beta.inbox(), 0)
}

func TestDiscardWhoseAcceptWasLost(t *testing.T) {
	w := newWorld(t)
	alpha, beta := relayOnlyPair(w)
	msg := alpha.send(beta, "flood")
	w.relay.on("POST", "/v2/relay/items", responseLost)
	alpha.tick()
	w.relay.changeMailOf(alpha, relay.MailDiscard)
	alpha.tick()
	testkit.Equal(t, "stopped", alpha.firstRoute(msg).Stopped, "discarded")
	testkit.Equal(t, "outbox", alpha.outbox(), 0)
}

// The restore loses the notice, so the sender pushes the message again.
func TestDiscardSurvivesARestore(t *testing.T) {
	for _, inBackup := range []bool{false, true} {
		t.Run(fmt.Sprint("in the backup: ", inBackup), func(t *testing.T) {
			w := newWorld(t)
			alpha, beta := relayOnlyPair(w)
			msg, file := alpha.send(beta, "flood"), filepath.Join(t.TempDir(), "backup.db")
			if inBackup {
				alpha.tick()
			}
			w.relay.backup(file)
			alpha.tick()
			w.relay.changeMailOf(alpha, relay.MailDiscard)
			w.relay.Stop()
			w.relay.restoreFile(file)
			w.relay.Start()
			runRounds(alpha, beta)
			testkit.Equal(t, "skipped by a release", len(w.relay.changeMailOf(alpha, relay.MailRelease).Skipped), 1)

			w.clock.Advance(14*24*time.Hour + time.Minute)
			testkit.Must(w.relay.Relay.SweepConfirmed(t.Context()))
			runRounds(alpha, beta)
			testkit.Equal(t, "stopped", alpha.firstRoute(msg).Stopped, "discarded")
			testkit.Equal(t, "delivered", beta.copiesOf(msg), 0)
		})
	}
}
