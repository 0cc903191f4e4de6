package host

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/host/account"
	"github.com/agentmbx/agentmbx/relay/host/homefile"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// ServeHTTP serves the relay without its interceptor, for a second URL.
func (r *testRelay) ServeHTTP(out http.ResponseWriter, in *http.Request) {
	r.mu.Lock()
	handler := r.handler
	r.mu.Unlock()
	handler.ServeHTTP(out, in)
}

func (w *world) serve(h http.Handler) string {
	srv := httptest.NewServer(h)
	w.t.Cleanup(srv.Close)
	return srv.URL
}

func (r *testRelay) announce(url string) *relay.Move {
	m, _, err := r.Relay.SetMove(r.w.t.Context(), url, relay.Action{Actor: "ann"})
	testkit.NoError(r.w.t, err)
	return m
}

func (r *testRelay) hasMoved(m *relay.Move, h *testHost) bool {
	return testkit.Must(store.View(r.w.t.Context(), r.Store, func(v store.Reader) (bool, error) { return m.HasMoved(v, h.Key()) }))
}

// serveAnnouncement replaces the announcement in the info at the relay's first URL.
func (r *testRelay) serveAnnouncement(signed []byte) {
	r.on("GET", "/v2/relay/info", altering(func(body []byte) []byte {
		var info map[string]json.RawMessage
		testkit.NoError(r.w.t, json.Unmarshal(body, &info))
		info["move"] = signed
		return testkit.Must(json.Marshal(info))
	}))
}

// useConfig makes the hosts take their relay from config.json, and switches their LAN off.
func useConfig(hosts ...*testHost) {
	for _, h := range hosts {
		testkit.NoError(h.w.t, h.self.SetRelay(h.opts.RelayURL))
		h.opts.RelayURL = ""
		h.reopen()
		h.SwitchLANOff()
	}
}

func movablePair(w *world) (alpha, beta *testHost) {
	alpha, beta = relayOnlyPair(w)
	useConfig(alpha, beta)
	return alpha, beta
}

// wantQuietMove checks that h uses url, and did not treat it as another relay.
func (h *testHost) wantQuietMove(url string) {
	h.w.t.Helper()
	testkit.Equal(h.w.t, "URL", h.RelayURL(), url)
	testkit.Equal(h.w.t, "moves", h.auditCount("relay.moved"), 1)
	testkit.Equal(h.w.t, "pins", h.auditCount("relay.pinned"), 1)
	for _, event := range []string{"relay.changed", "relay.rewind", "relay.epoch_changed", "host.restored"} {
		testkit.Equal(h.w.t, event, h.auditCount(event), 0)
	}
	noCheck(h.w.t, h.doctor(), LevelWarn, "relay-move")
	h.wantHealthy()
}

func TestHostsFollowAMove(t *testing.T) {
	w := newWorld(t)
	alpha, beta := movablePair(w)
	testkit.Must(alpha.RotateKey(t.Context()))
	w.relay.plant(alpha, wire.KindEnvelope, "junk", beta.Key(), []byte("{}"))
	runRounds(alpha, beta)
	accepted := alpha.sendByRelay(beta, "at the relay")
	before := alpha.relayRow()
	url := w.serve(w.relay)
	m := w.relay.announce(url)

	alpha.tick()
	queued := alpha.send(beta, "in the outbox")
	r := alpha.tick().Relay
	testkit.Equal(t, "pushed", r.Accepted, 1)
	testkit.Equal(t, "pulled again", r.Duplicates+r.Quarantined, 0)
	testkit.Equal(t, "position", alpha.relayRow().Position, before.Position)
	for _, table := range []string{"relay_sent", "quarantine", "rotations"} {
		testkit.Equal(t, table, alpha.queryValue[string]("SELECT group_concat(DISTINCT relay) FROM "+table), url)
	}
	testkit.Equal(t, "the old URL's pin", testkit.Must(alpha.db.Load(t.Context(), hostdb.LoadRelay, before.URL)).Key, before.Key)
	w.relay.Stop()
	w.relay.Start()
	testkit.Equal(t, "alpha is listed as moved", w.relay.hasMoved(m, alpha), true)
	testkit.Equal(t, "beta is listed as moved", w.relay.hasMoved(m, beta), false)

	beta.tick()
	w.relay.intercept(requestLost)
	testkit.Must(alpha.RotateKey(t.Context()))
	runRounds(alpha, beta)
	wantConfirmedOnce(alpha, beta, accepted, queued)
	for _, h := range []*testHost{alpha, beta} {
		h.wantQuietMove(url)
		testkit.Equal(t, h.Name()+" is listed as moved", w.relay.hasMoved(m, h), true)
	}
}

