package host

import (
	"context"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// These tests simulate a v1 relay by hiding the real relay's v2 endpoints.

// onlyV1 makes the v2 endpoints return 404, and returns a log of the relay's requests.
func (r *testRelay) onlyV1() *callLog {
	calls := &callLog{}
	r.intercept(func(out http.ResponseWriter, in *http.Request, relay http.Handler) {
		calls.note(in)
		if strings.HasPrefix(in.URL.Path, "/v2/") {
			http.NotFound(out, in)
			return
		}
		relay.ServeHTTP(out, in)
	})
	return calls
}

// callLog records the requests that a relay receives.
type callLog struct {
	mu    sync.Mutex
	calls []string
}

func (c *callLog) note(in *http.Request) {
	c.mu.Lock()
	c.calls = append(c.calls, in.Method+" "+in.URL.Path)
	c.mu.Unlock()
}

// count returns the number of logged requests that start with prefix.
func (c *callLog) count(prefix string) (n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, call := range c.calls {
		if strings.HasPrefix(call, prefix) {
			n++
		}
	}
	return n
}

// change writes directly to the relay's store.
func (r *testRelay) change(fn func(t store.Tx) error) {
	r.w.t.Helper()
	testkit.NoError(r.w.t, r.Store.Update(context.Background(), fn))
}

// opens reports whether a host can open a sealed envelope.
func (h *testHost) opens(sealedBytes []byte) bool {
	_, err := wire.Open(sealedBytes, h.self.Keyring().Enc)
	return err == nil
}

// body reads msg from the reviewer mailbox and returns its body.
func (h *testHost) body(msg string) string {
	h.w.t.Helper()
	m, err := h.Read(context.Background(), "reviewer", msg)
	testkit.NoError(h.w.t, err)
	return m.Body
}

func TestMailOverAV1Relay(t *testing.T) {
	w := newWorld(t)
	w.relay.onlyV1()
	alpha, beta := w.pairedHosts(false)
	testkit.Equal(t, "alpha's state", alpha.relayPassOnly().State, "ok-v1")
	testkit.Equal(t, "beta's state", beta.relayPassOnly().State, "ok-v1")
	for _, h := range []*testHost{alpha, beta} {
		testkit.NoError(t, w.relay.Store.View(t.Context(), func(v store.Reader) error {
			k, err := v.EncKey(h.Key())
			testkit.Equal(t, h.Name()+"'s published key", k.EncPub, h.self.Keyring().Enc.Public().String())
			return err
		}))
	}

	msg := alpha.send(beta, "hello")
	testkit.Equal(t, "outbox", alpha.outbox(), 1)
	testkit.Equal(t, "a fresh row is for the LAN: accepted", alpha.relayPassOnly().Accepted, 0)
	alpha.lanFailedTwice()
	r := alpha.relayPassOnly()
	testkit.Equal(t, "pushed", r.Accepted, 1)
	testkit.Equal(t, "failed", r.Failed, 0)
	testkit.Equal(t, "outbox after", alpha.outbox(), 0)

	held := w.relay.queuedItems(beta)
	if len(held) != 1 || strings.Contains(string(held[0].Wire), "the body of") || !beta.opens(held[0].Wire) || alpha.opens(held[0].Wire) {
		t.Errorf("the relay holds %v; want one envelope that only beta opens", held)
	}
	testkit.Equal(t, "beta pulls", beta.relayPassOnly().Received, 1)
	testkit.Equal(t, "plaintext", beta.body(msg), "the body of hello")
	for range 2 {
		r := beta.relayPassOnly()
		testkit.Equal(t, "beta pulls again", r.Received+r.Duplicates+r.Quarantined, 0)
	}
	testkit.Equal(t, "inbox", beta.inbox(), 1)
	testkit.Equal(t, "left at the relay", w.relay.queued(beta), 0)
}

func TestNoSealingKeyNoMail(t *testing.T) {
	w := newWorld(t)
	w.relay.onlyV1()
	alpha, beta := w.pairedHosts(false)
	alpha.relayPassOnly()
	beta.relayPassOnly()
	w.relay.sql("DELETE FROM enc_ads", "DELETE FROM enc_ad_records")

	alpha.send(beta, "hello")
	alpha.lanFailedTwice()
	r := alpha.relayPassOnly()
	testkit.Equal(t, "pushed", r.Accepted, 0)
	testkit.Equal(t, "failed", r.Failed, 1)
	testkit.Equal(t, "at the relay", w.relay.queued(beta), 0)
	testkit.Equal(t, "outbox", alpha.outbox(), 1)
}

func TestASquatterOpensNothing(t *testing.T) {
	for _, tc := range []struct {
		name   string
		lie    bool // the relay itself serves the altered row
		signed bool // the row has mallory's signature
	}{
		{"the row is altered in the store", false, false},
		{"the relay serves the altered row", true, false},
		{"the relay serves mallory's own pair", true, true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			w := newWorld(t)
			w.relay.onlyV1()
			alpha, beta, mallory := w.host("alpha"), w.host("beta"), w.host("beta")
			pair(alpha, beta, false)
			alpha.relayPassOnly()
			beta.relayPassOnly()
			if !tc.lie { // a second host with this name makes the lookup ambiguous
				testkit.Equal(t, "mallory enrols as beta", mallory.relayPassOnly().State, "ok-v1")
			}
			hers := mallory.self.Keyring().Enc.Public()
			sig := beta.self.Keyring().Key.Sign(wire.EncKeyV1Payload("beta", beta.self.Keyring().Enc.Public()))
			if tc.signed {
				sig = mallory.self.Keyring().Key.Sign(wire.EncKeyV1Payload("beta", hers))
			}
			w.relay.change(func(tx store.Tx) error {
				return tx.PutEncKey(beta.Key(), "beta", store.EncKey{EncPub: hers.String(), Sig: sig, At: w.clock.Now()})
			})
			if tc.lie {
				w.relay.intercept(func(out http.ResponseWriter, in *http.Request, relay http.Handler) {
					switch {
					case strings.HasPrefix(in.URL.Path, "/v2/"):
						http.NotFound(out, in)
					case in.Method == http.MethodGet && in.URL.Path == "/v1/relay/enc-key":
						writeJSON(out, map[string]any{"host": "beta", "host_pubkey": beta.Key(), "enc_pub": hers, "sig": sig})
					default:
						relay.ServeHTTP(out, in)
					}
				})
			}

			alpha.send(beta, "hello")
			for range 3 {
				alpha.lanFailedTwice()
				testkit.Equal(t, "pushed", alpha.relayPassOnly().Accepted, 0)
			}
			testkit.Equal(t, "outbox", alpha.outbox(), 1)
			for _, h := range []*testHost{beta, mallory} {
				for _, held := range w.relay.queuedItems(h) {
					if mallory.opens(held.Wire) {
						t.Errorf("mallory can open %s", held.Wire)
					}
				}
			}
		})
	}
}

