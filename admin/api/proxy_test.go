package api

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

const proxyAddress = "10.0.0.1:1000"

func newProxiedAuthenticator(trust server.TrustMode) (*authenticator, *testkit.Clock) {
	clock := testkit.NewClock(time.Unix(1e9, 0))
	auth := newAuthenticator(&fake{}, clock)
	auth.trust, auth.turn = trust, make(chan struct{}, 1)
	return auth, clock
}

// forwarded returns the header of a request whose client a proxy has reported in the named header.
func forwarded(name, client, token string) http.Header {
	h := bearer(token)
	h.Set(name, client)
	return h
}

func TestPlainHTTPBeyondLoopbackRequiresAProxyAndAToken(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		trust server.TrustMode
		token TokenHash
		want  string
	}{
		{server.TrustNone, hashOf(fullToken), "requires TLS"},
		{"yes", hashOf(fullToken), "must be xff, cloudflare or real-ip"},
		{server.TrustRealIP, TokenHash{}, "requires a token"},
		{server.TrustRealIP, hashOf(fullToken), "<nil>"},
	} {
		srv := &TCPServer{Address: "0.0.0.0:7375", Token: tt.token, TrustProxy: tt.trust, Log: slog.New(slog.DiscardHandler)}
		if got := fmt.Sprint(srv.Check()); !strings.Contains(got, tt.want) {
			t.Errorf("trust %q: got %s; want %q", tt.trust, got, tt.want)
		}
	}
}

func TestBehindAProxyFailuresAreLimitedByClient(t *testing.T) {
	t.Parallel()
	headers := map[server.TrustMode]string{server.TrustRealIP: "X-Real-IP", server.TrustCloudflare: "CF-Connecting-IP", server.TrustXFF: "X-Forwarded-For"}
	for trust, name := range headers {
		auth, clock := newProxiedAuthenticator(trust)
		want := func(client, token string, status int) {
			t.Helper()
			header := forwarded(name, client, token)
			for _, other := range headers {
				if other != name { // a client can put anything into the other headers
					header.Set(other, "203.0.113.9")
				}
			}
			w := try(auth, proxyAddress, "/v1/status", header)
			if w.Code != status || w.Header().Get("Cache-Control") != "no-store" {
				t.Errorf("%s, from %s: got %d, %v; want %d, not to be stored", trust, client, w.Code, w.Header(), status)
			}
		}
		for i := range maxFailures {
			want(fmt.Sprintf("2001:db8::%d", i+1), "a-guess-that-is-wrong", http.StatusUnauthorized)
		}
		want("2001:db8::ff", "a-guess-that-is-wrong", http.StatusTooManyRequests)
		want("2001:db8::ff", "", http.StatusTooManyRequests)
		want("2001:db8::ff", fullToken, http.StatusOK)
		want("2001:db8::ff", readOnlyToken, http.StatusOK)
		want("2001:db8::ff", "a-guess-that-is-wrong", http.StatusTooManyRequests)
		want("192.0.2.2", "a-guess-that-is-wrong", http.StatusUnauthorized)
		clock.Advance(time.Minute)
		want("2001:db8::ff", "a-guess-that-is-wrong", http.StatusUnauthorized)
	}
}

func TestProxyHeadersAreIgnoredByDefault(t *testing.T) {
	t.Parallel()
	auth, _ := newProxiedAuthenticator(server.TrustNone)
	for i := range maxFailures {
		try(auth, proxyAddress, "/v1/status", forwarded("X-Real-IP", fmt.Sprintf("192.0.2.%d", i+1), "a-guess-that-is-wrong"))
	}
	if w := try(auth, proxyAddress, "/v1/status", forwarded("X-Real-IP", "192.0.2.99", "a-guess-that-is-wrong")); w.Code != http.StatusTooManyRequests {
		t.Errorf("got %d; want 429", w.Code)
	}
}

// A client that has failed too often gets one read of the store at a time. A token that has
// worked before does not wait for that, and a new one works when its turn comes.
func TestBehindAProxyAFloodNeitherLoadsTheStoreNorLocksOut(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		auth, _ := newProxiedAuthenticator(server.TrustRealIP)
		known, fresh, revoked := admin.NewToken(), admin.NewToken(), admin.NewToken()
		states := map[string]string{known: relay.TokenActive, fresh: relay.TokenActive, revoked: relay.TokenRevoked}
		var reading atomic.Int32
		var slowStore chan struct{}
		auth.named = func(_ context.Context, token string) (relay.AdminToken, error) {
			if state, ok := states[token]; ok {
				return relay.AdminToken{State: state}, nil
			}
			if slowStore != nil {
				reading.Add(1)
				<-slowStore
			}
			return relay.AdminToken{}, store.ErrNotFound
		}
		want := func(token string, status int) {
			if w := try(auth, proxyAddress, "/v1/status", forwarded("X-Real-IP", "192.0.2.1", token)); w.Code != status {
				t.Errorf("got %d; want %d", w.Code, status)
			}
		}
		want(known, http.StatusOK)
		for range maxFailures {
			want(admin.NewToken(), http.StatusUnauthorized)
		}
		slowStore = make(chan struct{})
		var requests sync.WaitGroup
		for range 50 {
			requests.Go(func() { want(admin.NewToken(), http.StatusTooManyRequests) })
		}
		synctest.Wait()
		if n := reading.Load(); n != 1 {
			t.Errorf("got %d reads of the store at once; want 1", n)
		}
		want(known, http.StatusOK)
		requests.Go(func() { want(fresh, http.StatusOK) })
		requests.Go(func() { want(revoked, http.StatusUnauthorized) })
		close(slowStore)
		requests.Wait()

		states[known] = relay.TokenRevoked
		want(known, http.StatusUnauthorized)
	})
}