func TestDaemonsFollowAMove(t *testing.T) {
	w := newWorld(t)
	alpha, beta := movablePair(w)
	url := w.serve(w.relay)
	alpha.runDaemon()
	beta.runDaemon()
	alpha.waitConfirmed(alpha.send(beta, "before"))
	w.relay.announce(url)
	during := alpha.send(beta, "during")
	w.clock.Advance(hostdb.SessionCheckInterval)
	testkit.WaitUntil(t, "both have moved", func() bool { return alpha.auditCount("relay.moved")+beta.auditCount("relay.moved") == 2 })
	w.relay.intercept(requestLost)
	after := alpha.send(beta, "after")
	alpha.waitConfirmed(during)
	alpha.waitConfirmed(after)
	wantConfirmedOnce(alpha, beta, during, after)
}

// The new URL serves a restored copy, which lacks mail that the old one had accepted.
func TestMoveToARestoredStoreResendsMail(t *testing.T) {
	w := newWorld(t)
	alpha, beta := movablePair(w)
	url := w.serve(w.relay)
	w.relay.announce(url)
	restore := w.relay.snapshot()
	msg := alpha.sendByRelay(beta, "hello")
	testkit.Equal(t, "URL", alpha.RelayURL(), url)
	restore()
	w.relay.newEpoch()
	runRounds(alpha, beta)
	wantConfirmedOnce(alpha, beta, msg)
}

func TestMoveRequiresAFreshProof(t *testing.T) {
	for name, respond := range map[string]func(w *world, m wire.Move) []byte{
		"a copy of the public key": func(w *world, _ wire.Move) []byte {
			return []byte(`{"v":2,"relay_pubkey":"` + w.relay.Key.Public().String() + `"}`)
		},
		"another key": func(_ *world, m wire.Move) []byte { return m.Sign(testkit.Must(wire.GenerateKey())) },
		"a replayed proof": func(w *world, _ wire.Move) []byte {
			return testkit.Must(w.relay.Relay.ProveURL(w.t.Context(), "earlier", ""))
		},
		"the announcement": func(w *world, m wire.Move) []byte { return wire.Move{URL: m.URL, At: m.At}.Sign(w.relay.Key) },
		"another URL": func(w *world, m wire.Move) []byte {
			m.URL += "/other"
			return m.Sign(w.relay.Key)
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			alpha, beta := movablePair(w)
			var fixed atomic.Bool
			var requests atomic.Int64
			url := w.serve(http.HandlerFunc(func(out http.ResponseWriter, in *http.Request) {
				if fixed.Load() {
					w.relay.ServeHTTP(out, in)
					return
				}
				requests.Add(1)
				testkit.Equal(t, "path", in.URL.Path, "/v2/relay/move")
				testkit.Equal(t, "identity", in.Header.Get(wire.HeaderSig)+in.Header.Get(wire.HeaderHost)+in.Header.Get(wire.HeaderKey), "")
				_, _ = out.Write(respond(w, wire.Move{URL: "http://" + in.Host, At: t0, Nonce: in.URL.Query().Get("nonce")}))
			}))
			w.relay.announce(url)
			msg := alpha.sendByRelay(beta, "hello")
			alpha.tick()
			testkit.Equal(t, "requests within a minute", requests.Load(), 1)
			runRounds(alpha, beta)
			wantConfirmedOnce(alpha, beta, msg)
			testkit.Equal(t, "URL", alpha.RelayURL(), w.relay.url)
			hasCheck(t, alpha.doctor(), LevelWarn, "relay-move", url, "still uses "+w.relay.url)

			fixed.Store(true)
			runRounds(alpha)
			alpha.wantQuietMove(url)
		})
	}
}

