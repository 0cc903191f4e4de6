package host

//test:file core

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// runDaemon runs h's daemon until the test ends.
func (h *testHost) runDaemon() { h.runDaemonOn("127.0.0.1:0") }

func (h *testHost) runDaemonOn(listen string) {
	ctx, stop := context.WithCancel(context.Background())
	ready, ended := make(chan string, 1), make(chan error, 1)
	o := DaemonOptions{Listen: listen, Ready: func(addr string) { ready <- addr }}
	go func() { ended <- h.Daemon(ctx, o) }()
	h.w.t.Cleanup(func() {
		stop()
		testkit.NoError(h.w.t, <-ended)
	})
	<-ready
}

// hang holds requests until the client gives up or release is called.
type hang struct {
	begun, ended atomic.Int64
	over         chan struct{}
}

func newHang() *hang { return &hang{over: make(chan struct{})} }

func (g *hang) release() { close(g.over) }

func (g *hang) hold(in *http.Request) {
	g.begun.Add(1)
	select {
	case <-in.Context().Done():
	case <-g.over:
	}
	g.ended.Add(1)
}

func (g *hang) waitFor(t testing.TB, n int) {
	t.Helper()
	testkit.WaitUntil(t, fmt.Sprint(n, " requests hang"), func() bool { return g.begun.Load() >= int64(n) })
}

// hungPeers adds n peers that accept requests and never respond, and returns their addresses.
func (g *hang) hungPeers(h *testHost, n int) (to []string) {
	for i := range n {
		r := h.w.rogue(fmt.Sprint("hung", i), h)
		r.respond = func(out http.ResponseWriter, in *http.Request) {
			g.hold(in)
			hangUp(out)
		}
		to = append(to, "reviewer@"+r.Name)
	}
	return to
}

// hangRelay makes requests to the relay hang until release is called.
func (g *hang) hangRelay(w *world) {
	w.relay.intercept(func(out http.ResponseWriter, in *http.Request, relay http.Handler) {
		g.hold(in)
		relay.ServeHTTP(out, in)
	})
}

func (h *testHost) waitConfirmed(msg string) {
	h.w.t.Helper()
	testkit.WaitUntil(h.w.t, "the message is confirmed", func() bool { return h.routeState(msg) == "confirmed" })
}

func TestDaemonServesOthersWhilePeersHang(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.pairedHosts(true)
	far := w.host("far")
	pair(alpha, far, false)
	alpha.sql("UPDATE peers SET addr = '' WHERE fold = 'far'")
	far.tick()
	g := newHang()
	hung := g.hungPeers(alpha, 40)
	for _, to := range hung {
		alpha.sendBytes(10, to)
	}
	beta.runDaemon()
	alpha.runDaemon()
	g.waitFor(t, len(hung))
	alpha.sendBytes(10, hung[0])

	alpha.waitConfirmed(alpha.send(beta, "mail"))
	beta.waitConfirmed(beta.send(alpha, "needs a receipt"))
	relayed := alpha.send(far, "over the relay")
	testkit.WaitUntil(t, "the relay has the message", func() bool { return alpha.sentState(relayed) == "relay-accepted" })

	command := testkit.Must(Open(t.Context(), alpha.opts))
	defer command.Close()
	testkit.Must(command.RotateKey(t.Context()))
	testkit.WaitUntil(t, "beta knows the new key", func() bool { return testkit.Must(beta.pairedPeer(t.Context(), "alpha")).Key == command.Key() })
	alpha.waitConfirmed(alpha.send(beta, "with the new key"))

	testkit.Equal(t, "requests to hung peers, one each", g.begun.Load(), int64(len(hung)))
	testkit.Equal(t, "requests that timed out", g.ended.Load(), 0)
}

