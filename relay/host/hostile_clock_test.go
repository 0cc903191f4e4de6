package host

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/store/storetest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

const year = 365 * 24 * time.Hour

// setClockOffset sets the host's clock d ahead of the world's.
func (h *testHost) setClockOffset(d time.Duration) { h.ahead.Store(d.Milliseconds()) }

// While clocks are too far apart, mail is neither delivered nor lost, and the host reports
// the skew. Once they agree, all mail arrives exactly once within the longest backoff,
// because no retry stays scheduled by the wrong clock.
func TestClocksApart(t *testing.T) {
	for _, skew := range []time.Duration{10 * time.Minute, -10 * time.Minute, year, -year} {
		for _, who := range []string{"alpha", "beta", "both hosts"} {
			for _, overLAN := range []bool{false, true} {
				t.Run(fmt.Sprint(skew, " ", who, " LAN ", overLAN), func(t *testing.T) {
					storetest.SkipUnlessQuick(t, who == "alpha" && skew != -year)
					w := newWorld(t)
					relay := w.newProxy() // only needed for its Date header
					alpha, beta := w.pairedHosts(overLAN)
					if overLAN {
						alpha.opts.RelayURL, beta.opts.RelayURL = "", ""
						alpha.reopen()
						beta.reopen()
					}
					for _, h := range []*testHost{alpha, beta} {
						if who == h.Name() || who == "both hosts" {
							h.setClockOffset(skew)
						}
					}
					msg := alpha.send(beta, "hello")
					states := map[string]bool{}
					for range 5 {
						for _, h := range []*testHost{alpha, beta} {
							states[h.tick().Relay.State] = true
						}
						w.clock.Advance(20 * time.Second)
						wantNotLost(alpha, beta, msg)
					}
					if !overLAN && !states[hostdb.RelaySkew] {
						t.Errorf("got the states %v; want one of them to be %s", states, hostdb.RelaySkew)
					}
					if overLAN && who == "both hosts" {
						testkit.Equal(t, "between hosts that agree", beta.copiesOf(msg), 1)
					} else if n := beta.copiesOf(msg); n != 0 && (overLAN || who != "both hosts") {
						t.Errorf("got %d copies while the clocks are apart", n)
					}
					testkit.Equal(t, "alerts meanwhile", len(alpha.alerts("builder")), 0)

					alpha.setClockOffset(0)
					beta.setClockOffset(0)
					w.clock.Advance(61 * time.Minute) // past every backoff and hold
					for range 12 {
						alpha.tick()
						beta.tick()
						w.clock.Advance(10 * time.Minute)
					}
					testkit.Equal(t, "outbox", alpha.outbox(), 0)
					testkit.Equal(t, "pending receipts", beta.count("receipts_out"), 0)
					testkit.Equal(t, "copies", beta.copiesOf(msg), 1)
					testkit.Equal(t, "confirmed", alpha.queryValue[string]("SELECT state FROM routes"), "confirmed")
					testkit.Equal(t, "alerts", len(alpha.alerts("builder")), 0)
					if !overLAN {
						relay.sawNoBody()
					}
				})
			}
		}
	}
}

// A relay with a wrong clock refuses every signed request. Mail waits and is sent once the
// clock is corrected.
func TestRelayClockApart(t *testing.T) {
	for _, skew := range []time.Duration{10 * time.Minute, -10 * time.Minute, year, -year} {
		t.Run(skew.String(), func(t *testing.T) {
			w := newWorld(t)
			w.newProxy()
			alpha, beta, msgs := twoOverRelay(w, "hello")
			w.clock.Advance(skew) // only the relay's clock moves: the offsets below undo it for the hosts
			alpha.setClockOffset(-skew)
			beta.setClockOffset(-skew)
			for range 5 {
				state := alpha.tick().Relay.State
				wantStateIn(t, "state", state, hostdb.RelaySkew, hostdb.RelayUnavailable)
				w.clock.Advance(20 * time.Second)
			}
			testkit.Contains(t, "what to do", alpha.relayRow().Detail, "clock")
			wantNotLost(alpha, beta, msgs...)
			w.clock.Advance(-skew)
			alpha.setClockOffset(0)
			beta.setClockOffset(0)
			wantArriveOnce(alpha, beta, msgs...)
			testkit.Equal(t, "state", alpha.relayRow().State, hostdb.RelayOK)
		})
	}
}