func TestInvalidAnnouncementsAreIgnored(t *testing.T) {
	w := newWorld(t)
	alpha, beta := movablePair(w)
	url := w.serve(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("the host contacted the URL") }))
	for _, signed := range [][]byte{
		wire.Move{URL: url, At: t0}.Sign(testkit.Must(wire.GenerateKey())),
		wire.Move{URL: url + "/?q", At: t0}.Sign(w.relay.Key),
		wire.Move{At: t0}.Sign(w.relay.Key),
		[]byte(`[7]`),
	} {
		w.relay.serveAnnouncement(signed)
		msg := alpha.send(beta, "hello")
		runRounds(alpha, beta)
		wantConfirmedOnce(alpha, beta, msg)
		hasCheck(t, alpha.doctor(), LevelWarn, "relay-move", "malformed, or not signed")
	}
	w.relay.intercept(nil)
	alpha.tick()
	noCheck(t, alpha.doctor(), LevelWarn, "relay-move")
}

func TestOldAnnouncementDoesNotMoveAHostBack(t *testing.T) {
	w := newWorld(t)
	alpha, _ := movablePair(w)
	// An abandoned copy of the relay still has the key and the first announcement.
	var first wire.Move
	var abandoned atomic.Bool
	url := w.serve(http.HandlerFunc(func(out http.ResponseWriter, in *http.Request) {
		if !abandoned.Load() {
			w.relay.ServeHTTP(out, in)
			return
		}
		_, _ = out.Write(wire.Move{URL: first.URL, At: first.At, Nonce: in.URL.Query().Get("nonce")}.Sign(w.relay.Key))
	}))
	first = wire.Move{URL: url, At: w.relay.announce(url).Since}
	runRounds(alpha)
	testkit.Equal(t, "URL", alpha.RelayURL(), url)
	w.relay.announce("")
	w.clock.Advance(-2 * time.Minute) // later announcements win even so
	w.relay.announce(w.relay.url)
	runRounds(alpha)
	testkit.Equal(t, "URL after moving back", alpha.RelayURL(), w.relay.url)

	abandoned.Store(true)
	w.relay.serveAnnouncement(first.Sign(w.relay.Key))
	runRounds(alpha)
	testkit.Equal(t, "URL after the replay", alpha.RelayURL(), w.relay.url)
	hasCheck(t, alpha.doctor(), LevelWarn, "relay-move", "older")
}

// A restore brings back an announcement that hosts refuse as a replay.
func TestAnnouncingAgainRenewsARestoredAnnouncement(t *testing.T) {
	w := newWorld(t)
	alpha, _ := movablePair(w)
	url := w.serve(w.relay)
	w.relay.announce(url)
	restore := w.relay.snapshot()
	runRounds(alpha)
	w.relay.announce(w.relay.url)
	runRounds(alpha)
	restore()
	runRounds(alpha)
	hasCheck(t, alpha.doctor(), LevelWarn, "relay-move", "older")
	w.relay.announce(url)
	runRounds(alpha)
	testkit.Equal(t, "URL", alpha.RelayURL(), url)
}

func TestNoMoveFromHTTPSToHTTP(t *testing.T) {
	w := newWorld(t)
	secure := httptest.NewTLSServer(w.relay)
	defer secure.Close()
	alpha := w.host("alpha")
	alpha.opts.Transport = secure.Client().Transport
	useConfig(alpha)
	w.relay.announce(secure.URL)
	runRounds(alpha)
	testkit.Equal(t, "URL", alpha.RelayURL(), secure.URL)
	w.relay.announce(w.relay.url)
	runRounds(alpha)
	testkit.Equal(t, "URL after an HTTP one is announced", alpha.RelayURL(), secure.URL)
	hasCheck(t, alpha.doctor(), LevelWarn, "relay-move", "HTTPS to HTTP")
}

