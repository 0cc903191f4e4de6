package host

import (
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// relayOnlyPair returns two enrolled hosts that have only the relay between them and
// have exchanged a first message.
func relayOnlyPair(w *world) (alpha, beta *testHost) {
	w.t.Helper()
	alpha, beta = w.pairedHosts(false)
	alpha.SwitchLANOff()
	beta.SwitchLANOff()
	beta.tick()
	first := alpha.send(beta, "first")
	runRounds(alpha, beta)
	wantConfirmedOnce(alpha, beta, first)
	return alpha, beta
}

// runRounds runs daemon --once on each host four times, 20 seconds apart.
func runRounds(hosts ...*testHost) {
	for range 4 {
		hosts[0].w.clock.Advance(20 * time.Second)
		for _, h := range hosts {
			testkit.Must(h.Once(h.w.t.Context()))
		}
	}
}

// tickHourlyFor lets time pass with a tick every hour, but none at the end.
func (h *testHost) tickHourlyFor(d time.Duration) {
	for ; d > time.Hour; d -= time.Hour {
		h.w.clock.Advance(time.Hour)
		h.tick()
	}
	h.w.clock.Advance(d)
}

func wantConfirmedOnce(from, to *testHost, msgs ...string) {
	from.w.t.Helper()
	for _, msg := range msgs {
		if r := from.firstRoute(msg); r.State != "confirmed" || to.copiesOf(msg) != 1 {
			from.w.t.Errorf("got %d copies and the route %+v; want 1, confirmed", to.copiesOf(msg), r)
		}
	}
}

func (h *testHost) firstRoute(msg string) Route {
	return testkit.Must(h.SentMail(h.w.t.Context(), msg)).Routes[0]
}

func (h *testHost) sendBytes(n int, to ...string) Sent {
	h.w.clock.Advance(time.Millisecond)
	return testkit.Must(h.Send(h.w.t.Context(), Draft{From: "builder", To: to, Subject: "s", Body: strings.Repeat("x", n)}))
}

func (h *testHost) wantHealthy() {
	h.w.t.Helper()
	if d := h.doctor(); !d.Healthy {
		h.w.t.Errorf("got %s; want healthy", d)
	}
}

// snapshot copies host.db and returns a function that puts the copy back.
func (h *testHost) snapshot() (restore func()) {
	path := filepath.Join(h.opts.Home, hostdb.FileName)
	whileStopped := func(fn func()) {
		port, off := h.lan.port.Load(), h.lan.off.Load()
		testkit.NoError(h.w.t, h.Close())
		fn()
		h.open()
		h.lan.port.Store(port)
		h.lan.off.Store(off)
	}
	var saved []byte
	whileStopped(func() { saved = testkit.Must(os.ReadFile(path)) })
	return func() { whileStopped(func() { testkit.NoError(h.w.t, os.WriteFile(path, saved, 0o600)) }) }
}

// snapshot copies the store's file and returns a function that starts the relay
// on the copy, with its epoch unchanged.
func (r *testRelay) snapshot() (restore func()) {
	r.Stop()
	saved := testkit.Must(os.ReadFile(filepath.Join(r.Dir, sqlite.FileName)))
	r.Start()
	return func() {
		r.Stop()
		r.Dir = r.w.t.TempDir()
		testkit.NoError(r.w.t, os.WriteFile(filepath.Join(r.Dir, sqlite.FileName), saved, 0o600))
		r.Start()
	}
}

// overlookRestart makes the relay's start ID look unchanged, as it is after a snapshot of a running machine.
func (h *testHost) overlookRestart() {
	ctx := h.w.t.Context()
	id := testkit.Must(h.w.relay.Relay.Info(ctx, nil)).StartID
	testkit.NoError(h.w.t, h.db.Write(ctx, func(t *hostdb.Tx) error { return hostdb.SetRelayStart(t, id) }))
}

// runWithoutRelay runs a host for a while without the relay.
func runWithoutRelay(h *testHost) {
	h.w.relay.intercept(requestLost)
	runRounds(h)
	h.w.relay.intercept(nil)
}

// hideFeatures makes the relay's info look like that of version 0.6.0.
func (w *world) hideFeatures() *tamperingProxy {
	l := w.newProxy()
	l.setHooks(nil, tamperOn(callInfo, func(c *proxiedCall) {
		c.editJSON(func(m map[string]any) {
			delete(m, "features")
			delete(m["limits"].(map[string]any), "rotations_per_day")
		})
	}))
	return l
}
