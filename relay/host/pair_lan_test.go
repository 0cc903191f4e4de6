package host

//test:file core

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdir"
	"github.com/agentmbx/agentmbx/relay/host/lan"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// startLANServer starts a LAN server for h and returns its address. Unlike h.lanSrv, it keeps state
// between requests, because a join needs the nonces of the preceding hello.
func (h *testHost) startLANServer() string {
	s := httptest.NewServer(lan.NewServer(lan.Options{Node: h.Host, Version: "test", Now: h.opts.Now}))
	h.w.t.Cleanup(s.Close)
	return s.Listener.Addr().String()
}

func (h *testHost) token(life time.Duration) string {
	h.w.t.Helper()
	token, err := h.NewPairToken(h.w.t.Context(), life)
	testkit.NoError(h.w.t, err)
	return token
}

// join pairs h with the host at addr.
func (h *testHost) join(addr, token string) error {
	_, err := h.JoinPeer(h.w.t.Context(), addr, token, h.addr)
	return err
}

// peersOf returns the names of h's peers, separated by spaces.
func peersOf(h *testHost) string {
	var names []string
	for _, p := range testkit.Must(h.Peers(h.w.t.Context())) {
		names = append(names, p.Name)
	}
	return strings.Join(names, " ")
}

// A token pairs both hosts and works only once. Its case, dashes and surrounding spaces are
// ignored.
func TestPairing(t *testing.T) {
	w := newWorld(t)
	w.useScrypt = true
	alpha, beta, gamma := w.host("alpha"), w.host("beta"), w.host("gamma")
	at := alpha.startLANServer()
	token := alpha.token(TokenLife)
	testkit.NoError(t, beta.join(at, " "+strings.ToLower(strings.ReplaceAll(token, "-", ""))+" "))
	testkit.Equal(t, "alpha's peers", peersOf(alpha), "beta")
	testkit.Equal(t, "beta's peers", peersOf(beta), "alpha")
	testkit.Equal(t, "beta's key at alpha", testkit.Must(alpha.Peers(t.Context()))[0].Key, beta.Key())
	testkit.Equal(t, "alpha's key at beta", testkit.Must(beta.Peers(t.Context()))[0].Key, alpha.Key())
	testkit.Equal(t, "beta's address at alpha", testkit.Must(alpha.Peers(t.Context()))[0].Addr, beta.addr)

	testkit.ErrorIs(t, "the token used twice", gamma.join(at, token), ErrPairRefused)
	testkit.Equal(t, "alpha's peers", peersOf(alpha), "beta")
	testkit.Equal(t, "gamma's peers", peersOf(gamma), "")
	for _, way := range [][2]*testHost{{alpha, beta}, {beta, alpha}} {
		way[0].send(way[1], "hello")
		testkit.Equal(t, "sent", way[0].tick().LAN.Sent, 1)
		testkit.Equal(t, "inbox", way[1].inbox(), 1)
	}
	testkit.Equal(t, "tokens kept", alpha.count("pair_tokens"), 0)
}

func TestPairingTokenExpires(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.host("alpha"), w.host("beta")
	at := alpha.startLANServer()
	for _, life := range []time.Duration{0, -time.Minute, MaxTokenLife + time.Millisecond} {
		_, err := alpha.NewPairToken(t.Context(), life)
		testkit.ErrorIs(t, life.String(), err, ErrBadTokenLife)
	}
	token := alpha.token(TokenLife)
	w.clock.Advance(TokenLife)
	testkit.ErrorIs(t, "ten minutes later", beta.join(at, token), ErrPairRefused)

	token = alpha.token(TokenLife)
	w.clock.Advance(-2 * MaxTokenLife)
	testkit.ErrorIs(t, "with the clock set back by hours", beta.join(at, token), ErrPairRefused)
	token = alpha.token(TokenLife)
	w.clock.Advance(TokenLife - time.Millisecond)
	testkit.NoError(t, beta.join(at, token))
}