func TestMoveWithAnOverriddenURL(t *testing.T) {
	w := newWorld(t)
	alpha, beta := relayOnlyPair(w)
	msg := alpha.sendByRelay(beta, "hello")
	url := w.serve(w.relay)
	w.relay.announce(url)
	runRounds(alpha)
	testkit.Equal(t, "config.json", alpha.self.Config().Relay, "")
	hasCheck(t, alpha.doctor(), LevelWarn, "relay-move", "proved its key")
	alpha.opts.RelayURL = url
	alpha.reopen()
	alpha.SwitchLANOff()
	runRounds(alpha, beta)
	wantConfirmedOnce(alpha, beta, msg)
	alpha.wantQuietMove(url)
}

func TestInviteAndSignInFollowAMove(t *testing.T) {
	w := newApprovalWorld(t)
	alpha, beta := w.host("alpha"), w.host("beta")
	useConfig(alpha, beta)
	url := w.serve(w.relay)
	w.relay.announce(url)
	w.relay.on("POST", "/v1/relay/enrol", requestLost)
	testkit.NoError(t, alpha.saveInvite(t.Context(), w.relay.url, w.relay.invite()))
	runRounds(alpha)
	testkit.Equal(t, "state", alpha.relayRow().State, hostdb.RelayOK)
	testkit.Equal(t, "the invite is kept", alpha.hasInvite(), false)

	beta.tick()
	testkit.Equal(t, "URL before approval", beta.RelayURL(), w.relay.url)
	testkit.NoError(t, beta.saveInvite(t.Context(), w.relay.url, w.relay.invite()))
	w.clock.Advance(moveRetry)
	beta.tick()
	signIn := account.Record{V: 1, Base: "http://" + deadAddr, HostID: "h", ClientID: "c", TokenEndpoint: "http://" + deadAddr + "/token"}
	signIn.Resources.Relay = w.relay.url
	testkit.NoError(t, homefile.Write(filepath.Join(beta.opts.Home, account.File), testkit.Must(json.Marshal(signIn))))
	testkit.NoError(t, beta.reloadSettings(t.Context()))
	testkit.Equal(t, "the sign-in's relay", testkit.Must(beta.AccountRelay()), url)
}

func TestMailFlowsIfTheNewURLCannotBeSaved(t *testing.T) {
	w := newWorld(t)
	alpha, beta := movablePair(w)
	w.relay.announce(w.serve(w.relay))
	config := filepath.Join(alpha.opts.Home, "config.json")
	alpha.crashPoint = func(point string) {
		if point == "move:proved" {
			testkit.NoError(t, os.Rename(config, config+".away"))
		}
	}
	alpha.send(beta, "hello")
	testkit.Equal(t, "accepted", alpha.tick().Relay.Accepted, 1)
	testkit.NoError(t, os.Rename(config+".away", config))
	testkit.Equal(t, "URL", alpha.RelayURL(), w.relay.url)
	hasCheck(t, alpha.doctor(), LevelWarn, "relay-move", "still uses")
}

//test:slow crash
func TestCrashDuringAMove(t *testing.T) {
	for _, point := range []string{"move:proved", "move:files"} {
		t.Run(point, func(t *testing.T) {
			w := newWorld(t)
			alpha, beta := movablePair(w)
			sent, received := alpha.sendByRelay(beta, "sent"), beta.sendByRelay(alpha, "received")
			url := w.serve(w.relay)
			w.relay.announce(url)
			if point == "move:files" { // config.json has the new URL, and host.db the old one
				alpha.tick()
			}
			alpha.killAt(point)
			alpha.SwitchLANOff()
			runRounds(alpha, beta)
			wantConfirmedOnce(alpha, beta, sent)
			wantConfirmedOnce(beta, alpha, received)
			alpha.wantQuietMove(url)
		})
	}
}

