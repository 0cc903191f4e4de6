package host

//test:file slow core

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdir"
	"github.com/agentmbx/agentmbx/relay/internal/timeouts"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// idlePair is two idle daemons on the clock of testing/synctest. They use only the relay.
type idlePair struct {
	*world
	link        *meteredLink
	alpha, beta *testHost
	stop        map[*testHost]func() // stops a daemon
}

// withIdlePair runs a test with the program's own timeouts, so the test must not be parallel.
func withIdlePair(t *testing.T, run func(t *testing.T, p idlePair)) {
	defer func(shortest time.Duration) { timeouts.Min = shortest }(timeouts.Min)
	timeouts.Min = 0
	synctest.Test(t, func(t *testing.T) {
		w := &world{t: t, clock: testkit.NewClock(t0), noSockets: true}
		w.relay = newTestRelay(w, relay.DefaultLimits())
		w.relay.url = "http://relay.example"
		p := idlePair{world: w, link: &meteredLink{relay: w.relay, requests: map[string]int{}}, stop: map[*testHost]func(){}}
		p.alpha, p.beta = w.pairedHosts(false)
		for _, h := range []*testHost{p.alpha, p.beta} {
			testkit.NoError(t, h.AddMailbox(t.Context(), "reviewer", nil))
			h.opts.Transport = p.link
			h.reopen()
			h.wakeUps = make(chan struct{})
			ctx, stop := context.WithCancel(t.Context())
			ended := make(chan error)
			go func() { ended <- h.Daemon(ctx, DaemonOptions{}) }()
			p.stop[h] = sync.OnceFunc(func() {
				stop()
				testkit.NoError(t, <-ended)
			})
			defer p.stop[h]()
		}
		p.pass(30 * time.Second)
		p.link.takeCounts()
		run(t, p)
	})
}

// pass lets d pass on both clocks.
func (p idlePair) pass(d time.Duration) {
	synctest.Wait()
	for range d / simInstant {
		p.clock.Advance(simInstant)
		synctest.Sleep(simInstant)
	}
}

// settle waits until both daemons make streamed polls and no longer look up their peers every minute.
func (p idlePair) settle() {
	p.pass(90 * time.Second)
	p.link.takeCounts()
}

// within fails the test unless done reports true before limit has passed.
func (p idlePair) within(limit time.Duration, what string, done func() bool) {
	p.t.Helper()
	for synctest.Wait(); !done(); limit -= simInstant {
		if limit <= 0 {
			p.t.Fatalf("too late: %s", what)
		}
		p.pass(simInstant)
	}
}

func TestCostOfAMessage(t *testing.T) {
	withIdlePair(t, func(t *testing.T, p idlePair) {
		const messages = 10
		from, to := p.alpha, p.beta
		for range messages {
			msg := from.send(to, "task")
			p.within(0, "the message arrives", func() bool { return to.copiesOf(msg) == 1 })
			testkit.Must(to.Read(t.Context(), "reviewer", msg))
			p.pass(time.Second)
			testkit.Equal(t, "state while the agent works", from.confirmation(msg, "reviewer@"+to.Name()).State, StateDelivered)
			testkit.Must(to.Ack(t.Context(), "reviewer", msg, "", ""))
			p.pass(time.Second)
			testkit.Equal(t, "last state", from.confirmation(msg, "reviewer@"+to.Name()).State, StateAcked)
			from, to = to, from
		}
		p.pass(15 * time.Second)
		testkit.Equal(t, "items left at the relay", p.relay.queued(from)+p.relay.queued(to), 0)
		requests, total, items := p.link.takeCounts()
		testkit.Equal(t, "items", items, 3*messages)
		if total > 8*messages {
			t.Errorf("got %d requests for %d messages; want at most 8 each: %v", total, messages, requests)
		}
	})
}