func TestDaemonUsesTheLANWhileTheRelayHangs(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.pairedHosts(true)
	far := w.host("far")
	pair(alpha, far, false)
	alpha.sql("UPDATE peers SET addr = '' WHERE fold = 'far'")
	far.tick()
	alpha.tick()
	relayed := alpha.send(far, "over the relay")
	g := newHang()
	g.hangRelay(w)
	alpha.runDaemon()
	beta.runDaemon()
	g.waitFor(t, 2)
	alpha.waitConfirmed(alpha.send(beta, "mail"))
	testkit.Equal(t, "requests that timed out", g.ended.Load(), 0)

	// A new key ends the hung pass, so that the LAN need not wait for it.
	command := testkit.Must(Open(t.Context(), alpha.opts))
	defer command.Close()
	testkit.Must(command.RotateKey(t.Context()))
	testkit.WaitUntil(t, "the daemon has the new key", func() bool { return alpha.Key() == command.Key() })
	alpha.waitConfirmed(alpha.send(beta, "with the new key"))
	testkit.Equal(t, "the relay's state", alpha.relayRow().State, hostdb.RelayOK)

	g.release()
	testkit.WaitUntil(t, "the relay has the message", func() bool { return alpha.sentState(relayed) == "relay-accepted" })
}

// failThenHang fails its first request, and holds later ones even after they time out.
type failThenHang struct {
	*hang
	failed atomic.Bool
}

func (f *failThenHang) RoundTrip(in *http.Request) (*http.Response, error) {
	if f.failed.Swap(true) {
		f.hold(in.WithContext(context.Background()))
	}
	return nil, syscall.ECONNREFUSED
}

// A peer that was down would get its mail through the relay. If the relay is down too, the
// mail tries the LAN without waiting for the next pass to fail.
func TestDaemonDoesNotWaitForARelayThatIsDown(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.pairedHosts(true)
	alpha.sql("UPDATE peers SET lan_failures = 1")
	g := newHang()
	defer g.release()
	alpha.opts.Transport = &failThenHang{hang: g}
	alpha.reopen()
	alpha.runDaemon()
	testkit.WaitUntil(t, "the relay is down", func() bool { return alpha.relayRow().State == hostdb.RelayDown })
	g.waitFor(t, 1)
	msg := alpha.send(beta, "hello")
	testkit.WaitUntil(t, "the message arrives", func() bool { return beta.copiesOf(msg) == 1 })
	testkit.Equal(t, "pushed", alpha.sentState(msg), "")
}

// The clock stands still, so only the end of the outage can end the row's backoff.
func TestDaemonRetriesRowsThatWereClaimedWhenTheRelayRecovered(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.enrolledPair()
	g := newHang()
	g.hungPeers(alpha, 1)
	alpha.sql("UPDATE peers SET lan_failures = 1, addr = (SELECT addr FROM peers WHERE fold = 'hung0')")
	w.relay.intercept(requestLost)
	msg := alpha.send(beta, "hello")
	alpha.runDaemon()
	g.waitFor(t, 1)
	w.relay.intercept(nil)
	testkit.WaitUntil(t, "the relay is back", func() bool { return alpha.relayRow().State == hostdb.RelayOK })
	testkit.Equal(t, "pushed during the LAN request", alpha.sentState(msg), "")
	g.release()
	testkit.WaitUntil(t, "the relay has the message", func() bool { return alpha.sentState(msg) == "relay-accepted" })
}

func TestDaemonSendsAPeersMailOnceAndInOrder(t *testing.T) {
	w := newWorld(t)
	alpha := w.host("alpha")
	peer := w.rogue("peer", alpha)
	var mu sync.Mutex
	var got, want []string
	peer.respondWith("/v2/envelopes", func(out http.ResponseWriter, in *http.Request) {
		if !mu.TryLock() {
			t.Error("two requests at once")
			return
		}
		defer mu.Unlock()
		results := peer.results(in, "accepted")
		for _, r := range results {
			got = append(got, r["id"].(string))
		}
		writeJSON(out, map[string]any{"results": results})
	})
	for i := range hostdb.MaxDue + 60 {
		if i == hostdb.MaxDue+10 {
			alpha.runDaemon()
		}
		want = append(want, alpha.sendBytes(10, "reviewer@peer").ID)
	}
	testkit.WaitUntil(t, "the outbox is empty", func() bool { return alpha.outbox() == 0 })
	mu.Lock()
	defer mu.Unlock()
	if !slices.Equal(got, want) {
		t.Errorf("got %v; want %v", got, want)
	}
}

