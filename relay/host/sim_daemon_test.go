package host

//test:file core

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/homefile"
	"github.com/agentmbx/agentmbx/relay/host/internal/wake"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// TestSimulationOfDaemons is TestSimulation with a daemon on each host that is awake. Only the
// daemons move mail. Their timers use the clock of testing/synctest, so no real deadline applies.
// A seed repeats the events, but not the order of a daemon's goroutines between two requests.
// Odd seeds use streamed polls, and even ones short plain polls.
//
//test:slow gate
func TestSimulationOfDaemons(t *testing.T) {
	steps := simSteps
	if testing.Short() {
		steps /= 4
	}
	run := mailSimulation(t, steps)
	runSeeds(t, 2, func(t *testing.T, seed uint64) {
		t.Parallel()
		synctest.Test(t, func(t *testing.T) {
			w := &world{t: t, clock: testkit.NewClock(t0), noSockets: true}
			limits, wait := openLimits(), maxPollWait
			streamed := seed%2 == 1
			if !streamed {
				limits.MaxWaitS, wait = int64(simLongPoll/time.Second), simLongPoll
			}
			w.relay = newTestRelay(w, limits)
			s := newSimIn(w, seed)
			s.network, s.restartWeight = newSimNetwork(t, seed, wait+3*simLongPoll), 3
			defer s.explainFailure()
			defer s.stopDaemons()
			run(s)
			testkit.Equal(t, "the daemons made streamed polls", s.streams > 0, streamed)
		})
	})
}

const (
	simInstant  = 100 * time.Millisecond // the step in which time passes
	simLongPoll = 5 * time.Second
)

// simDaemon is a running daemon. Like a process of its own, it has opened the home separately.
type simDaemon struct {
	*Host
	machine *simHost
	ctx     context.Context
	cancel  func()
	running sync.WaitGroup

	sending map[string]bool // the rows in its unfinished requests
}

// runDaemons lets the daemons work for d, and checks the result. When it returns, they are all blocked.
func (s *sim) runDaemons(d time.Duration, speed simSpeed) {
	s.network.speed = speed
	for _, h := range s.hosts {
		if s.steps < h.asleep {
			h.stopDaemon()
			continue
		}
		s.beforeWork(h)
		if h.daemon == nil {
			h.startDaemon()
		}
		h.daemon.forwardWakeUp()
	}
	s.network.deliverDue()
	for range d / simInstant {
		s.clock.Advance(simInstant)
		time.Sleep(simInstant)
		s.network.deliverDue()
	}
	s.checkArrivals()
	for _, h := range s.hosts {
		testkit.NoError(s.t, h.self.ReloadConfig()) // the daemon may have followed a move
		s.checkAfterWork(h)
	}
}

func (h *simHost) startDaemon() {
	t, opts := h.s.t, h.opts
	d := &simDaemon{machine: h, sending: map[string]bool{}}
	d.ctx, d.cancel = context.WithCancel(t.Context())
	opts.Transport = simLink{d, h.callRelay}
	opts.Log = slog.New(slog.NewTextHandler(failOnWrite{t}, &slog.HandlerOptions{Level: slog.LevelError})).With("host", h.Name())
	d.Host = testkit.Must(Open(d.ctx, opts))
	d.wakeUps = make(chan struct{}, 1)
	testkit.NoError(t, homefile.Touch(d.wakeFile()))
	transportOf(d.lan.client).RegisterProtocol("http", simLink{d, h.callPeer})
	h.daemon = d
	d.start(func(ctx context.Context) error {
		// It uses the LAN without a listener, because callPeer serves its peers' requests.
		return d.Daemon(ctx, DaemonOptions{Ready: func(string) { d.lan.off.Store(false) }})
	})
}

// start runs fn as a part of the daemon, and returns once it is blocked.
func (d *simDaemon) start(fn func(context.Context) error) {
	d.running.Go(func() {
		if err := fn(d.ctx); err != nil && !errors.Is(err, context.Canceled) {
			d.log.Error("stopped", "err", err)
		}
	})
	synctest.Wait()
}

// stopDaemon interrupts h's daemon, if it has one. The next call of runDaemons starts another.
func (h *simHost) stopDaemon() {
	d := h.daemon
	if d == nil {
		return
	}
	h.daemon = nil
	d.cancel()
	h.s.network.deliver(func(p *simPacket) bool { return p.daemon == d })
	d.running.Wait()
	testkit.NoError(h.s.t, d.Close())
}

func (s *sim) stopDaemons() {
	for _, h := range s.hosts {
		h.stopDaemon()
	}
}

func (d *simDaemon) wakeFile() string { return filepath.Join(d.opts.Home, string(wake.Daemon)) }

// forwardWakeUp does the work of the file watch: it wakes the daemon if a command has signalled it.
func (d *simDaemon) forwardWakeUp() {
	unsignalled := time.Unix(1, 0)
	if testkit.Must(os.Stat(d.wakeFile())).ModTime().Equal(unsignalled) {
		return
	}
	testkit.NoError(d.machine.s.t, os.Chtimes(d.wakeFile(), unsignalled, unsignalled))
	d.wakeUps <- struct{}{}
	synctest.Wait()
}

// failOnWrite fails the test with each line of a log.
type failOnWrite struct{ t testing.TB }

func (w failOnWrite) Write(line []byte) (int, error) {
	w.t.Errorf("a daemon logged %s", line)
	return len(line), nil
}