func TestAKeySignedByThePinnedHostIsEnough(t *testing.T) {
	w := newWorld(t)
	w.relay.onlyV1()
	alpha, beta := w.pairedHosts(false)
	beta.relayPassOnly()
	testkit.Equal(t, "pinned sealing keys", alpha.queryValue[int64]("SELECT count(*) FROM peers WHERE enc_key IS NOT NULL"), 0)
	msg := alpha.send(beta, "hello")
	alpha.lanFailedTwice()
	testkit.Equal(t, "pushed", alpha.relayPassOnly().Accepted, 1)
	testkit.Equal(t, "beta pulls", beta.relayPassOnly().Received, 1)
	testkit.Equal(t, "plaintext", beta.body(msg), "the body of hello")
}

// If the response to a push is lost, the retry is sealed again but does not create a second
// message.
func TestV1ResponseLost(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.pairedHosts(false)
	w.relay.onlyV1()
	alpha.relayPassOnly()
	beta.relayPassOnly()
	alpha.send(beta, "hello")
	alpha.lanFailedTwice()
	w.relay.intercept(func(out http.ResponseWriter, in *http.Request, relay http.Handler) {
		if strings.HasPrefix(in.URL.Path, "/v2/") {
			http.NotFound(out, in)
			return
		}
		if in.Method == http.MethodPost && in.URL.Path == "/v1/relay/messages" {
			responseLost(out, in, relay)
			return
		}
		relay.ServeHTTP(out, in)
	})
	testkit.Equal(t, "state", alpha.relayPassOnly().State, "unreachable")
	testkit.Equal(t, "outbox", alpha.outbox(), 1)
	testkit.Equal(t, "at the relay", w.relay.queued(beta), 1)

	w.relay.onlyV1()
	testkit.Equal(t, "pushed again", alpha.relayPassOnly().Accepted, 1)
	testkit.Equal(t, "at the relay", w.relay.queued(beta), 1)
	testkit.Equal(t, "beta pulls", beta.relayPassOnly().Received, 1)
	testkit.Equal(t, "inbox", beta.inbox(), 1)
}

