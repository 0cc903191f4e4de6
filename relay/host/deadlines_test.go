package host

import (
	"testing"
	"time"
)

func TestSleepIsNotAFailure(t *testing.T) {
	w := newWorld(t)
	alpha, beta := apart(w)
	alpha.lan.lanOff = false
	got := beta.send(alpha, "task")
	rounds(beta, alpha)
	must(alpha.Ack(t.Context(), "reviewer", got, "", "merged"))
	msg := alpha.send(beta, "friday")
	w.pass(73 * time.Hour)
	w.relay.intercept(requestLost) // it wakes before its network does
	rounds(alpha)
	w.relay.intercept(nil)
	rounds(alpha, beta)
	confirmedOnce(alpha, beta, msg)
	same(t, "did", beta.confirmation(got, "reviewer@alpha").Did, "merged")
	sameList(t, "alerts", alpha.alerts("builder"))
}

func TestDeadlineWaitsForTheRelaysQueue(t *testing.T) {
	w := newWorld(t)
	alpha, beta := apart(w)
	msg := alpha.sendByRelay(beta, "hello")
	outage(alpha)
	w.pass(13 * 24 * time.Hour)
	rounds(beta)
	w.pass(10 * 24 * time.Hour)
	outage(alpha)
	must(alpha.Host.tick(t.Context(), true)) // the long poll has not run yet
	rounds(alpha)
	confirmedOnce(alpha, beta, msg)
	sameList(t, "alerts", alpha.alerts("builder"))
}

func TestHostThatRunsDailyGivesUpWithTheCause(t *testing.T) {
	w := newWorld(t)
	alpha, beta := apart(w)
	w.relay.intercept(refusing(502, ""))
	msg := alpha.send(beta, "hello")
	for range 3 + maxExtensions {
		same(t, "state", alpha.routed(msg), "queued")
		w.pass(24 * time.Hour)
		alpha.tick()
	}
	same(t, "last state", alpha.routed(msg), "undelivered")
	hasPart(t, "cause", alpha.firstRoute(msg).Error, "502")
	hasCheck(t, alpha.doctor(), LevelFail, "receiving", "for 7 days")
}
