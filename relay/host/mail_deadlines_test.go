package host

import (
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestSleepIsNotAFailure(t *testing.T) {
	w := newWorld(t)
	alpha, beta := relayOnlyPair(w)
	alpha.lan.off.Store(false)
	got := beta.send(alpha, "task")
	runRounds(beta, alpha)
	testkit.Must(alpha.Ack(t.Context(), "reviewer", got, "", "merged"))
	msg := alpha.send(beta, "friday")
	w.clock.Advance(73 * time.Hour)
	w.relay.intercept(requestLost) // the host wakes before its network is up
	runRounds(alpha)
	w.relay.intercept(nil)
	runRounds(alpha, beta)
	wantConfirmedOnce(alpha, beta, msg)
	testkit.Equal(t, "did", beta.confirmation(got, "reviewer@alpha").Did, "merged")
	testkit.EqualSlices(t, "alerts", alpha.alerts("builder"), nil)
}

func TestDeadlineWaitsForTheRelaysQueue(t *testing.T) {
	w := newWorld(t)
	alpha, beta := relayOnlyPair(w)
	msg := alpha.sendByRelay(beta, "hello")
	runWithoutRelay(alpha)
	w.clock.Advance(13 * 24 * time.Hour)
	runRounds(beta)
	w.clock.Advance(10 * 24 * time.Hour)
	runWithoutRelay(alpha)
	alpha.tickAsDaemon() // the long poll has not run yet
	runRounds(alpha)
	wantConfirmedOnce(alpha, beta, msg)
	testkit.EqualSlices(t, "alerts", alpha.alerts("builder"), nil)
}

func TestHostThatRunsDailyGivesUpWithTheCause(t *testing.T) {
	w := newWorld(t)
	alpha, beta := relayOnlyPair(w)
	w.relay.intercept(refusing(502, ""))
	msg := alpha.send(beta, "hello")
	for range 3 + hostdb.MaxExtensions {
		testkit.Equal(t, "state", alpha.routeState(msg), "queued")
		w.clock.Advance(24 * time.Hour)
		alpha.tick()
	}
	testkit.Equal(t, "last state", alpha.routeState(msg), "undelivered")
	testkit.Contains(t, "cause", alpha.firstRoute(msg).Error, "502")
	hasCheck(t, alpha.doctor(), LevelFail, "receiving", "for 7 days")
}
