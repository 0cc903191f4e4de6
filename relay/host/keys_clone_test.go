package host

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// clone copies h's home and opens the copy. Like a cloned machine, it restarts h.
func (h *testHost) clone() *testHost {
	t := h.w.t
	c := &testHost{w: h.w, opts: h.opts}
	c.opts.Home = filepath.Join(t.TempDir(), "clone")
	testkit.NoError(t, h.Close())
	testkit.NoError(t, os.Mkdir(c.opts.Home, 0o700))
	for _, e := range testkit.Must(os.ReadDir(h.opts.Home)) {
		testkit.NoError(t, os.WriteFile(filepath.Join(c.opts.Home, e.Name()), testkit.Must(os.ReadFile(filepath.Join(h.opts.Home, e.Name()))), 0o600))
	}
	h.open()
	c.open()
	t.Cleanup(func() { testkit.NoError(t, c.Close()) })
	return c
}

// runOnce runs daemon --once --no-lan as a new process would.
func (h *testHost) runOnce() Report {
	h.reopen()
	h.SwitchLANOff()
	return testkit.Must(h.Once(h.w.t.Context()))
}

// deliverTo sends a message, which to fetches from the relay.
func (h *testHost) deliverTo(to *testHost) {
	h.w.t.Helper()
	h.send(to, "s")
	h.runOnce()
	testkit.Equal(h.w.t, "received", to.runOnce().Relay.Received, 1)
}

func (h *testHost) wantCloneCheck(level Level) {
	h.w.t.Helper()
	got := LevelOK
	for _, c := range h.doctor().Checks {
		if c.Name == "clone" {
			got = c.Level
		}
	}
	testkit.Equal(h.w.t, "the check for a clone", got, level)
}

func TestCloneFailsDoctorUntilFixed(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.enrolledPair() // beta has never received anything
	clone := beta.clone()
	for _, level := range []Level{LevelWarn, LevelFail, LevelFail} {
		alpha.deliverTo(clone)
		beta.runOnce()
		beta.wantCloneCheck(level)
	}
	hasCheck(t, beta.doctor(), LevelFail, "clone", "another copy", "rotate-key", "--clear-clone")
	testkit.Equal(t, "logged", beta.auditCount("host.missed_mail"), 3)
	testkit.Equal(t, "alerts", len(beta.alerts("owner")), 1)
	w.clock.Advance(2 * hostdb.CloneMemory)
	w.relay.newEpoch()
	beta.runOnce()
	beta.wantCloneCheck(LevelFail)

	testkit.NoError(t, beta.ClearClone(t.Context()))
	beta.runOnce()
	beta.wantCloneCheck(LevelOK)
	alpha.deliverTo(clone)
	beta.tick() // a restore cannot explain a gap that opens while the host runs
	beta.wantCloneCheck(LevelFail)

	testkit.Must(beta.RotateKey(t.Context()))
	beta.runOnce()
	w.clock.Advance(time.Hour)
	id := alpha.send(beta, "after the rotation")
	alpha.runOnce()
	testkit.Equal(t, "received by the clone", clone.runOnce().Relay.Received, 0)
	runRounds(alpha, beta)
	wantConfirmedOnce(alpha, beta, id)
	beta.wantCloneCheck(LevelOK)
}

// The clone takes the second message while the original handles the first and the third, so
// the gap has closed by the next session.
func TestCloneIsFoundInAnAckResponse(t *testing.T) {
	w := newWorld(t)
	alpha, beta := relayOnlyPair(w)
	clone := beta.clone()
	alpha.send(beta, "one")
	alpha.runOnce()
	w.relay.on("POST", ackPath, func(out http.ResponseWriter, in *http.Request, relay http.Handler) {
		w.relay.intercept(nil)
		alpha.send(beta, "two")
		alpha.runOnce()
		clone.runOnce()
		alpha.send(beta, "three")
		alpha.runOnce()
		relay.ServeHTTP(out, in)
	})
	beta.relayPassOnly()
	beta.wantCloneCheck(LevelFail)
}

func TestCloneIsFoundAfterTheSessionExpired(t *testing.T) {
	w := newHosted(t)
	alpha, beta := w.member("alpha"), w.member("beta")
	for _, m := range []*member{alpha, beta} {
		m.issueToken(map[string]any{"sub": "team"})
	}
	pair(alpha.testHost, beta.testHost, false)
	beta.runOnce()
	alpha.deliverTo(beta.clone())
	w.clock.Advance(time.Hour)
	beta.issueToken(map[string]any{"sub": "team"})
	beta.runOnce()
	beta.wantCloneCheck(LevelWarn)
}