// Five wrong guesses invalidate a token, but four do not.
func TestPairingTokenIsVoidAfterFailures(t *testing.T) {
	w := newWorld(t)
	ctx := t.Context()
	alpha, beta := w.host("alpha"), w.host("beta")
	at := alpha.startLANServer()
	guess := func(n int) {
		for range n {
			_, err := alpha.Join(ctx, lan.Join{Host: "mallory", HostKey: w.relay.Key.Public(), Transcript: []byte("{}"), MAC: "guess"})
			testkit.ErrorIs(t, "a guess", err, lan.ErrRefused)
		}
	}
	token := alpha.token(TokenLife)
	guess(4)
	testkit.NoError(t, beta.join(at, token))
	testkit.Must(alpha.Remove(ctx, "beta"))
	beta.sql("DELETE FROM peers")

	token = alpha.token(TokenLife)
	guess(5)
	testkit.ErrorIs(t, "after five", beta.join(at, token), ErrPairRefused)
	testkit.Equal(t, "alpha's peers", peersOf(alpha), "")
	testkit.Equal(t, "beta's peers", peersOf(beta), "")
}

// A name or key can belong to only one peer. Pairing again with the same name and key
// updates the address.
func TestPairingConflicts(t *testing.T) {
	w := newWorld(t)
	ctx := t.Context()
	alpha, beta, other := w.host("alpha"), w.host("beta"), w.host("Beta")
	at := alpha.startLANServer()
	testkit.NoError(t, beta.join(at, alpha.token(TokenLife)))

	token := alpha.token(TokenLife)
	err := other.join(at, token)
	testkit.ErrorIs(t, "the name with another key", err, ErrTaken)
	testkit.Contains(t, "what to do", err.Error(), "agentmbx peers remove Beta")
	testkit.Equal(t, "the other's peers", peersOf(other), "")
	testkit.Equal(t, "beta's key at alpha", testkit.Must(alpha.Peers(ctx))[0].Key, beta.Key())

	// The refusal did not consume the token.
	alpha.sql("UPDATE peers SET addr = ?, lan_failures = 7", deadAddr)
	testkit.NoError(t, beta.join(at, token))
	testkit.Equal(t, "the same again: address", testkit.Must(alpha.Peers(ctx))[0].Addr, beta.addr)
	testkit.Equal(t, "the same again: reachable", testkit.Must(alpha.Peers(ctx))[0].Reachable, true)
	testkit.Equal(t, "paired", alpha.auditCount("peer.paired"), 1)

	// The same key under another name.
	token = alpha.token(TokenLife)
	testkit.NoError(t, hostdir.WriteConfig(beta.opts.Home, hostdir.Config{V: 1, Host: "renamed"}))
	beta.reopen()
	testkit.ErrorIs(t, "the key under another name", beta.join(at, token), ErrTaken)
	testkit.Equal(t, "alpha's peers", peersOf(alpha), "beta")

	testkit.ErrorIs(t, "itself", alpha.join(at, token), ErrTaken)
}

// A joining host detects a name conflict of its own before the other host has stored the pairing.
func TestPairingConflictOfTheJoiner(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.host("alpha"), w.host("beta")
	beta.pin(w.host("alpha"), deadAddr)
	at := alpha.startLANServer()
	token := alpha.token(TokenLife)
	testkit.ErrorIs(t, "join", beta.join(at, token), ErrTaken)
	testkit.Equal(t, "alpha's peers", peersOf(alpha), "")
	testkit.Must(beta.Remove(t.Context(), "alpha"))
	testkit.NoError(t, beta.join(at, token))
}