func TestReadReceiptLeavesWithoutAnAck(t *testing.T) {
	withIdlePair(t, func(t *testing.T, p idlePair) {
		msg := p.alpha.send(p.beta, "task")
		p.pass(time.Second)
		testkit.Must(p.beta.Read(t.Context(), "reviewer", msg))
		p.within(6*time.Second, "the receipt arrives", func() bool { return p.alpha.confirmation(msg, "reviewer@beta").State == StateRead })
	})
}

func TestCostOfAnIdleHost(t *testing.T) {
	withIdlePair(t, func(t *testing.T, p idlePair) {
		const idle = 2 * maxInfoAge
		p.settle()
		p.pass(idle)
		requests, total, _ := p.link.takeCounts()
		if perDay := total / 2 * int(24*time.Hour/idle); perDay > 700 {
			t.Errorf("got %d requests a day; want at most 700: %v", perDay, requests)
		}
		testkit.Equal(t, "info requests", requests["GET /v2/relay/info"], 4)
		if age := p.clock.Now().Sub(time.UnixMilli(p.alpha.relayRow().OKAt)); age > successInterval+hostdb.SessionCheckInterval {
			t.Errorf("the last sync was recorded %s ago", age)
		}
	})
}

func TestLookupOfManyFormerKeysIsOneRequest(t *testing.T) {
	withIdlePair(t, func(t *testing.T, p idlePair) {
		const lookup = "POST /v2/relay/rotations/lookup"
		for peer := range 9 {
			name := fmt.Sprint("peer", peer)
			testkit.NoError(t, p.alpha.db.Write(t.Context(), func(t *hostdb.Tx) error {
				key := testkit.Must(wire.GenerateKey())
				err := p.alpha.addPeer(t, name, key.Public(), "", "")
				for range 12 {
					next := testkit.Must(hostdir.NewKeyring())
					_, errRotate := p.alpha.rotatePeer(t, wire.MakeRotation(key, next.Key, name, next.Enc.Public(), p.clock.Now()))
					key, err = next.Key, errors.Join(err, errRotate)
				}
				return err
			}))
		}
		p.stop[p.beta]()
		// The new sender list changes the peers' tag, which causes a lookup when the open poll ends.
		p.pass(maxStream + time.Minute)
		p.link.takeCounts()
		p.alpha.relay.requestRotationLookup()
		p.pass(time.Minute - time.Second)
		requests, _, _ := p.link.takeCounts()
		testkit.Equal(t, "lookups", requests[lookup], 1)
	})
}

func TestOldReceiptsAreReplayedAfterRecentOnes(t *testing.T) {
	withIdlePair(t, func(t *testing.T, p idlePair) {
		p.alpha.send(p.beta, "old")
		p.pass(12 * time.Second)
		p.clock.Advance(48*time.Hour + time.Minute)
		p.alpha.send(p.beta, "recent")
		p.pass(30 * time.Second)
		p.link.takeCounts()
		p.relay.newEpoch()
		p.pass(15 * time.Second)
		_, _, items := p.link.takeCounts()
		testkit.Equal(t, "receipts replayed at once", items, 1)
		p.clock.Advance(hostdb.MaxBackoff)
		p.within(time.Minute, "the old receipt is replayed", func() bool { return len(p.beta.pendingReceipts()) == 0 })
	})
}

func TestIdleHostKeepsAskingAnOlderRelay(t *testing.T) {
	withIdlePair(t, func(t *testing.T, p idlePair) {
		p.link.change(func() { p.link.noTags = true })
		p.pass(maxStream + time.Minute)
		p.link.takeCounts()
		p.pass(time.Minute)
		requests, _, _ := p.link.takeCounts()
		testkit.Equal(t, "info requests of two hosts in a minute", requests["GET /v2/relay/info"], 12)
	})
}

