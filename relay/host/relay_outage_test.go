package host

//test:file slow gate

import (
	"fmt"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// sendUnconfirmed stops beta, so that alpha's mail stays at the relay.
func (p idlePair) sendUnconfirmed() {
	p.stop[p.beta]()
	for range 3 {
		p.alpha.send(p.beta, "hello")
		p.pass(time.Second)
	}
	testkit.Equal(p.t, "items at the relay", p.relay.queued(p.beta), 3)
}

// sendAfterASnapshot is sendUnconfirmed. The function that it returns makes the relay lose that mail, and
// keep its epoch. If keepsID is set, the relay also keeps its start ID.
func (p idlePair) sendAfterASnapshot(keepsID bool) (goBack func()) {
	var copyBack func()
	if keepsID {
		p.link.change(func() { p.link.startID = "same" })
	}
	p.restartRelay(time.Second, func() {
		p.relay.Start()
		copyBack = p.relay.snapshot()
	})
	p.settle()
	p.sendUnconfirmed()
	return func() {
		epoch := p.relay.Epoch()
		copyBack()
		testkit.Equal(p.t, "epoch of the copy", p.relay.Epoch(), epoch)
		testkit.Equal(p.t, "items in the copy", p.relay.queued(p.beta), 0)
	}
}

// refuseFor refuses all requests for d, and returns how many items are pushed in the following minute.
func (p idlePair) refuseFor(d time.Duration, status int, code string) (items int) {
	p.refuse(status, code, "")
	p.endPolls()
	p.pass(d)
	p.stopRefusing()
	p.pass(time.Minute)
	_, _, items = p.link.takeCounts()
	return items
}

func TestOnlyTheRelaysOwnRefusalSparesAResend(t *testing.T) {
	for _, c := range []struct {
		status int
		code   string
		resent int
	}{
		{503, "BUSY", 0}, {503, "MAINTENANCE", 0}, {429, "RATE", 0},
		{429, "", 3}, {502, "", 3}, {503, "", 3}, {503, "STORE_UNAVAILABLE", 3}, {521, "", 3},
	} {
		for _, hasID := range []bool{true, false} {
			t.Run(fmt.Sprint(c.status, c.code, " start ID ", hasID), func(t *testing.T) {
				withIdlePair(t, func(t *testing.T, p idlePair) {
					p.link.change(func() { p.link.noTags = !hasID })
					p.endPolls()
					p.pass(time.Minute)
					p.sendUnconfirmed()
					testkit.Equal(t, "items pushed again", p.refuseFor(5*time.Second, c.status, c.code), c.resent)
				})
			})
		}
	}
}

func TestMailLostToASnapshotIsResent(t *testing.T) {
	for name, outage := range map[string]func(p idlePair, goBack func()){
		"an error page": func(p idlePair, goBack func()) {
			p.refuse(502, "", "")
			p.link.cutRequests()
			p.pass(5 * time.Second)
			goBack()
			p.stopRefusing()
		},
		"BUSY before and after an error page": func(p idlePair, goBack func()) {
			for _, code := range []string{"BUSY", "", "BUSY"} {
				p.refuse(503, code, "1")
				p.link.cutRequests()
				p.pass(6 * time.Second)
			}
			goBack()
			p.stopRefusing()
		},
		"only a connection is reset": func(p idlePair, goBack func()) {
			goBack()
			p.link.cutRequests()
		},
		"a connection goes silent": func(p idlePair, goBack func()) {
			goBack()
			p.link.change(func() { p.link.dropAfter = time.Millisecond })
			p.pass(2 * maxPollWait) // the poll may end first, at a random time
			p.link.change(func() { p.link.dropAfter = 0 })
		},
		"a reset follows another after the same time": func(p idlePair, goBack func()) {
			p.endPolls()
			p.pass(20 * time.Second)
			p.link.cutRequests()
			p.pass(20 * time.Second)
			_, _, items := p.link.takeCounts()
			testkit.Equal(p.t, "items pushed again", items, 3)
			goBack()
			p.link.cutRequests()
		},
		"a harmless outage comes first": func(p idlePair, goBack func()) {
			testkit.Equal(p.t, "items pushed again", p.refuseFor(5*time.Second, 502, ""), 3)
			p.refuse(502, "", "")
			p.link.cutRequests()
			p.pass(5 * time.Second)
			goBack()
			p.stopRefusing()
		},
	} {
		t.Run(name, func(t *testing.T) {
			withIdlePair(t, func(t *testing.T, p idlePair) {
				outage(p, p.sendAfterASnapshot(true))
				p.within(time.Minute, "the lost mail is resent", func() bool { return p.relay.queued(p.beta) == 3 })
			})
		})
	}
}

func TestNewStartIDMakesAHostResend(t *testing.T) {
	for name, restart := range map[string]func(p idlePair, goBack func()){
		"after an outage": func(p idlePair, goBack func()) {
			p.restartRelay(5*time.Second, func() { p.relay.Start(); goBack() })
		},
		"after BUSY": func(p idlePair, goBack func()) {
			p.refuse(503, "BUSY", "")
			p.endPolls()
			p.pass(5 * time.Second)
			goBack()
			p.stopRefusing()
		},
		"without a failed request": func(p idlePair, goBack func()) {
			former := p.relay.Relay
			goBack()
			former.StopPolls()
		},
		"after five other restarts": func(p idlePair, goBack func()) {
			for range 5 {
				p.restartRelay(time.Second, p.relay.Start)
				p.pass(20 * time.Second)
			}
			p.restartRelay(time.Second, func() { p.relay.Start(); goBack() })
		},
	} {
		t.Run(name, func(t *testing.T) {
			withIdlePair(t, func(t *testing.T, p idlePair) {
				restart(p, p.sendAfterASnapshot(false))
				p.within(15*time.Second, "the lost mail is resent", func() bool { return p.relay.queued(p.beta) == 3 })
			})
		})
	}
}

// A proxy may repeat a poll at the new process, so that the host sees no failure.
func TestPollShowsARestart(t *testing.T) {
	w := newWorld(t)
	before := testkit.Must(w.relay.Relay.Info(t.Context(), nil)).Tag
	w.relay.Stop()
	w.relay.Start()
	testkit.Equal(t, "the info tag is the same", testkit.Must(w.relay.Relay.Info(t.Context(), nil)).Tag == before, false)
}

func TestStoppedHostResendsWhatARestartMayHaveLost(t *testing.T) {
	w := newWorld(t)
	alpha, beta := relayOnlyPair(w)
	pushes := w.relay.pushes()
	older := alpha.sendByRelay(beta, "older")
	w.clock.Advance(25 * time.Minute)
	testkit.NoError(t, w.relay.Relay.WriteHeartbeat(t.Context()))
	copyBack := w.relay.snapshot()
	alpha.overlookRestart()
	lost := alpha.sendByRelay(beta, "lost")
	copyBack()
	w.clock.Advance(30 * time.Minute)
	alpha.reopen()
	testkit.Must(alpha.Once(t.Context()))
	testkit.Equal(t, "pushes of the lost message", len(pushes()[lost]), 2)
	testkit.Equal(t, "items at the relay", w.relay.queued(beta), 2)
	testkit.Equal(t, "pushes of the older one", len(pushes()[older]), 1)
}

func TestLastingFaultsCauseFewResends(t *testing.T) {
	for name, c := range map[string]struct {
		eachMinute func(p idlePair)
		most       int // resends of each message in half an hour
	}{
		"a proxy cuts every poll":    {func(p idlePair) { p.link.change(func() { p.link.cutAfter = 15 * time.Second }) }, 2},
		"a proxy rejects every poll": {func(p idlePair) { p.link.change(func() { p.link.rejectsPolls = true }) }, 2},
		"a proxy rejects every pull": {func(p idlePair) { p.refuse(403, "", "", pullRoute) }, 1},
		"the relay's disk is full": {func(p idlePair) {
			p.refuse(503, "STORE_FULL", "", pushRoute)
			p.alpha.send(p.beta, "refused")
		}, 0},
		"the network keeps failing": {func(p idlePair) {
			p.refuse(502, "", "")
			p.link.cutRequests()
			p.pass(time.Second)
			p.stopRefusing()
		}, 6},
	} {
		t.Run(name, func(t *testing.T) {
			withIdlePair(t, func(t *testing.T, p idlePair) {
				p.sendUnconfirmed()
				for range 30 {
					c.eachMinute(p)
					p.pass(time.Minute)
				}
				if got := p.alpha.queryValue[int]("SELECT max(resends) FROM relay_sent"); got > c.most {
					t.Errorf("got %d resends of a message; want at most %d", got, c.most)
				}
			})
		})
	}
}

func TestFailingNetworkRepeatsReceiptsRarely(t *testing.T) {
	withIdlePair(t, func(t *testing.T, p idlePair) {
		p.pass(15 * time.Minute)
		task := p.beta.send(p.alpha, "task")
		p.pass(time.Second)
		testkit.Must(p.alpha.Ack(t.Context(), "reviewer", task, "", ""))
		p.pass(time.Minute)
		p.stop[p.beta]()
		p.link.takeCounts()
		for i := range 12 {
			p.link.cutRequests()
			p.pass(time.Duration(11+i%2*8) * time.Second)
		}
		_, _, items := p.link.takeCounts()
		testkit.Equal(t, "pushes of the receipt in three minutes", items, 2)
	})
}

// sendBacklog leaves several portions of unconfirmed mail at the relay.
func sendBacklog(from, to *testHost) (count int) {
	for count = 0; count < 20; count++ {
		from.sendBytes(40_000, "reviewer@"+to.Name())
	}
	testkit.Must(from.Once(from.w.t.Context()))
	testkit.Equal(from.w.t, "items at the relay", from.w.relay.queued(to), count)
	return count
}

func TestResendDoesNotHoldUpNewMail(t *testing.T) {
	w := newWorld(t)
	alpha, beta := relayOnlyPair(w)
	backlog := sendBacklog(alpha, beta)
	w.relay.Stop()
	w.relay.Start()
	alpha.tick()
	msg := alpha.send(beta, "new")
	if got := alpha.tick().Relay.Accepted; got < 2 || got > backlog/3+1 {
		t.Errorf("got %d messages in the next pass; want the new one and a portion of the other %d", got, backlog)
	}
	testkit.Equal(t, "state", alpha.routeState(msg), "relay-accepted")
}

func TestEveryPortionOfAResendFollows(t *testing.T) {
	t.Run("once", func(t *testing.T) {
		w := newWorld(t)
		alpha, beta := relayOnlyPair(w)
		copyBack := w.relay.snapshot()
		alpha.tick()
		backlog := sendBacklog(alpha, beta)
		copyBack()
		testkit.Must(alpha.Once(t.Context()))
		testkit.Equal(t, "items at the relay", w.relay.queued(beta), backlog)
	})
	t.Run("leave", func(t *testing.T) {
		w := newWorld(t)
		alpha, beta := relayOnlyPair(w)
		copyBack := w.relay.snapshot()
		alpha.tick()
		backlog := sendBacklog(alpha, beta)
		copyBack()
		alpha.wantLeave(false, EnrolmentEnded)
		testkit.Equal(t, "items at the relay, with the notice", w.relay.queued(beta), backlog+1)
	})
}

func TestDaemonResendsItsPortionsWithoutAPause(t *testing.T) {
	withIdlePair(t, func(t *testing.T, p idlePair) {
		goBack := p.sendAfterASnapshot(false)
		for range 20 {
			p.alpha.sendBytes(40_000, "reviewer@beta")
		}
		p.pass(10 * time.Second)
		p.restartRelay(time.Second, func() { p.relay.Start(); goBack() })
		p.within(15*time.Second, "the resend begins", func() bool { return p.relay.queued(p.beta) > 0 })
		p.within(simInstant, "the resend ends", func() bool { return p.relay.queued(p.beta) == 23 })
	})
}
