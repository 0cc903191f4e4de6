package host

//test:file slow

import (
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestStreamedPollsAdapt(t *testing.T) {
	setLimits := func(change func(*relay.Limits)) func(idlePair) {
		return func(p idlePair) {
			limits := relay.DefaultLimits()
			change(&limits)
			p.relay.Relay.SetLimits(limits)
		}
	}
	setFaults := func(f linkFaults) func(idlePair) {
		return func(p idlePair) { p.link.change(func() { p.link.linkFaults = f }) }
	}
	const watched = 8 * time.Minute
	for _, c := range []struct {
		name   string
		change func(idlePair)
		length time.Duration // of a poll
	}{
		{"no proxy", func(idlePair) {}, maxStream},
		{"a proxy that buffers", setFaults(linkFaults{buffers: true}), maxPollWait},
		{"a proxy that cuts after 25 s", setFaults(linkFaults{cutAfter: 25 * time.Second}), maxPollWait},
		{"a proxy that cuts after 100 s", setFaults(linkFaults{cutAfter: 100 * time.Second}), 75 * time.Second},
		{"a proxy that drops after 100 s", setFaults(linkFaults{dropAfter: 100 * time.Second}), 63 * time.Second},
		{"a proxy that drops after 30 s", setFaults(linkFaults{dropAfter: 30 * time.Second}), maxPollWait},
		{"a proxy that drops after 15 s", setFaults(linkFaults{dropAfter: 15 * time.Second}), 10 * time.Second},
		{"a proxy that drops after 8 s", setFaults(linkFaults{dropAfter: 8 * time.Second}), minPollWait},
		{"a lower max_wait_s", setLimits(func(l *relay.Limits) { l.MaxWaitS = 24 }), maxPollWait},
		{"a lower max_stream_s", setLimits(func(l *relay.Limits) { l.MaxStreamS = 60 }), time.Minute},
		{"max_stream_s of 0", setLimits(func(l *relay.Limits) { l.MaxStreamS = 0 }), maxPollWait},
	} {
		t.Run(c.name, func(t *testing.T) {
			withIdlePair(t, func(t *testing.T, p idlePair) {
				c.change(p)
				p.pass(3 * maxStream)
				p.link.takeCounts()
				for range watched / time.Second {
					p.pass(time.Second)
					testkit.Equal(t, "state", p.alpha.relayRow().State, hostdb.RelayOK)
				}
				requests, _, _ := p.link.takeCounts()
				if got, want := requests[pullRoute], int(2*watched/c.length); got < want-2 || got > want+2 || requests[infoRoute] > 2 {
					t.Errorf("got %v from two hosts; want about %d polls", requests, want)
				}
				msg := p.alpha.send(p.beta, "hello")
				p.within(0, "mail arrives", func() bool { return p.beta.copiesOf(msg) == 1 })
			})
		})
	}
}

// The host probes again after an hour. A new session would repair the state at once, so the test checks its time.
func TestProbeOfABufferingProxyReportsNoFailure(t *testing.T) {
	for _, delay := range []time.Duration{0, 3 * time.Second} {
		withIdlePair(t, func(t *testing.T, p idlePair) {
			p.stop[p.beta]()
			p.link.change(func() { p.link.buffers = true })
			p.restartRelay(time.Second, p.relay.Start)
			p.pass(4 * time.Minute)
			p.link.change(func() { p.link.delay = delay })
			since := p.alpha.relayRow().StateAt
			p.link.takeCounts()
			p.pass(streamLimitLife)
			p.link.change(func() { testkit.Equal(t, "probes", p.link.streams, 1) })
			testkit.Equal(t, "state", p.alpha.relayRow().State, hostdb.RelayOK)
			testkit.Equal(t, "start of that state", p.alpha.relayRow().StateAt, since)
		})
	}
}

func TestOneDroppedPollDoesNotShortenPlainPolls(t *testing.T) {
	withIdlePair(t, func(t *testing.T, p idlePair) {
		limits := relay.DefaultLimits()
		limits.MaxStreamS = 0
		p.relay.Relay.SetLimits(limits)
		for range 2 {
			p.pass(time.Minute)
			p.link.change(func() { p.link.dropAfter = time.Second })
			p.pass(maxPollWait)
			p.link.change(func() { p.link.dropAfter = 0 })
		}
		p.pass(time.Minute)
		p.link.takeCounts()
		p.pass(10 * maxPollWait)
		requests, _, _ := p.link.takeCounts()
		testkit.Equal(t, "polls of two hosts", requests[pullRoute], 20)
	})
}

// The relay cannot report the revocation of a key that this host no longer lists.
func TestHostKeepsLookingUpAPeerThatRotatedOnlyOverTheLAN(t *testing.T) {
	withIdlePair(t, func(t *testing.T, p idlePair) {
		p.stop[p.beta]()
		stolen := p.beta.Key()
		p.beta.opts.Transport = &meteredLink{relay: &testRelay{}, requests: map[string]int{}}
		p.beta.reopen()
		testkit.Must(p.beta.RotateKey(t.Context()))
		testkit.Must(p.alpha.Rotate(t.Context(), p.beta.self.Keyring().Rotations))
		p.pass(5 * time.Minute)
		p.relay.revokeKey(stolen)
		p.within(time.Minute+hostdb.SessionCheckInterval, "the host notices", func() bool { return testkit.Must(p.alpha.Peers(t.Context()))[0].Revoked })
	})
}

func TestStreamedPollKeepsTheHostCurrent(t *testing.T) {
	withIdlePair(t, func(t *testing.T, p idlePair) {
		p.settle()
		for range 30 {
			p.pass(10 * time.Second)
			drained := *p.alpha.relay.drained.Load()
			if age := p.clock.Now().Sub(drained); age < 0 || age > 2*maxPollWait+time.Second {
				t.Fatalf("the queue counts as read %s ago", age)
			}
			if age := p.clock.Now().Sub(p.relay.lastSeen(p.alpha)); age > maxPollWait+time.Second {
				t.Fatalf("the relay last saw the host %s ago", age)
			}
		}
	})
}

func (r *testRelay) lastSeen(h *testHost) (at time.Time) {
	r.View(func(v store.Reader) (err error) {
		at, err = r.Relay.LastSeen(v, h.Key())
		return err
	})
	return at
}

func TestLocalFailureAtAKeepAliveIsNotTakenForAProxy(t *testing.T) {
	withIdlePair(t, func(t *testing.T, p idlePair) {
		p.settle()
		p.alpha.sql("ALTER TABLE links RENAME TO unreadable")
		p.pass(maxPollWait + time.Second)
		p.alpha.sql("ALTER TABLE unreadable RENAME TO links")
		p.pass(maxStream)
		p.link.takeCounts()
		p.pass(2 * maxStream)
		if requests, _, _ := p.link.takeCounts(); requests[pullRoute] > 6 {
			t.Errorf("got %v from two hosts; want polls of full length", requests)
		}
	})
}