// If a relay enrols a host and then refuses its requests although the clocks agree, the
// host backs off for at most an hour.
func TestRefusedAfterEnrolling(t *testing.T) {
	w := newWorld(t)
	alpha, beta, msgs := twoOverRelay(w, "hello")
	relay := w.newProxy()
	relay.setHooks(func(c *proxiedCall) bool {
		if c.call == callChallenge || c.call == callEnrol || c.call == callInfo {
			return false
		}
		c.status, c.response = 401, []byte(`{"error":"bad relay hop"}`)
		return true
	}, tamperOn(callInfo, func(c *proxiedCall) { c.editJSON(func(m map[string]any) { delete(m, "you") }) }))
	hold := int64(0)
	for i := range 12 {
		testkit.Equal(t, "state", alpha.tick().Relay.State, hostdb.RelayRefused)
		before := relay.count("")
		testkit.Equal(t, "state during the backoff", alpha.tick().Relay.State, hostdb.RelayRefused)
		testkit.Equal(t, "calls then", relay.count("")-before, 0)
		next := alpha.relayRow().HoldUntil - w.clock.Now().UnixMilli()
		if next < hold || next > time.Hour.Milliseconds() {
			t.Errorf("hold %d: got %d ms after %d; want it to grow to an hour", i, next, hold)
		}
		hold = next
		w.clock.Advance(time.Duration(next+1) * time.Millisecond)
	}
	testkit.Equal(t, "the longest", hold, time.Hour.Milliseconds())
	wantNotLost(alpha, beta, msgs...)
	relay.clearHooks()
	wantArriveOnce(alpha, beta, msgs...)
}

