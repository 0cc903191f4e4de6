package host

//test:file slow

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

const (
	pushRoute = "POST /v2/relay/items"
	pullRoute = "GET /v2/relay/items"
	infoRoute = "GET /v2/relay/info"
)

// refuse makes the link respond with an error to the routes, or to all if none is named.
func (p idlePair) refuse(status int, code, retryAfter string, routes ...string) {
	p.link.change(func() {
		p.link.refuse = func(out http.ResponseWriter, route string) bool {
			if len(routes) > 0 && !slices.Contains(routes, route) {
				return false
			}
			out.Header().Set("Retry-After", retryAfter)
			out.WriteHeader(status)
			fmt.Fprintf(out, `{"error":"refused","code":%q}`, code)
			return true
		}
	})
}

func (p idlePair) stopRefusing() { p.link.change(func() { p.link.refuse = nil }) }

// endPolls makes both daemons send their next request, and counts from there.
func (p idlePair) endPolls() {
	p.link.takeCounts()
	limits := p.relay.Relay.Limits()
	limits.MaxBatch--
	p.relay.Relay.SetLimits(limits)
}

func TestDaemonBacksOff(t *testing.T) {
	for _, c := range []struct {
		name             string
		status           int
		code, retryAfter string
		most             int // requests of one host in ten minutes
		recovery         time.Duration
	}{
		{"busy", 503, "BUSY", "", 24, 80 * time.Second},
		{"busy with Retry-After", 503, "BUSY", "120", 7, 155 * time.Second},
		{"Retry-After beyond the cap", 503, "BUSY", "86400", 4, 335 * time.Second},
		{"rate limit of a proxy", 429, "", "60", 12, 95 * time.Second},
		{"proxy without a relay", 502, "", "", 42, 45 * time.Second},
		{"proxy's timeout", 504, "", "", 42, 45 * time.Second},
		{"Cloudflare's page", 521, "", "120", 42, 45 * time.Second},
	} {
		t.Run(c.name, func(t *testing.T) {
			withIdlePair(t, func(t *testing.T, p idlePair) {
				p.refuse(c.status, c.code, c.retryAfter)
				p.endPolls()
				p.pass(10 * time.Minute)
				if requests, total, _ := p.link.takeCounts(); total > 2*c.most {
					t.Errorf("got %v from two hosts; want at most %d from each", requests, c.most)
				}
				testkit.Equal(t, "state", p.alpha.relayRow().State, hostdb.RelayUnavailable)
				msg := p.alpha.send(p.beta, "hello")
				p.stopRefusing()
				p.within(c.recovery, "mail arrives", func() bool { return p.beta.copiesOf(msg) == 1 })
			})
		})
	}
}

func TestNewMailHonoursRetryAfter(t *testing.T) {
	withIdlePair(t, func(t *testing.T, p idlePair) {
		p.settle()
		p.refuse(503, "BUSY", "60", pushRoute)
		var last string
		for range 59 {
			last = p.alpha.send(p.beta, "hello")
			p.alpha.wakeUps <- struct{}{}
			p.pass(time.Second)
		}
		requests, _, _ := p.link.takeCounts()
		testkit.Equal(t, "pushes", requests[pushRoute], 1)
		testkit.Equal(t, "info requests", requests[infoRoute], 0)
		p.stopRefusing()
		p.within(45*time.Second, "mail arrives", func() bool { return p.beta.copiesOf(last) == 1 })
	})
}

func TestRefusedPushDelaysNoPullOrAck(t *testing.T) {
	for _, code := range []string{"BUSY", "MAINTENANCE", "STORE_FULL"} {
		t.Run(code, func(t *testing.T) {
			withIdlePair(t, func(t *testing.T, p idlePair) {
				p.stop[p.beta]()
				p.beta.opts.Transport = &meteredLink{relay: p.relay, requests: map[string]int{}}
				p.beta.reopen()
				p.refuse(503, code, "120", pushRoute)
				for range 5 {
					p.alpha.send(p.beta, "refused")
					p.pass(simInstant)
					msg := p.beta.send(p.alpha, "hello")
					p.beta.lanFailedTwice()
					p.beta.tick()
					p.within(0, "mail arrives", func() bool { return p.alpha.copiesOf(msg) == 1 })
					synctest.Sleep(ackDelay)
					p.within(0, "mail is acked", func() bool { return p.relay.queued(p.alpha) == 0 })
					p.pass(7 * time.Second)
				}
			})
		})
	}
}

func TestEstablishedHostSendsWhileNewSessionsAreRefused(t *testing.T) {
	withIdlePair(t, func(t *testing.T, p idlePair) {
		p.settle()
		p.refuse(503, "BUSY", "5", infoRoute)
		p.beta.relay.sessions.markStale()
		p.pass(time.Minute)
		msg := p.alpha.send(p.beta, "hello")
		p.within(0, "mail arrives", func() bool { return p.beta.copiesOf(msg) == 1 })
	})
}

