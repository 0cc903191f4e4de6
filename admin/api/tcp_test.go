package api

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/netutil/certtest"
	"github.com/agentmbx/agentmbx/relay/util/ratelimit"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

const (
	fullToken     = "the-full-token-of-this-test"
	readOnlyToken = "the-reading-token-of-this-test"
)

func hashOf(token string) TokenHash { return sha256.Sum256([]byte(token)) }

// startListener serves a fake over loopback TCP until the test ends. It then checks that no
// token was logged.
func startListener(t *testing.T, change func(*TCPServer)) (f *fake, address string) {
	t.Helper()
	f = &fake{}
	var lines bytes.Buffer
	d := &TCPServer{Address: "127.0.0.1:0", Service: f, Token: hashOf(fullToken), ReadOnlyToken: hashOf(readOnlyToken),
		Log: slog.New(slog.NewTextHandler(&lines, &slog.HandlerOptions{Level: slog.LevelDebug}))}
	d.timeouts = defaultTimeouts
	d.timeouts.header = testkit.Timeout // a busy machine may delay a client after it has connected
	if change != nil {
		change(d)
	}
	l, err := d.Listen()
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- d.Serve(ctx, l) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Errorf("Serve: got %v; want nil after a stop", err)
		}
		for _, secret := range []string{fullToken, readOnlyToken, "guess", fmt.Sprintf("%x", hashOf(fullToken))[:8]} {
			if strings.Contains(lines.String(), secret) {
				t.Errorf("the log holds %q:\n%s", secret, lines.String())
			}
		}
	})
	return f, l.Addr().String()
}

func remote(t *testing.T, url, token string) *Client {
	t.Helper()
	c, err := Remote(url, token, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.http.CloseIdleConnections)
	return c
}

// Every call works over TCP, and the actor of a write is prefixed with the client's address.
func TestEveryCallOverTCP(t *testing.T) {
	t.Parallel()
	f, address := startListener(t, nil)
	eachCall(t, remote(t, "http://"+address, fullToken), func(call string, args []any, _ any, err error) {
		got, gotArgs := f.lastCall()
		if call == "PlanRestore" { // its request names a file, which only the socket accepts
			testkit.ErrorIs(t, call, err, errkind.ErrRefused)
			return
		}
		if err != nil || got != call {
			t.Errorf("%s: got %v, asked %q; want nil", call, err, got)
		}
		if isRead(call) {
			if !reflect.DeepEqual(gotArgs, args) {
				t.Errorf("%s: asked with %+v; want %+v", call, gotArgs, args)
			}
			return
		}
		if want := "tcp:127.0.0.1 a text of"; !strings.Contains(fmt.Sprintf("%+v", gotArgs), want) {
			t.Errorf("%s: asked with %+v; want an actor that begins %q", call, gotArgs, want)
		}
	})
	// A blank actor gets no prefix, so that the Service still rejects it.
	if _, err := remote(t, "http://"+address, fullToken).StartJob(t.Context(), jobs.Request{Job: "sweep", By: " "}); err != nil {
		t.Fatal(err)
	}
	if _, args := f.lastCall(); args[0].(jobs.Request).By != " " {
		t.Errorf("got %+v; want an actor that the Service refuses", args)
	}
}

func TestReadOnlyTokenReadsOnly(t *testing.T) {
	t.Parallel()
	f, address := startListener(t, nil)
	eachCall(t, remote(t, "http://"+address, readOnlyToken), func(call string, _ []any, _ any, err error) {
		got, _ := f.lastCall()
		if writes := !isRead(call); writes && (!errors.Is(err, errkind.ErrRefused) || got != "") || !writes && err != nil {
			t.Errorf("%s: got %v and %q of the service; want reads only", call, err, got)
		}
	})
}

// newAuthenticator returns an authenticator that reads the time from clock.
func newAuthenticator(f *fake, clock *testkit.Clock) *authenticator {
	quiet := slog.New(slog.DiscardHandler)
	return &authenticator{
		full: newHandler(f, quiet, defaultTimeouts), readOnly: newHandler(admin.ReadOnly(f), quiet, defaultTimeouts),
		tokens: func() tokenHashes { return tokenHashes{hashOf(fullToken), hashOf(readOnlyToken)} }, log: quiet, now: clock.Now,
		failures: ratelimit.New(maxFailures, maxAddresses), logLimit: ratelimit.New(maxLogLines, 1),
	}
}

func try(g *authenticator, from, target string, header http.Header) *httptest.ResponseRecorder {
	r := httptest.NewRequest(http.MethodGet, target, nil)
	r.RemoteAddr = from
	r.Header = header
	w := httptest.NewRecorder()
	g.ServeHTTP(w, r)
	return w
}

func bearer(token string) http.Header { return http.Header{"Authorization": {"Bearer " + token}} }