// However many peers are down, they leave space for the others.
func TestDaemonLimitsRequestsToPeersThatAreDown(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.pairedHosts(true)
	g := newHang()
	for _, to := range g.hungPeers(alpha, maxLANCalls+2) {
		alpha.sendBytes(10, to)
	}
	alpha.sql("UPDATE peers SET lan_failures = 1 WHERE fold <> 'beta'")
	alpha.opts.RelayURL = ""
	alpha.reopen()
	alpha.runDaemon()
	g.waitFor(t, maxLANCalls/2)
	msg := alpha.send(beta, "hello")
	testkit.WaitUntil(t, "the message arrives", func() bool { return beta.copiesOf(msg) == 1 })
	testkit.Equal(t, "requests to hung peers", g.begun.Load(), maxLANCalls/2)
}

func TestProbesDoNotWaitForHungPeers(t *testing.T) {
	w := newWorld(t)
	alpha, zeta := w.host("alpha"), w.host("zeta")
	pair(alpha, zeta, true)
	g := newHang()
	g.hungPeers(alpha, 40)
	alpha.sql("UPDATE peers SET lan_failures = 1")
	var probes sync.WaitGroup
	probes.Go(func() { _ = alpha.lan.probePeers(t.Context()) })
	testkit.WaitUntil(t, "zeta is up", func() bool { return !testkit.Must(alpha.pairedPeer(t.Context(), "zeta")).LANDown() })
	testkit.Equal(t, "requests that timed out", g.ended.Load(), 0)
	g.release()
	probes.Wait()
}

// BenchmarkHostHungPeers measures how long it takes to send one message to each of 160
// healthy peers, with and without 40 more peers and the relay hanging.
func BenchmarkHostHungPeers(b *testing.B) {
	for _, hung := range []int{0, 40} {
		b.Run(fmt.Sprint("hung=", hung), func(b *testing.B) {
			w := newWorld(b)
			alpha := w.host("alpha")
			var arrived atomic.Int64
			var healthy []string
			for i := range 160 {
				r := w.rogue(fmt.Sprint("peer", i), alpha)
				r.respondWith("/v2/envelopes", func(out http.ResponseWriter, in *http.Request) {
					r.behave(out, in)
					arrived.Add(1)
				})
				healthy = append(healthy, "reviewer@"+r.Name)
			}
			g := newHang()
			if hung > 0 {
				g.hangRelay(w)
			}
			for _, to := range g.hungPeers(alpha, 40)[:hung] {
				alpha.sendBytes(250_000, to)
			}
			alpha.runDaemon()
			g.waitFor(b, hung)
			for b.Loop() {
				arrived.Store(0)
				for to := range slices.Chunk(healthy, 20) {
					alpha.sendBytes(1000, to...)
				}
				testkit.WaitUntil(b, "all mail arrives", func() bool { return arrived.Load() == int64(len(healthy)) })
			}
		})
	}
}

// The peer is removed during the first of three requests. Its other mail is then reported as
// undelivered, so it must not be sent.
func TestRemovedPeerGetsNoMoreMail(t *testing.T) {
	for _, path := range []string{"/v2/envelopes", "/v2/relay/items", "/v1/relay/messages"} {
		t.Run(path, func(t *testing.T) {
			w := newWorld(t)
			alpha := w.host("alpha")
			var requests atomic.Int64
			serve := func(out http.ResponseWriter, in *http.Request, next http.Handler) {
				if in.Method == "POST" && in.URL.Path == path && requests.Add(1) == 1 {
					testkit.Must(alpha.Remove(t.Context(), "beta"))
				}
				if path == "/v1/relay/messages" && in.URL.Path == "/v2/relay/info" {
					next = http.NotFoundHandler()
				}
				next.ServeHTTP(out, in)
			}
			if path == "/v2/envelopes" {
				beta := w.rogue("beta", alpha)
				beta.respond = func(out http.ResponseWriter, in *http.Request) { serve(out, in, http.HandlerFunc(beta.behave)) }
			} else {
				w.relay.intercept(serve)
				beta := w.host("beta")
				pair(alpha, beta, false)
				alpha.SwitchLANOff()
				beta.tick()
			}
			for range 3 {
				alpha.sendBytes(250_000, "reviewer@beta")
			}
			alpha.tick()
			testkit.Equal(t, "requests with mail", requests.Load(), 1)
		})
	}
}
