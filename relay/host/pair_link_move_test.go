package host

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func (r *testRelay) linkAt(url string) wire.Link {
	return wire.Link{RelayURL: url, Fingerprint: r.Key.Public().Fingerprint()}
}

func (r *testRelay) setPublicURL(url string) {
	r.Stop()
	r.publicURL = url
	r.Start()
}

// moveAway gives the relay a new public URL and closes the first one, without an announcement.
func (r *testRelay) moveAway() wire.Link {
	r.setPublicURL(r.w.serve(r))
	r.intercept(requestLost)
	return r.linkAt(r.publicURL)
}

func TestLinkLeadsToAMissedMove(t *testing.T) {
	for name, prepare := range map[string]func(*testRelay, *testHost){
		"withdrawn":        func(*testRelay, *testHost) {},
		"another spelling": func(r *testRelay, _ *testHost) { r.setPublicURL("HTTP" + r.publicURL[4:]) },
		"announced": func(r *testRelay, _ *testHost) {
			r.announce(r.publicURL)
			r.setPublicURL(r.url)
		},
		"announced at a working URL": func(r *testRelay, _ *testHost) {
			r.announce(r.publicURL)
			r.intercept(nil)
		},
		"only pushes fail": func(r *testRelay, _ *testHost) { r.on("POST", "/v2/relay/items", requestLost) },
		"unsent rotation":  func(r *testRelay, h *testHost) { testkit.Must(h.RotateKey(r.w.t.Context())) },
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			alpha, beta := movablePair(w)
			waiting := beta.sendByRelay(alpha, "at the relay")
			link := w.relay.moveAway()
			prepare(w.relay, alpha)
			alpha.useLink(link)
			beta.useLink(link)
			wantMailBothWays(alpha, beta)
			wantConfirmedOnce(beta, alpha, waiting)
			alpha.wantMovedByLink(link)
			beta.wantMovedByLink(link)
		})
	}
}

func (h *testHost) wantMovedByLink(link wire.Link) {
	h.w.t.Helper()
	testkit.Equal(h.w.t, "URL", h.RelayURL(), link.RelayURL)
	testkit.Equal(h.w.t, "moves", h.auditCount("relay.moved"), 1)
	testkit.Equal(h.w.t, "resends", h.auditCount("relay.changed")+h.auditCount("relay.rewind"), 0)
}

func TestLinkMovesARunningDaemon(t *testing.T) {
	w := newWorld(t)
	alpha, beta := movablePair(w)
	msg := beta.sendByRelay(alpha, "hello")
	link := w.relay.moveAway()
	alpha.runDaemon()
	testkit.WaitUntil(t, "the daemon has failed", alpha.relay.unreachable.Load)
	command := testkit.Must(Open(t.Context(), alpha.opts))
	defer command.Close()
	testkit.Must(command.JoinLink(t.Context(), link))
	testkit.WaitUntil(t, "the mail arrives", func() bool { return alpha.copiesOf(msg) == 1 })
	alpha.wantMovedByLink(link)
}

func TestLinkMovesAHostThatAwaitsApproval(t *testing.T) {
	w := newApprovalWorld(t)
	alpha := w.host("alpha")
	useConfig(alpha)
	alpha.wantJoinError(w.relay.linkAt(w.relay.url), ErrAwaitingApproval, "")
	link := w.relay.moveAway()
	alpha.wantJoinError(link, ErrAwaitingApproval, "")
	link.Invite = new(w.relay.invite())
	alpha.useLink(link)
	alpha.wantMovedByLink(link)
}

func TestLinkMovesAHostThatTheRelayHasLost(t *testing.T) {
	w := newWorld(t)
	alpha, beta := movablePair(w)
	msg := alpha.sendByRelay(beta, "hello")
	w.relay.wipe()
	link := w.relay.moveAway()
	alpha.useLink(link)
	beta.useLink(link)
	runRounds(alpha, beta)
	wantConfirmedOnce(alpha, beta, msg)
}

func TestLinkMovesNoWorkingHost(t *testing.T) {
	w := newWorld(t)
	alpha, _ := movablePair(w)
	w.relay.setPublicURL(w.serve(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("the host contacted the URL") })))
	testkit.Must(alpha.RotateKey(t.Context()))
	link := w.relay.linkAt(w.relay.publicURL)
	alpha.useLink(link)
	link.Fingerprint = alpha.Key().Fingerprint()
	alpha.wantJoinError(link, errOtherRelay, "--home DIR; leaving")
	testkit.Equal(t, "URL", alpha.RelayURL(), w.relay.url)
}

func TestLinkMovesOnlyToTheRelaysOwnURL(t *testing.T) {
	w := newWorld(t)
	alpha, _ := movablePair(w)
	w.relay.intercept(requestLost)
	faulty, _ := w.serveFaulty(stripHeaders)
	alpha.wantJoinError(w.relay.linkAt(faulty), ErrRelayUnusable, "NO_MOVE")
	w.relay.setPublicURL(faulty)
	otherKey := w.serve(http.HandlerFunc(func(out http.ResponseWriter, in *http.Request) {
		_, _ = out.Write(wire.Move{URL: "http://" + in.Host, At: t0, Nonce: in.URL.Query().Get("nonce")}.Sign(testkit.Must(wire.GenerateKey())))
	}))
	for url, want := range map[string]string{faulty: "requests fail", otherKey: "did not sign", w.serve(w.relay): "another URL"} {
		alpha.wantJoinError(w.relay.linkAt(url), ErrRelayUnusable, want)
		testkit.Equal(t, "URL", alpha.RelayURL(), w.relay.url)
	}
}

func TestOldLinkDoesNotMoveAHostBack(t *testing.T) {
	for want, newServer := range map[string]func(http.Handler) *httptest.Server{"former URL": httptest.NewServer, "HTTPS to HTTP": httptest.NewTLSServer} {
		t.Run(want, func(t *testing.T) {
			w := newWorld(t)
			w.relay.setPublicURL(w.relay.url)
			second := newServer(w.relay)
			alpha := w.host("alpha")
			alpha.opts.Transport = second.Client().Transport
			useConfig(alpha)
			w.relay.announce(second.URL)
			runRounds(alpha)
			w.relay.announce("")
			second.Close()
			link := w.relay.linkAt(w.relay.url)
			alpha.wantJoinError(link, ErrRelayUnusable, want)
			testkit.Equal(t, "URL", alpha.RelayURL(), second.URL)

			w.relay.announce(w.relay.url)
			_, err := alpha.JoinLink(t.Context(), link)
			testkit.Equal(t, "a new announcement brings it back", err == nil, second.TLS == nil)
		})
	}
}

func TestLinkMoveWithAnOverriddenURL(t *testing.T) {
	w := newWorld(t)
	alpha, beta := relayOnlyPair(w)
	alpha.sendByRelay(beta, "hello")
	link := w.relay.moveAway()
	for range 2 {
		alpha.wantJoinError(link, ErrRelayUnusable, "change MBX_RELAY_URL to "+link.RelayURL)
	}
	alpha.opts.RelayURL = link.RelayURL
	alpha.reopen()
	alpha.useLink(link)
	alpha.tick()
	alpha.wantMovedByLink(link)
}
