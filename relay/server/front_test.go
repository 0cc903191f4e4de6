package server_test

//test:file core

import (
	"context"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/agentmbx/agentmbx/relay/internal/slowlink"
	"github.com/agentmbx/agentmbx/relay/server"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// frontRig runs a Front on its own port, with no server behind it yet.
type frontRig struct {
	t     *testing.T
	front *server.Front
	*relaytest.Server
}

func newFront(t *testing.T, times server.Timeouts) *frontRig {
	t.Helper()
	return newFrontWith(t, server.FrontOptions{Times: times})
}

func newFrontWith(t *testing.T, o server.FrontOptions) *frontRig {
	t.Helper()
	front := server.NewFront(o)
	return &frontRig{t: t, front: front, Server: relaytest.Serve(t, relaytest.AnyPort, front.Serve)}
}

func (f *frontRig) sendRequest(method, path string, body io.Reader) (status int, h http.Header, text string) {
	f.t.Helper()
	resp := testkit.Must(http.DefaultClient.Do(testkit.Must(http.NewRequest(method, f.URL+path, body))))
	defer resp.Body.Close()
	return resp.StatusCode, resp.Header, string(testkit.Must(io.ReadAll(resp.Body)))
}

// Until it is opened, a Front passes /healthz, fails /readyz with the reason, and asks all
// other clients to retry.
func TestFrontRespondsBeforeItOpens(t *testing.T) {
	t.Parallel()
	f := newFront(t, server.Timeouts{Header: testkit.Timeout, Drain: testkit.Timeout})
	const hostile = "why \"\\\n<b> \x1b[31m" // any reason must yield valid JSON
	for _, why := range []string{"the relay is starting", "the store is being migrated", hostile} {
		if why != "the relay is starting" {
			f.front.SetReason(why)
		}
		quoted := string(testkit.Must(json.Marshal(why)))
		for _, tt := range []struct {
			method, path, body string
			status             int
			has                string
		}{
			{"GET", "/healthz", "", 200, `"ok":true`},
			{"HEAD", "/healthz", "", 200, ""},
			{"GET", "/readyz", "", 503, `"ok":false`},
			{"HEAD", "/readyz", "", 503, ""},
			{"GET", "/healthz?x=1", "", 503, `"code":"STARTING"`},
			{"POST", "/healthz", "{}", 503, `"code":"STARTING"`},
			{"GET", "/v2/relay/info", "", 503, `"code":"STARTING"`},
			{"POST", "/v2/relay/items", `{"items":[]}`, 503, `"code":"STARTING"`},
			{"POST", "/v2/relay/items", strings.Repeat("x", 1<<20), 503, `"code":"STARTING"`},
			{"GET", "/metrics", "", 503, `"code":"STARTING"`},
			{"PROPFIND", "/%00/../../etc", "", 503, `"code":"STARTING"`},
		} {
			status, h, text := f.sendRequest(tt.method, tt.path, strings.NewReader(tt.body))
			if status != tt.status || !strings.Contains(text, tt.has) {
				t.Errorf("%s %s: got %d, %q; want %d and %s", tt.method, tt.path, status, text, tt.status, tt.has)
			}
			if got := h.Get("Retry-After") != ""; got != (tt.status == 503) {
				t.Errorf("%s %s: Retry-After: got %v", tt.method, tt.path, got)
			}
			if tt.method == "HEAD" {
				continue
			}
			var doc struct {
				Error    string
				Problems []string
			}
			if err := json.Unmarshal([]byte(text), &doc); err != nil {
				t.Errorf("%s %s: got %q: %v", tt.method, tt.path, text, err)
			} else if got := append(doc.Problems, doc.Error)[0]; got != why {
				t.Errorf("%s %s: got reason %q; want %s", tt.method, tt.path, got, quoted)
			}
		}
	}
}

// After Open, the relay serves on the Front's port.
func TestFrontOpens(t *testing.T) {
	r := newRig(t)
	f := newFront(t, server.Timeouts{})
	if status, _, _ := f.sendRequest("GET", "/readyz", nil); status != 503 {
		t.Fatalf("before: got %d; want 503", status)
	}
	f.front.Open(r.server)
	if status, _, text := f.sendRequest("GET", "/readyz", nil); status != 200 || text != `{"ok":true,"problems":[]}` {
		t.Errorf("after: got %d, %q; want a relay that is ready", status, text)
	}
	if status, _, text := f.sendRequest("GET", "/v2/relay/items", nil); status != 401 {
		t.Errorf("after: got %d, %q; want 401 from the relay", status, text)
	}
}

func TestStoppingFrontIsNotReadyButServes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const rate, buffer = 1 << 20, 64 << 10
		r, _ := slowRig(t, rate, buffer)
		front, link := server.NewFront(server.FrontOptions{Linger: 2 * time.Second}), slowlink.New(rate, buffer)
		front.Open(r.server)
		s := relaytest.Serve(t, relaytest.AnyPort, func(ctx context.Context, l net.Listener) error {
			l.Close()
			return front.Serve(ctx, link)
		})
		client := &http.Client{Transport: &http.Transport{DialContext: link.Dial}}
		defer client.CloseIdleConnections()
		get := func(path string) (*http.Response, string) {
			resp := testkit.Must(client.Get(s.URL + path))
			defer resp.Body.Close()
			return resp, string(testkit.Must(io.ReadAll(resp.Body)))
		}

		s.BeginStop()
		synctest.Wait()
		resp, text := get("/readyz")
		testkit.Equal(t, "status of /readyz", resp.StatusCode, 503)
		testkit.Contains(t, "body of /readyz", text, "the replica is stopping")
		if resp, _ := get("/v2/relay/info"); resp.StatusCode != 200 || !resp.Close {
			t.Errorf("got %d, close %t; want 200 on a connection that closes", resp.StatusCode, resp.Close)
		}
	})
}

// The Front closes the connection of a client that never finishes its request. If only the
// body is missing, it sends a 503 first.
func TestFrontIsBounded(t *testing.T) {
	t.Parallel()
	for name, head := range map[string]string{
		"body never comes": "POST /v2/relay/items HTTP/1.1\r\nHost: x\r\nContent-Length: 100\r\n\r\n",
		"head never ends":  "GET /readyz HTTP/1.1\r\nHost: x\r\n",
	} {
		times := server.Timeouts{Drain: 20 * time.Millisecond, Header: time.Hour}
		if name == "head never ends" {
			times.Header = 200 * time.Millisecond
		}
		f := newFront(t, times)
		c := testkit.Must(net.Dial("tcp", f.Addr))
		testkit.NoError(t, c.SetDeadline(time.Now().Add(testkit.Timeout)))
		testkit.Must(io.WriteString(c, head))
		text, err := io.ReadAll(c) // ends when the front closes it
		if !closedByServer(err) {
			t.Errorf("%s: got %v; want the end of the connection", name, err)
		}
		if name == "body never comes" {
			testkit.Succeeds(t, name, err)
			testkit.HasPrefix(t, name, string(text), "HTTP/1.1 503 ")
		}
		c.Close()
	}
}