// A man in the middle cannot make either host pair with its key.
func TestPairingThroughAnInterceptor(t *testing.T) {
	mallorys := testkit.Must(wire.GenerateKey()).Public().String()
	for _, tc := range []struct {
		name, path   string
		change       func(body map[string]any)
		request      bool // change the request instead of the response
		alphaRefuses bool
	}{
		{"another key in the hello", "/v1/pair/hello", func(b map[string]any) { b["host_pubkey"] = mallorys }, false, true},
		{"another name in the hello", "/v1/pair/hello", func(b map[string]any) { b["host"] = "mallory" }, false, true},
		{"another key in the join", "/v1/pair/join", func(b map[string]any) { b["host_pubkey"] = mallorys }, true, true},
		{"another address in the join", "/v1/pair/join", func(b map[string]any) { b["addr"] = "192.0.2.1:7373" }, true, true},
		{"another MAC in the response", "/v1/pair/join", func(b map[string]any) { b["mac"] = strings.Repeat("A", 43) }, false, false},
		{"another name in the response", "/v1/pair/join", func(b map[string]any) { b["host"] = "mallory" }, false, false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			w := newWorld(t)
			alpha, beta := w.host("alpha"), w.host("beta")
			proxy := httputil.NewSingleHostReverseProxy(testkit.Must(url.Parse("http://" + alpha.startLANServer())))
			proxy.ModifyResponse = func(res *http.Response) error {
				if res.Request.URL.Path != tc.path || tc.request || res.StatusCode != http.StatusOK {
					return nil
				}
				res.Header.Del("Content-Length")
				res.ContentLength = -1
				res.Body = changed(t, res.Body, tc.change)
				return nil
			}
			between := httptest.NewServer(http.HandlerFunc(func(out http.ResponseWriter, in *http.Request) {
				if in.URL.Path == tc.path && tc.request {
					in.Body = changed(t, in.Body, tc.change)
					in.ContentLength = -1
				}
				proxy.ServeHTTP(out, in)
			}))
			defer between.Close()
			err := beta.join(between.Listener.Addr().String(), alpha.token(TokenLife))
			if err == nil {
				t.Error("got no error; want it refused")
			}
			testkit.Equal(t, "alpha refuses", errors.Is(err, ErrPairRefused), tc.alphaRefuses)
			testkit.Equal(t, "beta's peers", peersOf(beta), "")
			if tc.alphaRefuses {
				testkit.Equal(t, "alpha's peers", peersOf(alpha), "")
			}
		})
	}
}

// changed returns the JSON body with change applied.
func changed(t *testing.T, body io.ReadCloser, change func(map[string]any)) io.ReadCloser {
	t.Helper()
	var b map[string]any
	if err := json.NewDecoder(body).Decode(&b); err != nil {
		t.Error(err)
	}
	body.Close()
	change(b)
	return io.NopCloser(strings.NewReader(string(testkit.Must(json.Marshal(b)))))
}

// Removing a peer notifies it. Both hosts forget each other and report waiting mail as
// undelivered.
func TestUnpairing(t *testing.T) {
	w := newWorld(t)
	ctx := t.Context()
	alpha, beta := w.pairedHosts(true)
	alpha.send(beta, "one")
	alpha.tick()
	alpha.send(beta, "two")
	beta.send(alpha, "three")
	removed, err := alpha.Remove(ctx, "BETA")
	testkit.NoError(t, err)
	testkit.Equal(t, "undelivered", removed.Undelivered, 1)
	testkit.Equal(t, "alpha's peers", peersOf(alpha), "")
	testkit.Equal(t, "beta's peers", peersOf(beta), "")
	testkit.EqualSlices(t, "alpha's alerts", alpha.alerts("builder"), []string{"Undelivered to beta: two"})
	testkit.EqualSlices(t, "beta's alerts", beta.alerts("builder"), []string{"Undelivered to alpha: three"})
	testkit.Equal(t, "beta's receipts", beta.count("receipts_out"), 0)
	testkit.Equal(t, "outboxes", alpha.outbox()+beta.outbox(), 0)
	testkit.Equal(t, "beta's record of it", beta.auditCount("peer.unpaired"), 1)
	_, err = alpha.Remove(ctx, "beta")
	testkit.ErrorIs(t, "again", err, ErrNoPeer)
	_, err = beta.Send(ctx, Draft{To: []string{"builder@alpha"}, Subject: "too late"})
	testkit.ErrorIs(t, "mail for it", err, ErrNoPeer)

	// They can pair again.
	testkit.NoError(t, beta.join(alpha.startLANServer(), alpha.token(TokenLife)))
	beta.send(alpha, "hello again")
	testkit.Equal(t, "sent", beta.tick().LAN.Sent, 1)
}