func TestRestoredHomeOnlyWarns(t *testing.T) {
	w := newWorld(t)
	alpha, beta := relayOnlyPair(w)
	for range 2 { // the second restore is too long after the first to count with it
		restore := beta.snapshot()
		alpha.deliverTo(beta)
		restore()
		beta.runOnce()
		alpha.deliverTo(beta)
		hasCheck(t, beta.doctor(), LevelWarn, "clone", "restored from a backup", "--clear-clone")
		testkit.Equal(t, "alerts", len(beta.alerts("owner")), 0)
		w.clock.Advance(hostdb.CloneMemory)
		runRounds(beta, alpha)
		beta.wantCloneCheck(LevelOK)
	}
}

// The position returns to 0 before any session has seen the host's last ack.
func TestStartingOverIsNoClone(t *testing.T) {
	w := newWorld(t)
	alpha, beta := relayOnlyPair(w)
	alpha.send(beta, "s")
	alpha.runOnce()
	testkit.Equal(t, "received", beta.relayPassOnly().Received, 1)
	testkit.NoError(t, beta.db.Write(t.Context(), func(t *hostdb.Tx) error { return hostdb.StartOver(t, w.relay.url) }))
	beta.tick()
	beta.wantCloneCheck(LevelOK)
}

// TestSingleHomeNeverSuspectsAClone runs random events that move or reset a queue's positions,
// including the operator's actions that TestSimulation leaves out.
//
//test:slow
func TestSingleHomeNeverSuspectsAClone(t *testing.T) {
	seeds := 4
	if testing.Short() {
		seeds = 1
	}
	for seed := range seeds {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			s, ctx, by := newSim(t, uint64(seed)), t.Context(), relay.Action{Actor: "ops", Reason: "test"}
			s.addPairedHosts()
			held := map[*simHost][]relay.ItemRef{}
			hold := func(h *simHost) {
				if refs := s.relay.waiting(h.testHost); len(refs) > 0 {
					held[h] = refs[s.rand.IntN(len(refs)):]
					testkit.Must(s.relay.Relay.Hold(ctx, held[h], by))
				}
			}
			end := func(h *simHost) {
				if len(held[h]) > 0 {
					testkit.Must(s.pick(s.relay.Relay.Release, s.relay.Relay.Discard)(ctx, held[h], by))
				}
			}
			events := []func(h *simHost){
				s.send, s.send, s.send, s.send, hold, hold, end, end,
				func(h *simHost) { h.lossy = s.steps + 4 },
				func(h *simHost) { h.reopen() },
				func(h *simHost) { testkit.Must(h.RotateKey(ctx)) },
				func(*simHost) { s.relay.newEpoch() },
				func(*simHost) { s.saveRelay() },
				func(*simHost) { s.replaceRelay() },
				func(*simHost) {
					s.clock.Advance(s.pick(simDay, 61*simDay))
					testkit.Must(s.relay.Relay.SweepConfirmed(ctx))
				},
			}
			received := 0
			for range 120 {
				s.steps++
				s.clock.Advance(time.Minute)
				s.pick(events...)(s.pick(s.hosts...))
				h := s.pick(s.hosts...)
				if h.RelayURL() != s.url {
					testkit.Must(h.SetRelay(ctx, s.url, ""))
				}
				received += testkit.Must(h.Once(ctx)).Relay.Received
				if h.auditCount("host.missed_mail")+h.auditCount("host.identity_lost") > 0 {
					t.Fatalf("step %d: %s suspects a clone: %v", s.steps, h.Name(), testkit.Must(h.Audit(ctx, "", 10)))
				}
			}
			if received < 10 {
				t.Errorf("only %d messages arrived, which shows too little", received)
			}
		})
	}
}

// A new store numbers its items from 1 again, so earlier positions must not hide a gap.
func TestCloneIsFoundAfterTheRelayLostItsStore(t *testing.T) {
	w := newWorld(t)
	alpha, beta := relayOnlyPair(w)
	alpha.deliverTo(beta)
	alpha.runOnce()
	w.relay.wipe()
	runRounds(beta, alpha)
	alpha.deliverTo(beta.clone())
	beta.runOnce()
	beta.wantCloneCheck(LevelWarn)
}