// Mail stays in the outbox unless the relay reports that it stored it, even after a 200.
func TestV1KeepsWhatWasNotStored(t *testing.T) {
	for name, response := range map[string]struct {
		status int
		body   map[string]any
	}{
		"200 with nothing stored": {200, map[string]any{"stored": 0}},
		"413 with the reason":     {413, map[string]any{"stored": 0, "error": "queue depth exceeded"}},
		"200 without stored":      {200, map[string]any{"ok": true}},
		"401":                     {401, map[string]any{"error": "bad relay hop"}},
		"503":                     {503, map[string]any{}},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			alpha, beta := w.pairedHosts(false)
			w.relay.onlyV1()
			alpha.relayPassOnly()
			beta.relayPassOnly()
			alpha.send(beta, "hello")
			alpha.lanFailedTwice()
			w.relay.intercept(func(out http.ResponseWriter, in *http.Request, relay http.Handler) {
				switch {
				case strings.HasPrefix(in.URL.Path, "/v2/"):
					http.NotFound(out, in)
				case in.Method == http.MethodPost && in.URL.Path == "/v1/relay/messages":
					out.Header().Set("Content-Type", "application/json")
					out.WriteHeader(response.status)
					writeJSON(out, response.body)
				default:
					relay.ServeHTTP(out, in)
				}
			})
			r := alpha.relayPassOnly()
			testkit.Equal(t, "pushed", r.Accepted, 0)
			testkit.Equal(t, "failed", r.Failed, 1)
			testkit.Equal(t, "outbox", alpha.outbox(), 1)
			w.relay.onlyV1()
			alpha.relayPassOnly() // after the 401 it enrols again
			testkit.Equal(t, "outbox in the end", alpha.outbox(), 0)
			testkit.Equal(t, "beta pulls", beta.relayPassOnly().Received, 1)
		})
	}
}

// A v1 relay loses its enrolments when it restarts, and numbers items from 1 again.
func TestV1RelayStartedAgain(t *testing.T) {
	w := newWorld(t)
	w.relay.onlyV1()
	alpha, beta, gamma := w.host("alpha"), w.host("beta"), w.host("gamma")
	pair(alpha, beta, false)
	gamma.pin(beta, deadAddr)
	for _, h := range []*testHost{alpha, beta, gamma} {
		h.relayPassOnly()
	}
	deliver := func(from *testHost, subject string) {
		t.Helper()
		from.send(beta, subject)
		from.lanFailedTwice()
		testkit.Equal(t, subject+" is pushed", from.relayPassOnly().Accepted, 1)
	}
	deliver(gamma, "stranger 1") // seq 1, will be quarantined
	deliver(alpha, "one")
	r := beta.relayPassOnly()
	testkit.Equal(t, "received", r.Received, 1)
	testkit.Equal(t, "quarantined", r.Quarantined, 1)

	w.relay.wipe()
	testkit.Equal(t, "beta is not known", beta.relayPassOnly().State, "unavailable")
	// Beta enrols again but cannot pull yet. Meanwhile the queue grows to its previous length.
	w.relay.intercept(func(out http.ResponseWriter, in *http.Request, relay http.Handler) {
		if strings.HasPrefix(in.URL.Path, "/v2/") || in.Method == http.MethodGet && in.URL.Path == "/v1/relay/messages" {
			http.NotFound(out, in)
			return
		}
		relay.ServeHTTP(out, in)
	})
	beta.relayPassOnly()
	w.relay.onlyV1()
	for _, h := range []*testHost{alpha, gamma} {
		h.relayPassOnly()
		h.relayPassOnly()
	}
	deliver(gamma, "stranger 2") // seq 1 again
	deliver(alpha, "two")
	r = beta.relayPassOnly()
	testkit.Equal(t, "received", r.Received, 1)
	testkit.Equal(t, "quarantined", r.Quarantined, 1)
	testkit.Equal(t, "inbox", beta.inbox(), 2)
	testkit.Equal(t, "both messages stay in quarantine", beta.queryValue[int64]("SELECT count(DISTINCT item_id) FROM quarantine"), 2)
}

