package driver

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// A pause must not expire a connection or lose a response.
func init() { maxIdle, earlyResponseWait = testkit.Timeout, testkit.Timeout }

// client is a Transport for one test server that counts its connections.
type client struct {
	Transport
	server *httptest.Server
	dials  int
}

func newClient(t *testing.T, h http.HandlerFunc) *client {
	c := &client{server: httptest.NewServer(h)}
	c.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
		c.dials++
		return new(net.Dialer).DialContext(ctx, network, address)
	}
	t.Cleanup(c.server.Close)
	t.Cleanup(c.CloseIdleConnections)
	return c
}

// post returns the status and at most limit bytes of the response.
func (c *client) post(ctx context.Context, path, body string, limit int64) (int, string, error) {
	r, err := http.NewRequestWithContext(ctx, "POST", c.server.URL+path, strings.NewReader(body))
	if err != nil {
		return 0, "", err
	}
	res, err := c.RoundTrip(r)
	if err != nil {
		return 0, "", err
	}
	defer res.Body.Close()
	got, err := io.ReadAll(io.LimitReader(res.Body, limit))
	return res.StatusCode, string(got), err
}

func echo(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	switch r.URL.Path {
	case "/close":
		w.Header().Set("Connection", "close")
	case "/hints":
		w.WriteHeader(http.StatusEarlyHints)
	case "/header":
		w.Header().Set("Large", strings.Repeat("x", maxHeaderBytes))
	}
	_, _ = w.Write(body)
}

func TestConnectionReuse(t *testing.T) {
	large := strings.Repeat("x", 1<<20)
	for _, tc := range []struct {
		name, path, body string
		read             int
		dials            int
	}{
		{"small", "/", "hello", 100, 1},
		{"large and chunked", "/", large, 2 << 20, 1},
		{"after a 1xx response", "/hints", "hello", 100, 1},
		{"closed by the server", "/close", "hello", 100, 2},
		{"partly read", "/", large, 10, 2},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c := newClient(t, echo)
			for range 2 {
				want := tc.body[:min(tc.read, len(tc.body))]
				if status, got, err := c.post(t.Context(), tc.path, tc.body, int64(tc.read)); err != nil || status != http.StatusOK || got != want {
					t.Fatalf("got %d, %d bytes, %v; want 200 and %d bytes", status, len(got), err, len(want))
				}
			}
			if c.dials != tc.dials {
				t.Errorf("got %d connections; want %d", c.dials, tc.dials)
			}
		})
	}
}

func TestBrokenConnectionIsReplaced(t *testing.T) {
	c := newClient(t, echo)
	for i, wantErr := range []bool{false, true, false} {
		if wantErr {
			c.server.CloseClientConnections()
		}
		if _, _, err := c.post(t.Context(), "/", "hello", 100); (err != nil) != wantErr {
			t.Errorf("request %d: got %v; want an error: %t", i+1, err, wantErr)
		}
	}
}

func TestOversizedHeaderFails(t *testing.T) {
	if status, _, err := newClient(t, echo).post(t.Context(), "/header", "", 1); err == nil {
		t.Errorf("got status %d; want an error", status)
	}
}

func TestResponseBeforeTheBodyIsRead(t *testing.T) {
	c := newClient(t, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusRequestEntityTooLarge) })
	if status, _, err := c.post(t.Context(), "/", strings.Repeat("x", 16<<20), 1); status != http.StatusRequestEntityTooLarge {
		t.Errorf("got %d, %v; want 413", status, err)
	}
}

func TestCancelEndsAWaitingRequest(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	c := newClient(t, func(_ http.ResponseWriter, r *http.Request) {
		cancel()
		<-r.Context().Done()
	})
	if _, _, err := c.post(ctx, "/", "", 1); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v; want context.Canceled", err)
	}
}