// An unreachable peer is removed anyway, and its next request fails.
func TestUnpairingOutOfReach(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.pairedHosts(true)
	beta.lanUp.Store(false)
	testkit.Must(alpha.Remove(t.Context(), "beta"))
	testkit.Equal(t, "alpha's peers", peersOf(alpha), "")
	testkit.Equal(t, "beta's peers", peersOf(beta), "alpha")
	beta.send(alpha, "hello")
	r := beta.tick().LAN
	testkit.Equal(t, "sent", r.Sent, 0)
	testkit.Equal(t, "failed", r.Failed, 1)
	testkit.Equal(t, "alpha's inbox", alpha.inbox(), 0)
	testkit.Equal(t, "alpha's peers afterwards", peersOf(alpha), "")
}

// A request's source address is not signed. It therefore replaces the stored address only
// if that one fails, and only if the request is newer than the last.
func TestAddressOfAPeer(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.pairedHosts(true)
	ctx := context.Background()
	who := lan.Peer{Name: "beta", Key: beta.Key()}
	addr := func() string { return alpha.queryValue[string]("SELECT addr FROM peers") }
	w.clock.Advance(time.Second)
	alpha.Seen(ctx, who, "192.0.2.9:1", w.clock.Now())
	testkit.Equal(t, "while the known one works", addr(), beta.addr)

	alpha.sql("UPDATE peers SET addr = ?", deadAddr)
	alpha.Seen(ctx, who, beta.addr, w.clock.Now()) // a replay from another address
	alpha.send(beta, "one")
	alpha.tick()
	testkit.Equal(t, "after a failure: the one that was seen", addr(), "192.0.2.9:1")

	alpha.sql("UPDATE peers SET addr = ?, lan_bad = 1", deadAddr)
	alpha.Seen(ctx, who, beta.addr, w.clock.Now())
	testkit.Equal(t, "a replay", addr(), deadAddr)
	w.clock.Advance(time.Second)
	alpha.Seen(ctx, who, beta.addr, w.clock.Now())
	testkit.Equal(t, "a newer call, while the known one fails", addr(), beta.addr)
	w.clock.Advance(time.Minute)
	testkit.Equal(t, "sent", alpha.tick().LAN.Sent, 1)
}

// A mailbox that was created only by incoming mail does not match bare names. Otherwise a
// peer could divert this host's mail.
func TestPeersMakeNoMailboxesForBareNames(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.pairedHosts(true)
	ctx := context.Background()
	testkit.NoError(t, beta.AddMailbox(ctx, "builder", nil))
	if _, err := beta.Send(ctx, Draft{To: []string{"builder@alpha", "helper@alpha"}, Subject: "hello"}); err != nil {
		t.Fatal(err)
	}
	testkit.Equal(t, "delivered", beta.tick().LAN.Sent, 1)
	for _, to := range []string{"builder", "*", "role:builder"} {
		sent, err := alpha.Send(ctx, Draft{From: "reviewer", To: []string{to}, Subject: "for whoever builds"})
		testkit.NoError(t, err)
		testkit.Equal(t, to+": hosts", fmt.Sprint(sent.Hosts), "[beta]")
		if slices.Contains(sent.Local, "builder") {
			t.Errorf("%s: got it delivered here; want it at beta only", to)
		}
	}
	testkit.NoError(t, alpha.AddMailbox(ctx, "builder", nil))
	sent, err := alpha.Send(ctx, Draft{From: "reviewer", To: []string{"builder"}, Subject: "for ours"})
	testkit.NoError(t, err)
	testkit.Equal(t, "made here: local", fmt.Sprint(sent.Local), "[builder]")
}
