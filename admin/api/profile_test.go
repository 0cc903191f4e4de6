package api

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"runtime/trace"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// page is a fake metrics handler.
var page = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte("agentmbx_up 1\n")) })

// overSocket serves a fake on a socket until the test ends. call sends a request to it.
func overSocket(t *testing.T, metrics http.Handler) (dir string, call func(method, path string) (int, string)) {
	t.Helper()
	dir = t.TempDir()
	l, err := Listen(dir)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- Serve(ctx, l, &fake{}, metrics, slog.New(slog.DiscardHandler)) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) { return dialSocket(ctx, dir) }}}
	return dir, func(method, path string) (int, string) { return request(t, client, method, "http://relay"+path, "") }
}

func request(t *testing.T, c *http.Client, method, url, token string) (int, string) {
	t.Helper()
	q, err := http.NewRequest(method, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	if token != "" {
		q.Header.Set("Authorization", "Bearer "+token)
	}
	res, err := c.Do(q)
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	b, err := io.ReadAll(res.Body)
	if err != nil {
		t.Fatal(err)
	}
	return res.StatusCode, string(b)
}

// Read access is enough to scrape metrics. If metrics are off, the error says so.
func TestMetricsOverTheAdminAPI(t *testing.T) {
	t.Parallel()
	_, call := overSocket(t, page)
	if status, body := call("GET", "/metrics"); status != 200 || body != "agentmbx_up 1\n" {
		t.Errorf("socket: got %d %s; want the page", status, body)
	}
	if status, body := call("HEAD", "/metrics"); status != 200 || body != "" {
		t.Errorf("HEAD: got %d %q; want 200", status, body)
	}
	if status, _ := call("POST", "/metrics"); status != 404 {
		t.Errorf("POST: got %d; want 404", status)
	}
	_, off := overSocket(t, nil)
	if status, body := off("GET", "/metrics"); status != 404 || !strings.Contains(body, "metrics are off") {
		t.Errorf("off: got %d %s; want 404 and why", status, body)
	}
	_, address := startListener(t, func(d *TCPServer) { d.Metrics = page })
	for _, tt := range []struct {
		token  string
		status int
	}{{fullToken, 200}, {readOnlyToken, 200}, {"", 401}, {"a-token-of-another-relay", 401}} {
		if status, body := request(t, http.DefaultClient, "GET", "http://"+address+"/metrics", tt.token); status != tt.status || strings.Contains(body, "agentmbx_up") != (status == 200) {
			t.Errorf("over TCP with %q: got %d %s; want %d", tt.token, status, body, tt.status)
		}
	}
	_, address = startListener(t, nil)
	if status, body := request(t, http.DefaultClient, "GET", "http://"+address+"/metrics", readOnlyToken); status != 404 || !strings.Contains(body, "metrics are off") {
		t.Errorf("off, over TCP: got %d %s; want 404 and why", status, body)
	}
}

func TestProfiles(t *testing.T) {
	t.Parallel()
	dir, call := overSocket(t, nil)
	for _, kind := range ProfileKinds {
		var b bytes.Buffer
		err := At(dir).Profile(t.Context(), kind, time.Second, &b)
		begins := "\x1f\x8b" // pprof profiles are gzipped
		switch kind {
		case "trace":
			begins = "go 1."
		case "stacks":
			begins = "goroutine "
		}
		if err != nil || !strings.HasPrefix(b.String(), begins) {
			t.Errorf("%s: got %v and %.20q; want a profile", kind, err, b.String())
		}
	}
	for path, status := range map[string]int{
		"/debug/pprof/profile?seconds=0": 400, "/debug/pprof/cpu?seconds=301": 400, "/debug/pprof/cpu?seconds=x": 400, "/debug/pprof/trace?seconds=-1": 400,
		"/debug/pprof/": 400, "/debug/pprof/cmdline": 400, "/debug/pprof/../v1/status": 301, "/debug/pprof": 404,
	} {
		if got, body := call("GET", path); got != status && !(status == 301 && got >= 400) {
			t.Errorf("%s: got %d %.100s; want %d", path, got, body, status)
		}
	}
	if status, _ := call("POST", "/debug/pprof/heap"); status != 404 {
		t.Errorf("POST: got %d; want 404", status)
	}
}

// Only one trace runs at a time, and it stops when its client disconnects.
func TestOneProfileAtATime(t *testing.T) {
	dir, call := overSocket(t, nil)
	ctx, cancel := context.WithCancel(t.Context())
	first := make(chan error, 1)
	go func() { first <- At(dir).Profile(ctx, "trace", MaxProfile, io.Discard) }()
	testkit.WaitUntil(t, "the trace starts", trace.IsEnabled)
	if status, body := call("GET", "/debug/pprof/trace?seconds=1"); status != 409 || !strings.Contains(body, "REFUSED") {
		t.Errorf("a second: got %d %.100s; want 409", status, body)
	}
	cancel()
	if err := <-first; !errors.Is(err, context.Canceled) {
		t.Errorf("the first: got %v; want context.Canceled", err)
	}
	testkit.WaitUntil(t, "the trace stops", func() bool { return !trace.IsEnabled() })
}

func TestNoProfilesOverTCP(t *testing.T) {
	t.Parallel()
	_, address := startListener(t, func(d *TCPServer) { d.Metrics = page })
	for _, path := range []string{"/debug/pprof/", "/debug/pprof/heap", "/debug/pprof/profile?seconds=1", "/debug/pprof/cpu", "/debug/pprof/trace", "/debug/pprof/cmdline", "/debug/pprof/stacks"} {
		if status, body := request(t, http.DefaultClient, "GET", "http://"+address+path, fullToken); status != 404 || strings.Contains(body, "\x1f\x8b") {
			t.Errorf("%s: got %d %.20q; want 404", path, status, body)
		}
	}
}