func TestAuthentication(t *testing.T) {
	t.Parallel()
	clock := testkit.NewClock(time.Unix(1e9, 0))
	for _, tt := range []struct {
		name   string
		target string
		header http.Header
		want   int
	}{
		{"the full token", "/v1/status", bearer(fullToken), 200},
		{"the read-only token", "/v1/status", bearer(readOnlyToken), 200},
		{"a lower-case scheme", "/v1/status", http.Header{"Authorization": {"bearer " + fullToken}}, 200},
		{"another host", "http://elsewhere.example/v1/status", bearer(fullToken), 200},
		{"no token", "/v1/status", http.Header{}, 401},
		{"no token, no such call", "/v1/none", http.Header{}, 401},
		{"a wrong token", "/v1/status", bearer("a-guess-that-is-wrong"), 401},
		{"the hash in place of the token", "/v1/status", bearer(fmt.Sprintf("%x", hashOf(fullToken))), 401},
		{"a token and more", "/v1/status", bearer(fullToken + " "), 401},
		{"an empty token", "/v1/status", bearer(""), 401},
		{"another scheme", "/v1/status", http.Header{"Authorization": {"Digest " + fullToken}}, 401},
		{"two headers", "/v1/status", http.Header{"Authorization": {"Bearer " + fullToken, "Bearer " + fullToken}}, 401},
		{"a token of 5000 bytes", "/v1/status", bearer(strings.Repeat("x", 5000)), 401},
		{"a token with invalid characters", "/v1/status", bearer("\xff\xfe\x01aaaaaaaaaaaaaaaaaa"), 401},
		{"the right token in the query, too", "/v1/status?token=" + fullToken, bearer(fullToken), 400},
		{"in the query only", "/v1/status?access_token=" + fullToken, http.Header{}, 400},
		{"in the query, escaped", "/v1/status?a=b&%74oken=" + fullToken, http.Header{}, 400},
		{"in the query, in capitals", "/v1/status?TOKEN=" + fullToken, http.Header{}, 400},
		{"a generated token in the path", "/v1/status/mbxa_" + strings.Repeat("0a", 32), bearer(fullToken), 400},
		{"a generated token in any parameter", "/v1/status?x=mbxa_" + strings.Repeat("0a", 32), bearer(fullToken), 400},
		{"before the host", "/v1/status", http.Header{"Authorization": {"Basic OnRva2Vu"}}, 400},
	} {
		t.Run(tt.name, func(t *testing.T) {
			w := try(newAuthenticator(&fake{}, clock), "192.0.2.1:1000", tt.target, tt.header)
			if w.Code != tt.want || w.Header().Get("Cache-Control") != "no-store" {
				t.Errorf("got %d, %v; want %d, not to be stored", w.Code, w.Header(), tt.want)
			}
			if w.Code == 400 && !strings.Contains(w.Body.String(), "replace that token") {
				t.Errorf("got %s; want the advice to replace the token", w.Body)
			}
			if (w.Code == 401) != (w.Header().Get("WWW-Authenticate") == "Bearer") {
				t.Errorf("got %v; want a challenge with 401 only", w.Header())
			}
			if (w.Code == 200) == (w.Header().Get("Connection") == "close") {
				t.Errorf("got %v; want the connection closed unless the token is right", w.Header())
			}
			if strings.Contains(w.Body.String(), fullToken) || w.Header().Get("Access-Control-Allow-Origin") != "" {
				t.Errorf("got %v %s; want nothing of the token, and no other origins", w.Header(), w.Body)
			}
		})
	}
}

// After ten failed attempts in a minute, an address is refused even with the right token.
// Other addresses are unaffected, and successful attempts do not count.
func TestFailedAttemptsAreLimited(t *testing.T) {
	t.Parallel()
	clock := testkit.NewClock(time.Unix(1e9, 0))
	g := newAuthenticator(&fake{}, clock)
	for i := range 50 {
		if w := try(g, "192.0.2.1:1", "/v1/status", bearer(fullToken)); w.Code != 200 {
			t.Fatalf("right try %d: got %d; want 200", i, w.Code)
		}
	}
	for i := range maxFailures {
		if w := try(g, fmt.Sprintf("192.0.2.1:%d", 1000+i), "/v1/status", bearer("a-guess-that-is-wrong")); w.Code != 401 {
			t.Fatalf("wrong try %d: got %d; want 401", i, w.Code)
		}
	}
	w := try(g, "192.0.2.1:1", "/v1/status", bearer(fullToken))
	if w.Code != 429 || w.Header().Get("Retry-After") == "" {
		t.Errorf("after the limit: got %d, %v; want 429 and when to come again", w.Code, w.Header())
	}
	if w := try(g, "192.0.2.2:1", "/v1/status", bearer(fullToken)); w.Code != 200 {
		t.Errorf("another address: got %d; want 200", w.Code)
	}
	clock.Advance(time.Minute)
	if w := try(g, "192.0.2.1:1", "/v1/status", bearer(fullToken)); w.Code != 200 {
		t.Errorf("a minute later: got %d; want 200", w.Code)
	}
	for i := range maxFailures { // a /64 counts as one address
		try(g, fmt.Sprintf("[2001:db8::%d]:1", i), "/v1/status?token=x", nil)
	}
	if w := try(g, "[2001:db8::ffff]:1", "/v1/status", bearer(fullToken)); w.Code != 429 {
		t.Errorf("from the same /64: got %d; want 429", w.Code)
	}
}