// Each change happens just after a long poll has begun or has had a keep-alive, which are the worst times.
func TestIdleHostNoticesChanges(t *testing.T) {
	for _, c := range []struct {
		name   string
		within time.Duration
		change func(p idlePair) (noticed func() bool)
	}{
		{"the relay stops responding", 25 * time.Second, func(p idlePair) func() bool {
			p.link.change(func() { p.link.frozen = true })
			return func() bool { return p.alpha.relayRow().State == hostdb.RelayDown }
		}},
		{"a new epoch", 10 * time.Second, func(p idlePair) func() bool {
			before := p.alpha.relayRow().Enrolled
			p.relay.newEpoch()
			return func() bool { return p.alpha.relayRow().Enrolled != before }
		}},
		{"the host is revoked", 10 * time.Second, func(p idlePair) func() bool {
			p.relay.revokeKey(p.alpha.Key())
			return func() bool { return p.alpha.relayRow().Cause == hostdb.CauseRevoked }
		}},
		{"a peer is revoked", 15 * time.Second, func(p idlePair) func() bool {
			p.relay.revokeKey(p.beta.Key())
			return func() bool { return testkit.Must(p.alpha.Peers(p.t.Context()))[0].Revoked }
		}},
		{"a peer rotates its key", 20 * time.Second, func(p idlePair) func() bool {
			testkit.Must(p.beta.RotateKey(p.t.Context()))
			return func() bool { return p.alpha.auditCount("peer.rotated") == 1 }
		}},
		{"the cursor is reset", 25 * time.Second, func(p idlePair) func() bool {
			p.alpha.sql("UPDATE relays SET position = 0, acked = 0")
			p.link.takeCounts()
			return func() (pulled bool) {
				p.link.change(func() { pulled = slices.Contains(p.link.order, "alpha GET /v2/relay/items") })
				return pulled
			}
		}},
		{"a new limit", 10 * time.Second, func(p idlePair) func() bool {
			limits := relay.DefaultLimits()
			limits.MaxBatch = 7
			p.relay.Relay.SetLimits(limits)
			return func() bool { return p.alpha.relay.sessions.current().published.limits.MaxBatch == 7 }
		}},
		{"a new URL", 10 * time.Second, func(p idlePair) func() bool {
			p.relay.announce("http://new.example")
			return func() bool {
				return testkit.Must(p.alpha.db.ReadValue(p.t.Context(), hostdb.LoadMove)).To != ""
			}
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			withIdlePair(t, func(t *testing.T, p idlePair) {
				p.settle()
				p.beta.send(p.alpha, "ends alpha's poll")
				synctest.Sleep(ackDelay) // until the next poll has begun
				p.within(c.within, "the host notices", c.change(p))
			})
		})
		t.Run(c.name+" after a keep-alive", func(t *testing.T) {
			withIdlePair(t, func(t *testing.T, p idlePair) {
				p.settle()
				p.beta.send(p.alpha, "ends alpha's poll")
				p.pass(maxPollWait + simInstant)
				p.within(c.within, "the host notices", c.change(p))
			})
		})
	}
}

// Once reported, a relay that hangs stays reported, and its return is noticed.
func TestIdleHostReportsAHangingRelayUntilItIsBack(t *testing.T) {
	withIdlePair(t, func(t *testing.T, p idlePair) {
		p.link.change(func() { p.link.frozen = true })
		p.pass(25 * time.Second)
		for range 90 {
			testkit.Equal(t, "state", p.alpha.relayRow().State, hostdb.RelayDown)
			p.pass(time.Second)
		}
		p.link.change(func() { p.link.frozen = false })
		msg := p.beta.send(p.alpha, "hello")
		p.within(20*time.Second, "mail arrives", func() bool { return p.alpha.copiesOf(msg) == 1 })
	})
}

// When a fleet reconnects, requests queue at the relay for several seconds.
func TestDaemonReconnectsToASlowRelay(t *testing.T) {
	withIdlePair(t, func(t *testing.T, p idlePair) {
		p.link.change(func() { p.link.frozen = true })
		p.pass(time.Minute)
		p.link.change(func() { p.link.frozen, p.link.delay = false, 8*time.Second })
		p.within(time.Minute, "the host connects", func() bool { return p.alpha.relayRow().State == hostdb.RelayOK })
	})
}
