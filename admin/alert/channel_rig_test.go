package alert_test

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
	"unicode"

	"github.com/agentmbx/agentmbx/admin/alert"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// marker is part of every URL, token and password in these tests. No error or listing may show it.
const marker = "hunter2hunter2"

var noon = time.Date(2026, 10, 2, 12, 0, 0, 0, time.UTC)

var backupFailed = alert.Message{
	ID: "01K6HZ3Q8N4T7V9W2X5Y8Z1A3B", Kind: "backup-failed", Subject: "backup", Text: "the backup failed: no space left on device",
	Relay: "https://relay.example.org", Alerts: 1, At: noon, Parts: 1,
}

// httpChannels lists the HTTP channel types, each with a settings template that takes a
// server's URL, and a response that confirms a part.
var httpChannels = []httpChannelType{
	{"webhook", `{"type":"webhook","url":"%s/hooks/` + marker + `","secret":"whsec_aHVudGVyMmh1bnRlcjJodW50ZXIyaHVudGVyMg=="}`, `{"queued":1}`},
	{"slack", `{"type":"slack","url":"%s/services/T0/B0/` + marker + `"}`, "ok"},
	{"discord", `{"type":"discord","url":"%s/api/webhooks/1/` + marker + `"}`, `{"id":"1290000000000000000","type":0,"content":"x"}`},
	{"telegram", `{"type":"telegram","url":"%s","token":"123:` + marker + `","chat_id":-1001}`, `{"ok":true,"result":{"message_id":7,"text":"x"}}`},
	{"ntfy", `{"type":"ntfy","url":"%s/` + marker + `","token":"tk_` + marker + `"}`, `{"id":"x1","time":1790942400,"event":"message","message":"x"}`},
}

type httpChannelType struct{ kind, settings, good string }

func httpChannelOf(t testing.TB, kind string) httpChannelType {
	t.Helper()
	i := slices.IndexFunc(httpChannels, func(h httpChannelType) bool { return h.kind == kind })
	if i < 0 {
		t.Fatalf("unknown channel type %q", kind)
	}
	return httpChannels[i]
}

// open returns the channel that settings describe.
func open(t testing.TB, settings string, o alert.ChannelOptions) alert.Channel {
	t.Helper()
	o.Timeout = cmp.Or(o.Timeout, testkit.Timeout)
	all, err := alert.NewChannels([]byte(`{"ops":`+settings+`}`), o)
	if err != nil {
		t.Fatalf("settings %s: %v", settings, err)
	}
	return all[0]
}

// mockService is a mock HTTP service that records the requests it receives.
type mockService struct {
	*httptest.Server
	mu       sync.Mutex
	received []*http.Request // the bodies are in bodies
	bodies   []string
}

// strayRequest matches what tests of other packages send to a port that their relay or host has
// given up, and that a mockService may get next.
var strayRequest = regexp.MustCompile(`^/(v[12]/|readyz|healthz|metrics)`)

func newMockService(t testing.TB, secure bool, reply http.HandlerFunc) *mockService {
	t.Helper()
	p := new(mockService)
	p.Server = httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strayRequest.MatchString(r.URL.Path) {
			http.NotFound(w, r)
			return
		}
		body, _ := io.ReadAll(r.Body)
		p.mu.Lock()
		p.received, p.bodies = append(p.received, r), append(p.bodies, string(body))
		p.mu.Unlock()
		reply(w, r)
	}))
	p.Config.ErrorLog = log.New(io.Discard, "", 0)
	if secure {
		p.EnableHTTP2 = true
		p.StartTLS()
	} else {
		p.Start()
	}
	t.Cleanup(p.Close)
	return p
}

func (p *mockService) count() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.received)
}

func (p *mockService) roots() *x509.CertPool {
	pool := x509.NewCertPool()
	pool.AddCert(p.Certificate())
	return pool
}

// respondWith returns a handler that responds with a status, a body and header name-value pairs.
func respondWith(status int, body string, header ...string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		for i := 0; i < len(header); i += 2 {
			w.Header().Set(header[i], header[i+1])
		}
		w.WriteHeader(status)
		io.WriteString(w, body)
	}
}

// respondRaw returns a handler that writes s to the connection and closes it.
func respondRaw(s string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		c := hijack(w)
		defer c.Close()
		io.WriteString(c, s)
	}
}

func hijack(w http.ResponseWriter) *net.TCPConn {
	c, _, err := w.(http.Hijacker).Hijack()
	if err != nil {
		panic(err)
	}
	return c.(*net.TCPConn)
}

// resultOf returns "sent" for a nil error and the error's class otherwise.
func resultOf(err error) string {
	if err == nil {
		return "sent"
	}
	return alert.ClassOf(err).String()
}

// checkSafeError checks that an error from Send is safe to store and show: it is a
// *SendError, has one line and contains no secret.
func checkSafeError(t testing.TB, c alert.Channel, err error) {
	t.Helper()
	var e *alert.SendError
	if err != nil && !errors.As(err, &e) {
		t.Errorf("got %v; want a *SendError", err)
	}
	for _, s := range []string{fmt.Sprint(err), fmt.Sprintf("%#v", err), fmt.Sprintf("%+v", []any{c}), c.To(), c.Name()} {
		if strings.Contains(s, marker) || strings.Contains(s, "aHVudGVyMm") {
			t.Errorf("got %q; want nothing of a secret", s)
		}
	}
	if s := fmt.Sprint(err); strings.ContainsFunc(s, func(r rune) bool { return !unicode.IsPrint(r) }) || len(s) > 400 {
		t.Errorf("got %q; want one line that can be shown", s)
	}
}

// sendUntil sends a message and cancels the send when on is closed.
func sendUntil(t testing.TB, c alert.Channel, on <-chan struct{}) error {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	go func() {
		select {
		case <-on:
			cancel()
		case <-ctx.Done():
		}
	}()
	return c.Send(ctx, backupFailed, 0, backupFailed.Text)
}