// A command uses the new URL before a tick has moved the host's state there.
func TestRotationByACommandDuringAMove(t *testing.T) {
	w := newWorld(t)
	alpha, beta := movablePair(w)
	alpha.send(beta, "before")
	runRounds(alpha, beta)
	w.relay.announce(w.serve(w.relay))
	beta.tick()
	testkit.Must(beta.RotateKey(t.Context()))
	testkit.Must(beta.relay.connectNow(t.Context()))
	w.clock.Advance(rotationLookupInterval)
	first, second := alpha.send(beta, "first"), alpha.send(beta, "second")
	testkit.Equal(t, "accepted", alpha.tick().Relay.Accepted, 2)
	beta.tick()
	testkit.Equal(t, "copies", beta.copiesOf(first)+beta.copiesOf(second), 2)
}

func TestOnceCompletesAMove(t *testing.T) {
	w := newWorld(t)
	alpha, _ := movablePair(w)
	url := w.serve(w.relay)
	m := w.relay.announce(url)
	alpha.runOnce()
	testkit.Equal(t, "listed as moved", w.relay.hasMoved(m, alpha), true)
	alpha.wantQuietMove(url)
}

// The relay proves its key at the new URL, and gets another key before the host switches.
func TestMoveKeepsAKeyThatTheOwnerConfirmed(t *testing.T) {
	for name, reachable := range map[string]bool{"reachable": true, "unreachable": false} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			alpha, _ := relayOnlyPair(w)
			var down atomic.Bool
			url := w.serve(http.HandlerFunc(func(out http.ResponseWriter, in *http.Request) {
				if down.Load() {
					hangUp(out)
					return
				}
				w.relay.ServeHTTP(out, in)
			}))
			w.relay.announce(url)
			alpha.tick()
			w.relay.Key = testkit.Must(wire.GenerateKey())
			w.relay.wipe()
			down.Store(!reachable)
			testkit.Must(alpha.SetRelay(t.Context(), url, w.relay.Key.Public().Fingerprint()))
			down.Store(false)
			alpha.opts.RelayURL = url
			testkit.Equal(t, "state", alpha.runOnce().Relay.State, hostdb.RelayOK)
			testkit.Equal(t, "pin", testkit.Must(alpha.db.Load(t.Context(), hostdb.LoadRelay, url)).Key, w.relay.Key.Public())
		})
	}
}

func TestMailFlowsIfTheSignInCannotBeMoved(t *testing.T) {
	w := newWorld(t)
	alpha, beta := movablePair(w)
	file := filepath.Join(alpha.opts.Home, account.File)
	testkit.NoError(t, homefile.Write(file, []byte("{}")))
	testkit.NoError(t, os.Chmod(file, 0o644))
	url := w.serve(w.relay)
	w.relay.announce(url)
	alpha.tick()
	msg := alpha.send(beta, "hello")
	runRounds(alpha, beta)
	wantConfirmedOnce(alpha, beta, msg)
	hasCheck(t, alpha.doctor(), LevelWarn, "relay-move", account.File)

	testkit.NoError(t, os.Chmod(file, 0o600))
	w.clock.Advance(moveRetry)
	runRounds(alpha)
	testkit.Equal(t, "URL", alpha.RelayURL(), url)
}

// The owner confirms a new key at the old URL after the proof. The former key may have been
// stolen, so the new URL must not keep it.
func TestMoveDropsAKeyThatTheOwnerReplaced(t *testing.T) {
	w := newWorld(t)
	alpha, _ := relayOnlyPair(w)
	url := w.serve(w.relay)
	w.relay.announce(url)
	alpha.tick()
	w.relay.Key = testkit.Must(wire.GenerateKey())
	w.relay.wipe()
	testkit.Must(alpha.SetRelay(t.Context(), w.relay.url, w.relay.Key.Public().Fingerprint()))
	testkit.Equal(t, "pin", testkit.Must(alpha.db.Load(t.Context(), hostdb.LoadRelay, url)).Key, w.relay.Key.Public())
	alpha.opts.RelayURL = url
	testkit.Equal(t, "state", alpha.runOnce().Relay.State, hostdb.RelayOK)
}