func TestListenerRejectsUnsafeSettings(t *testing.T) {
	t.Parallel()
	files := certtest.New(t)
	for _, tt := range []struct {
		name   string
		change func(*TCPServer)
		want   string
	}{
		{"without a token", func(d *TCPServer) { d.Token, d.ReadOnlyToken = TokenHash{}, TokenHash{} }, "relay admin token"},
		{"with one token for both", func(d *TCPServer) { d.ReadOnlyToken = d.Token }, "are the same"},
		{"to other machines without TLS", func(d *TCPServer) { d.Address = "0.0.0.0:0" }, "requires TLS"},
		{"to all addresses without TLS", func(d *TCPServer) { d.Address = ":0" }, "requires TLS"},
		{"to IPv6 without TLS", func(d *TCPServer) { d.Address = "[::]:0" }, "requires TLS"},
		{"with half a certificate", func(d *TCPServer) { d.CertFile = files.Cert }, "set both MBX_ADMIN_TLS_CERT and MBX_ADMIN_TLS_KEY, or neither"},
		{"with a certificate that is not there", func(d *TCPServer) { d.CertFile, d.KeyFile = files.Cert+"x", files.Key }, "no such file"},
		{"with files swapped", func(d *TCPServer) { d.CertFile, d.KeyFile = files.Key, files.Cert }, "not a certificate and its key"},
		{"with a folder", func(d *TCPServer) { d.CertFile, d.KeyFile = t.TempDir(), files.Key }, "is not a file"},
		{"on no address", func(d *TCPServer) { d.Address = "here" }, "address"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			d := &TCPServer{Address: "127.0.0.1:0", Token: hashOf(fullToken), Log: slog.New(slog.DiscardHandler)}
			tt.change(d)
			if err := d.Check(); err == nil || !strings.Contains(err.Error(), tt.want) {
				t.Errorf("Check: got %v; want %q", err, tt.want)
			}
			if l, err := d.Listen(); err == nil {
				l.Close()
				t.Error("Listen: got nil; want an error")
			}
		})
	}
	d := &TCPServer{Address: "0.0.0.0:0", Token: hashOf(fullToken), CertFile: files.Cert, KeyFile: files.Key, Log: slog.New(slog.DiscardHandler)}
	if err := d.Check(); err != nil {
		t.Errorf("to other machines with TLS: got %v; want nil", err)
	}
}

func TestParseTokenHash(t *testing.T) {
	t.Parallel()
	if h, err := ParseTokenHash(fmt.Sprintf("%x", hashOf("x"))); err != nil || h != hashOf("x") {
		t.Errorf("got %x, %v; want the hash", h, err)
	}
	for _, bad := range []string{"", "abc", fullToken, strings.Repeat("g", 64), strings.Repeat("0", 64), strings.Repeat("a", 66),
		"mbxa_" + strings.Repeat("a", 64), "mbxa_" + strings.Repeat("a", 59), fmt.Sprintf("%x", hashOf("")), strings.ToUpper(fmt.Sprintf("%x", hashOf(""))), fmt.Sprintf("%x", hashOf("\n"))} {
		if _, err := ParseTokenHash(bad); err == nil || bad != "" && strings.Contains(err.Error(), bad) {
			t.Errorf("%q: got %v; want an error that does not repeat it", bad, err)
		}
	}
}

func TestListenerSurvivesGarbage(t *testing.T) {
	t.Parallel()
	_, address := startListener(t, nil)
	for _, garbage := range []string{
		"\x00\xff\x16\x03\x01garbage\r\n\r\n",
		"GET /v1/status HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer " + strings.Repeat("x", maxHeaderBytes+8192) + "\r\n\r\n",
		"GET http://" + fullToken + "@x/v1/status HTTP/1.1\r\nHost: x\r\n\r\n",
		"OPTIONS * HTTP/1.1\r\nHost: x\r\n\r\n",
		"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
		"POST /v1/hold HTTP/1.1\r\nHost: x\r\nContent-Length: 99999999999\r\n\r\n",
	} {
		c, err := net.Dial("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := io.WriteString(c, garbage); err != nil {
			t.Fatal(err)
		}
		if err := c.(*net.TCPConn).CloseWrite(); err != nil {
			t.Fatal(err)
		}
		b, err := io.ReadAll(io.LimitReader(c, 1<<20))
		if err == nil && (strings.HasPrefix(string(b), "HTTP/1.1 2") || len(b) > 1000) {
			t.Errorf("%.30q: got %q; want a refusal", garbage, b)
		}
		c.Close()
	}
	if _, err := remote(t, "http://"+address, fullToken).Status(t.Context()); err != nil {
		t.Errorf("Status: got %v; want nil", err)
	}
}