// All connections come from the proxy. Neither silent nor refused ones keep a valid token out.
func TestBehindAProxyConnectionsCannotLockOut(t *testing.T) {
	t.Parallel()
	f, address := startListener(t, func(srv *TCPServer) {
		srv.TrustProxy, srv.Now = server.TrustRealIP, testkit.NewClock(time.Now()).Now
		srv.timeouts.header, srv.timeouts.refused = time.Hour, time.Hour // so that only the limit closes a connection
	})
	dial := func() net.Conn {
		c := testkit.Must(net.Dial("tcp", address))
		t.Cleanup(func() { c.Close() })
		return c
	}
	post := func(c net.Conn, token, body string) int {
		fmt.Fprintf(c, "POST /v1/runs HTTP/1.1\r\nHost: admin\r\nX-Real-IP: 192.0.2.7\r\nAuthorization: Bearer %s\r\nContent-Length: %d\r\n\r\n%s", token, len(body), body)
		resp, err := http.ReadResponse(bufio.NewReader(c), nil)
		testkit.Succeeds(t, "read the response", err)
		defer resp.Body.Close()
		return resp.StatusCode
	}
	const sweep = `{"job":"sweep","by":"cli:ops"}`
	established := dial()
	statuses := []int{post(established, fullToken, sweep)}
	for range 2 * maxFailures {
		post(dial(), "a-guess-that-is-wrong", sweep)
	}
	for range 2 * maxConns {
		dial()
	}
	statuses = append(statuses, post(dial(), fullToken, sweep), post(established, fullToken, sweep))
	if fmt.Sprint(statuses) != "[200 200 200]" {
		t.Errorf("got %v; want three times 200", statuses)
	}
	if _, args := f.lastCall(); args[0].(jobs.Request).By != "tcp:192.0.2.7 cli:ops" {
		t.Errorf("got %+v; want the client's address in the actor", args)
	}
}

func TestBehindAProxySuspectConnectionsAreClosedFirst(t *testing.T) {
	t.Parallel()
	rig := newLimiterRig(t, 3, 1, func(string) bool { return true })
	rig.behindProxy = true
	connect := func(state connState) *limitedConn {
		t.Helper()
		c, accepted := rig.connect(proxyAddress)
		if !accepted {
			t.Fatal("the connection was refused")
		}
		c.setState(state)
		return c
	}
	isOpen := func(c *limitedConn) bool { return c.SetDeadline(time.Time{}) == nil }
	valid, waiting, suspect := connect(connAuthenticated), connect(connNew), connect(connSuspect)
	connect(connAuthenticated)
	if isOpen(suspect) || !isOpen(waiting) {
		t.Error("the suspect connection was not the first to be closed")
	}
	connect(connAuthenticated)
	if _, accepted := rig.connect(proxyAddress); accepted || isOpen(waiting) || !isOpen(valid) {
		t.Error("want the new connection closed second, and no authenticated one closed")
	}
}

// A token for backups may make the reads of a read-only token, and download. Its jobs have their own tests.
func TestBackupTokenMakesNoOtherChange(t *testing.T) {
	t.Parallel()
	token := admin.NewToken()
	f, address := startListener(t, func(srv *TCPServer) {
		srv.NamedTokens = func(context.Context, string) (relay.AdminToken, error) {
			return relay.AdminToken{State: relay.TokenActive, TokenGrant: relay.TokenGrant{Name: "cron", ReadOnly: true, Backups: true}}, nil
		}
	})
	eachCall(t, remote(t, "http://"+address, token), func(call string, _ []any, _ any, err error) {
		reached, _ := f.lastCall()
		allowed := isRead(call) || call == "DownloadBackup"
		refused := errors.Is(err, errkind.ErrRefused) && reached == ""
		if allowed == refused {
			t.Errorf("%s: got %v and %q of the service; want it allowed: %v", call, err, reached, allowed)
		}
	})
}