func TestMailFlowsSoonAfterARestart(t *testing.T) {
	for outage, limit := range map[time.Duration]time.Duration{time.Second: 3 * time.Second, 10 * time.Second: 5 * time.Second} {
		withIdlePair(t, func(t *testing.T, p idlePair) {
			p.settle()
			p.restartRelay(outage, p.relay.Start)
			msg := p.alpha.send(p.beta, "hello")
			p.within(limit, "mail arrives", func() bool { return p.beta.copiesOf(msg) == 1 })
		})
	}
}

func TestErrorPageOfAProxyDoesNotLengthenARestart(t *testing.T) {
	for _, page := range errorPages {
		t.Run(fmt.Sprint(page.status), func(t *testing.T) {
			withIdlePair(t, func(t *testing.T, p idlePair) {
				p.link.change(func() {
					p.link.refuse = func(out http.ResponseWriter, _ string) bool { page.write(out); return true }
				})
				p.relay.Relay.StopPolls()
				during := p.alpha.send(p.beta, "during the restart")
				p.pass(10 * time.Second)
				p.relay.Stop()
				p.relay.Start()
				p.stopRefusing()
				after := p.alpha.send(p.beta, "after the restart")
				p.within(10*time.Second, "mail arrives", func() bool { return p.beta.copiesOf(during) == 1 && p.beta.copiesOf(after) == 1 })
			})
		})
	}
}

func (p idlePair) restartRelay(outage time.Duration, start func()) {
	p.refuse(502, "", "")
	p.relay.Relay.StopPolls()
	p.pass(outage)
	p.relay.Stop()
	start()
	p.stopRefusing()
}

func TestMailGoesFirstInANewEpoch(t *testing.T) {
	withIdlePair(t, func(t *testing.T, p idlePair) {
		testkit.Must(p.alpha.RotateKey(t.Context()))
		p.pass(time.Minute)
		p.sendUnconfirmed()
		p.restartRelay(5*time.Second, func() {
			p.relay.Start()
			p.relay.newEpoch()
			p.link.takeCounts()
		})
		p.pass(15 * time.Second)
		var posts []string
		p.link.change(func() {
			posts = slices.DeleteFunc(slices.Clone(p.link.order), func(r string) bool { return !strings.HasPrefix(r, "alpha POST") })
		})
		testkit.EqualSlices(t, "requests", posts, []string{
			"alpha " + pushRoute, "alpha POST /v2/relay/rotations/lookup", "alpha POST /v2/relay/enc-key", "alpha POST /v1/relay/enc-key",
			"alpha POST /v2/relay/rotations/lookup",
		})
	})
}

func TestOlderSenderListIsReplacedInANewEpoch(t *testing.T) {
	w := newWorld(t)
	alpha, _ := w.enrolledPair()
	alpha.tick()
	copyBack := w.relay.snapshot()
	gamma := w.host("gamma")
	pair(alpha, gamma, false)
	w.clock.Advance(time.Second)
	alpha.tick()
	copyBack()
	w.relay.newEpoch()
	alpha.tick()
	_, named := w.relay.accepts(alpha, gamma)
	testkit.Equal(t, "the new peer is listed", named, true)
}

func TestStoppingDaemonAcksItsReceipts(t *testing.T) {
	withIdlePair(t, func(t *testing.T, p idlePair) {
		p.alpha.send(p.beta, "hello")
		p.pass(time.Second)
		testkit.Equal(t, "receipts that wait for their ack", p.relay.queued(p.alpha), 1)
		p.stop[p.alpha]()
		testkit.Equal(t, "items after the stop", p.relay.queued(p.alpha), 0)
	})
}

func TestHangingRelayDelaysAStopOnlyBriefly(t *testing.T) {
	withIdlePair(t, func(t *testing.T, p idlePair) {
		p.alpha.send(p.beta, "hello")
		p.pass(time.Second)
		p.link.change(func() { p.link.frozen = true })
		began := time.Now()
		p.stop[p.alpha]()
		testkit.Equal(t, "time to stop", time.Since(began), stopAckTimeout)
	})
}

func TestPollsThatAreNotHeldSlowDown(t *testing.T) {
	for name, change := range map[string]func(p idlePair){
		"a proxy rejects them":    func(p idlePair) { p.link.change(func() { p.link.rejectsPolls = true }) },
		"the relay holds no more": func(p idlePair) { p.relay.Relay.StopPolls() },
	} {
		t.Run(name, func(t *testing.T) {
			withIdlePair(t, func(t *testing.T, p idlePair) {
				change(p)
				p.endPolls()
				p.pass(time.Minute)
				if requests, total, _ := p.link.takeCounts(); total > 2*150 {
					t.Errorf("got %v from two hosts in a minute; want at most 150 from each", requests)
				}
				msg := p.alpha.send(p.beta, "hello")
				p.within(3*time.Second, "mail arrives", func() bool { return p.beta.copiesOf(msg) == 1 })
			})
		})
	}
}