// Once a relay key is pinned or expected, the host never falls back to v1, whose responses
// are unsigned. An attacker who blocks v2 therefore gets no mail.
func TestV1IsNotUsedOnceAKeyIsKnown(t *testing.T) {
	for _, tc := range []struct {
		name  string
		known func(t *testing.T, h *testHost)
	}{
		{"pinned", func(t *testing.T, h *testHost) { testkit.Equal(t, "state", h.relayPassOnly().State, "ok") }},
		{"expected", func(t *testing.T, h *testHost) {
			url := h.w.relay.url
			h.w.relay.intercept(refusing(502, ""))
			set, err := h.SetRelay(t.Context(), url, h.w.relay.Key.Public().Fingerprint())
			testkit.NoError(t, err)
			testkit.Equal(t, "pinned", set.Pinned, false)
		}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			w := newWorld(t)
			alpha, beta := w.pairedHosts(false)
			beta.relayPassOnly()
			tc.known(t, alpha)
			alpha.send(beta, "hello")
			alpha.lanFailedTwice()
			calls := w.relay.onlyV1()
			r := alpha.relayPassOnly()
			testkit.Equal(t, "state", r.State, "unavailable")
			testkit.Equal(t, "pushed", r.Accepted, 0)
			testkit.Equal(t, "v1 calls", calls.count("POST /v1/")+calls.count("GET /v1/"), 0)
			testkit.Equal(t, "outbox", alpha.outbox(), 1)
			testkit.Equal(t, "at the relay", w.relay.queued(beta), 0)
		})
	}
}

// The host falls back to v1 only if the v2 endpoint returns 404.
func TestV1IsUsedAfterA404Only(t *testing.T) {
	for _, status := range []int{301, 400, 401, 403, 405, 410, 500, 501, 503} {
		w := &world{t: t, clock: testkit.NewClock(t0)}
		w.relay = newTestRelay(w, openLimits())
		alpha := w.host("alpha")
		calls := &callLog{}
		w.relay.intercept(func(out http.ResponseWriter, in *http.Request, relay http.Handler) {
			calls.note(in)
			if strings.HasPrefix(in.URL.Path, "/v2/") {
				out.WriteHeader(status)
				return
			}
			relay.ServeHTTP(out, in)
		})
		testkit.Equal(t, http.StatusText(status), alpha.relayPassOnly().State, "unavailable")
		testkit.Equal(t, http.StatusText(status)+": v1 calls", calls.count("POST /v1/")+calls.count("GET /v1/"), 0)
	}
}

// When a relay is upgraded to v2, the host pins its key. Mail that was already queued is
// delivered only once.
func TestV1RelayBecomesV2(t *testing.T) {
	w := newWorld(t)
	w.relay.onlyV1()
	alpha, beta := w.pairedHosts(false)
	alpha.relayPassOnly()
	beta.relayPassOnly()
	alpha.send(beta, "before")
	alpha.lanFailedTwice()
	testkit.Equal(t, "pushed", alpha.relayPassOnly().Accepted, 1)

	w.relay.intercept(nil)
	testkit.Equal(t, "beta's state", beta.relayPassOnly().State, "ok")
	testkit.Equal(t, "inbox", beta.inbox(), 1)
	testkit.Equal(t, "pin", beta.relayRow().PinSource, "first-use")
	alpha.send(beta, "after")
	alpha.lanFailedTwice()
	testkit.Equal(t, "pushed over v2", alpha.relayPassOnly().Accepted, 1)
	beta.relayPassOnly()
	beta.relayPassOnly()
	testkit.Equal(t, "inbox", beta.inbox(), 2)
}

// The host also backs off from a v1 relay that enrols it and then refuses its requests.
func TestV1RefusedAfterEnrol(t *testing.T) {
	w := newWorld(t)
	alpha := w.host("alpha")
	calls := &callLog{}
	w.relay.intercept(func(out http.ResponseWriter, in *http.Request, relay http.Handler) {
		calls.note(in)
		out.Header().Set("Date", w.clock.Now().Format(http.TimeFormat))
		switch {
		case strings.HasPrefix(in.URL.Path, "/v2/"):
			http.NotFound(out, in)
		case in.URL.Path == "/v1/relay/enc-key":
			out.WriteHeader(http.StatusUnauthorized)
		default:
			relay.ServeHTTP(out, in)
		}
	})
	testkit.Equal(t, "state", alpha.relayPassOnly().State, "refused-after-enrol")
	alpha.relayPassOnly()
	testkit.Equal(t, "enrolments tried", calls.count("POST /v1/relay/enrol"), 1)
}