// Times stored while the clock was a year ahead must not delay anything by a year once the
// clock is corrected.
func TestClockSetBack(t *testing.T) {
	t.Run("waiting mail is due at once", func(t *testing.T) {
		w := newWorld(t)
		alpha, beta := w.pairedHosts(true)
		w.clock.Advance(year)
		got := beta.send(alpha, "to alpha") // alpha will have to send receipts for it
		beta.tick()
		beta.lanUp.Store(false)
		w.relay.intercept(refusing(503, ""))
		msg := alpha.send(beta, "to beta")
		for range 3 {
			alpha.tick()
			w.clock.Advance(time.Hour)
		}
		w.clock.Advance(-year - 3*time.Hour)
		beta.lanUp.Store(true)
		r := alpha.tick()
		testkit.Equal(t, "sent at once", r.LAN.Sent, 1)
		testkit.Equal(t, "receipts sent at once", r.Receipts.Sent > 0, true)
		testkit.Equal(t, "arrived", beta.copiesOf(msg), 1)
		testkit.Equal(t, "confirmed", beta.queryValue[string]("SELECT state FROM confirmations WHERE msg = ?", got), "delivered")
	})
	t.Run("undeliverable mail expires", func(t *testing.T) {
		w := newWorld(t)
		alpha, beta := w.pairedHosts(false)
		w.relay.intercept(refusing(503, ""))
		w.clock.Advance(year)
		msg := alpha.send(beta, "to nobody")
		alpha.tick()
		w.clock.Advance(-year)
		alpha.tick()
		alpha.tickHourlyFor(hostdb.OutboxLife)
		testkit.Equal(t, "given up before its time", alpha.tick().GivenUp, 0)
		w.clock.Advance(time.Millisecond)
		testkit.Equal(t, "given up", alpha.tick().GivenUp, 1)
		testkit.Equal(t, "route", alpha.queryValue[string]("SELECT state FROM routes WHERE msg = ?", msg), "undelivered")
		testkit.Equal(t, "alerts", len(alpha.alerts("builder")), 1)
	})
	t.Run("undeliverable receipts expire", func(t *testing.T) {
		w := newWorld(t)
		alpha, beta := w.pairedHosts(true)
		alpha.opts.RelayURL, beta.opts.RelayURL = "", ""
		alpha.reopen()
		beta.reopen()
		w.clock.Advance(year)
		beta.send(alpha, "to alpha")
		beta.tick()
		beta.lanUp.Store(false)
		alpha.tick()
		w.clock.Advance(-year)
		alpha.tick()
		testkit.Equal(t, "pending receipts", alpha.count("receipts_out"), 1)
		alpha.tickHourlyFor(hostdb.OutboxLife + time.Millisecond)
		alpha.tick()
		testkit.Equal(t, "pending after 72 hours", alpha.count("receipts_out"), 0)
		testkit.Equal(t, "audited", alpha.auditCount("receipt.expired"), 1)
	})
	t.Run("relayed mail keeps its deadline", func(t *testing.T) {
		w := newWorld(t)
		alpha, beta := w.pairedHosts(false)
		w.clock.Advance(year)
		beta.tick()
		msg := alpha.sendByRelay(beta, "hello")
		w.clock.Advance(-year)
		alpha.relayPassOnly()
		alpha.tick()
		left := alpha.queryValue[int64]("SELECT deadline FROM relay_sent WHERE msg = ?", msg) - w.clock.Now().UnixMilli()
		if want := (15 * 24 * time.Hour).Milliseconds(); left < want-60_000 || left > want+60_000 {
			t.Errorf("got a deadline in %d ms; want the %d it had", left, want)
		}
	})
	t.Run("mail sealed before the correction", func(t *testing.T) {
		w := newWorld(t)
		alpha, beta := w.enrolledPair()
		alpha.tick()
		relay := w.newProxy()
		msg := alpha.send(beta, "hello")
		alpha.lanFailedTwice()
		relay.setHooks(func(c *proxiedCall) bool { return c.call == callPush }, nil) // drop the push
		alpha.relayPassOnly()
		alpha.sql("UPDATE wires SET sealed_at = sealed_at + ?", year.Milliseconds()) // as if the clock was a year ahead
		relay.clearHooks()
		alpha.lanFailedTwice()
		testkit.Equal(t, "accepted", alpha.relayPassOnly().Accepted, 1)
		left := alpha.queryValue[int64]("SELECT deadline FROM relay_sent WHERE msg = ?", msg) - w.clock.Now().UnixMilli()
		if limit := (15*24*time.Hour + 5*time.Minute).Milliseconds(); left > limit {
			t.Errorf("got a deadline in %d ms; want %d at most", left, limit)
		}
		wantArriveOnce(alpha, beta, msg)
	})
	t.Run("tokens", func(t *testing.T) {
		w := newWorld(t)
		alpha := w.host("alpha")
		w.clock.Advance(year)
		token := testkit.Must(alpha.NewPairToken(context.Background(), time.Hour))
		w.clock.Advance(-year)
		if token == "" {
			t.Error("no token")
		}
		testkit.Must(alpha.NewPairToken(context.Background(), time.Hour))
		testkit.Equal(t, "tokens that pair", alpha.count("pair_tokens"), 1)
	})
	t.Run("receipt numbers keep rising", func(t *testing.T) {
		w := newWorld(t)
		alpha, beta := w.pairedHosts(true)
		w.clock.Advance(year)
		msg := alpha.send(beta, "hello")
		alpha.tick()
		beta.tick()
		w.clock.Advance(-year)
		testkit.Must(beta.Read(context.Background(), "reviewer", msg))
		testkit.Must(beta.Ack(context.Background(), "reviewer", msg, "", ""))
		beta.tick()
		testkit.Equal(t, "state", alpha.queryValue[string]("SELECT state FROM confirmations"), "acked")
		testkit.Equal(t, "pending receipts", beta.count("receipts_out"), 0)
	})
	t.Run("rotations are announced", func(t *testing.T) {
		w := newWorld(t)
		alpha, beta := w.pairedHosts(true)
		beta.lanUp.Store(false)
		w.clock.Advance(year)
		testkit.Must(alpha.RotateKey(context.Background()))
		alpha.tick()
		w.clock.Advance(-year)
		beta.lanUp.Store(true)
		alpha.tick()
		testkit.Equal(t, "still pending", alpha.count("rotation_peers"), 0)
		key := alpha.Key()
		testkit.Equal(t, "the key that beta knows", hexOf(beta.queryValue[[]byte]("SELECT key FROM peers")), hexOf(key[:]))
	})
	t.Run("last-seen times and sessions", func(t *testing.T) {
		w := newWorld(t)
		alpha, beta := w.pairedHosts(true)
		w.clock.Advance(year)
		alpha.send(beta, "one")
		alpha.tick()
		beta.tick()
		w.clock.Advance(-year)
		msg := alpha.send(beta, "two")
		alpha.tick()
		beta.tick()
		alpha.tick()
		testkit.Equal(t, "arrived", beta.copiesOf(msg), 1)
		for _, h := range []*testHost{alpha, beta} {
			testkit.Equal(t, "seen lately", h.queryValue[int64]("SELECT seen_at FROM peers"), w.clock.Now().UnixMilli())
			testkit.Equal(t, "relay ok lately", h.relayRow().OKAt, w.clock.Now().UnixMilli())
			testkit.Equal(t, "sealing key published lately", h.relayRow().AdAt, w.clock.Now().UnixMilli())
		}
		testkit.Equal(t, "session", alpha.relay.isFresh(alpha.relay.sessions.current()), true)
	})
}
