package alert_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin/alert"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

const page = "<!doctype html><html><title>Bad gateway " + marker + "</title></html>"

// Each channel classifies each kind of bad response correctly and sends exactly one request.
//
//test:slow
func TestEveryChannelAgainstEveryMisbehaviour(t *testing.T) {
	t.Parallel()
	const sent, doubtful, notSent, fatal = "sent", "doubtful", "not sent", "fatal"
	for _, c := range []struct {
		name   string
		answer func(good string) http.HandlerFunc
		want   string
		hook   string        // the result for a webhook, which expects no particular body, if it differs
		wait   time.Duration // RetryAfter
	}{
		{"its good answer", func(good string) http.HandlerFunc { return respondWith(200, good) }, sent, "", 0},
		{"resets", always(resets), doubtful, "", 0},
		{"closes", always(respondRaw("")), doubtful, "", 0},
		{"half a header", always(respondRaw("HTTP/1.1 200 OK\r\nContent-")), doubtful, "", 0},
		{"half an answer", func(good string) http.HandlerFunc {
			return respondRaw(fmt.Sprintf("HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s", len(good)+1, good))
		}, doubtful, "", 0},
		{"chunks that break off", func(good string) http.HandlerFunc {
			return respondRaw(fmt.Sprintf("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n%x\r\n%s\r\n", len(good), good))
		}, doubtful, "", 0},
		{"no http", always(respondRaw("220 mail.example.org " + marker + "\r\n")), doubtful, "", 0},
		{"a header without end", always(respondRaw("HTTP/1.1 200 OK\r\nX: " + strings.Repeat("x", 1<<20))), doubtful, "", 0},
		{"another protocol", always(respondRaw("HTTP/1.1 101 X\r\nUpgrade: x\r\nConnection: upgrade\r\n\r\n")), doubtful, "", 0},
		{"10 MB", always(respondWith(200, strings.Repeat("ok ", 10<<20/3))), doubtful, "", 0},
		{"a page", always(respondWith(200, page)), doubtful, "", 0},
		{"nothing", always(respondWith(200, "")), doubtful, sent, 0},
		{"no content", always(respondWith(204, "")), doubtful, sent, 0},
		{"somebody else's yes", always(respondWith(200, `{"status":"fine"}`)), doubtful, sent, 0},
		{"500", always(respondWith(500, "")), doubtful, "", 0},
		{"502 with a page", always(respondWith(502, page)), doubtful, "", 0},
		{"503 for a while", always(respondWith(503, "", "Retry-After", "5")), doubtful, "", 0},
		{"408", always(respondWith(408, "")), doubtful, "", 0},
		{"409", always(respondWith(409, "")), doubtful, "", 0},
		{"429 with seconds", always(respondWith(429, "", "Retry-After", "7")), notSent, "", 7 * time.Second},
		{"429 with a date", always(respondWith(429, "", "Retry-After", "Fri, 02 Oct 2026 12:02:00 GMT", "Date", "Fri, 02 Oct 2026 12:00:30 GMT")), notSent, "", 90 * time.Second},
		{"429 with a date gone by", always(respondWith(429, "", "Retry-After", "Fri, 02 Oct 2020 12:02:00 GMT")), notSent, "", 0},
		{"429 for a year", always(respondWith(429, "", "Retry-After", "31536000")), notSent, "", time.Hour},
		{"429 for ever", always(respondWith(429, "", "Retry-After", "99999999999999999999999")), notSent, "", time.Hour},
		{"429 with nonsense", always(respondWith(429, page, "Retry-After", "-3 soon")), notSent, "", 0},
		{"301", always(respondWith(301, "", "Location", "/elsewhere")), notSent, "", 0},
		{"302", always(respondWith(302, "", "Location", "/thanks")), doubtful, "", 0},
		{"303", always(respondWith(303, "", "Location", "/thanks")), doubtful, "", 0},
		{"307", always(respondWith(307, "", "Location", "/elsewhere")), notSent, "", 0},
		{"308 to nowhere", always(respondWith(308, "", "Location", "http://%zz")), notSent, "", 0},
		{"400", always(respondWith(400, "")), notSent, "", 0},
		{"413 that breaks off", always(respondRaw("HTTP/1.1 413 X\r\nContent-Length: 9\r\n\r\n<")), notSent, "", 0},
		{"a proxy's 403", always(respondWith(403, page)), notSent, fatal, 0},
		{"a proxy's 404", always(respondWith(404, "404 page not found")), notSent, fatal, 0},
	} {
		for _, h := range httpChannels {
			t.Run(c.name+"/"+h.kind, func(t *testing.T) {
				t.Parallel()
				p := newMockService(t, false, c.answer(h.good))
				ch := open(t, fmt.Sprintf(h.settings, p.URL), alert.ChannelOptions{})
				want := c.want
				if h.kind == "webhook" && c.hook != "" {
					want = c.hook
				}
				err := ch.Send(t.Context(), backupFailed, 0, backupFailed.Text)
				if got := resultOf(err); got != want {
					t.Errorf("got %s (%v); want %s", got, err, want)
				}
				var e *alert.SendError
				if errors.As(err, &e) && e.RetryAfter != c.wait {
					t.Errorf("got a wait of %v; want %v", e.RetryAfter, c.wait)
				}
				if n := p.count(); n != 1 {
					t.Errorf("got %d requests; want 1", n)
				}
				checkSafeError(t, ch, err)
			})
		}
	}
}

func always(h http.HandlerFunc) func(string) http.HandlerFunc {
	return func(string) http.HandlerFunc { return h }
}

func resets(w http.ResponseWriter, _ *http.Request) {
	c := hijack(w)
	c.SetLinger(0)
	c.Close()
}

// Send returns when its context ends, wherever the server stalls.
//
//test:slow
func TestStalledServer(t *testing.T) {
	t.Parallel()
	for _, h := range httpChannels {
		for name, begin := range map[string]string{"": "", "an answer": "HTTP/1.1 200 OK\r\nContent-Length: 100000\r\n\r\n", "a refusal": "HTTP/1.1 429 X\r\nContent-Length: 100000\r\n\r\n"} {
			t.Run(h.kind+"/"+name, func(t *testing.T) {
				t.Parallel()
				waiting := make(chan struct{})
				p := newMockService(t, false, func(w http.ResponseWriter, r *http.Request) {
					c := hijack(w)
					defer c.Close()
					io.WriteString(c, begin)
					for i := 0; begin != ""; i++ { // send the body slowly
						if _, err := io.WriteString(c, " "); err != nil {
							return
						}
						if i == 50 {
							break
						}
					}
					close(waiting)
					io.Copy(io.Discard, c) // until the client gives up
				})
				ch := open(t, fmt.Sprintf(h.settings, p.URL), alert.ChannelOptions{})
				err := sendUntil(t, ch, waiting)
				// A status counts even if the body is slow, but the send may be cancelled
				// before the status arrives.
				if got := resultOf(err); got != "doubtful" && (name != "a refusal" || got != "not sent") {
					t.Errorf("got %s (%v); want doubtful", got, err)
				}
				checkSafeError(t, ch, err)
			})
		}
	}
}

func TestSendTimesOut(t *testing.T) {
	t.Parallel()
	p := newMockService(t, false, func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	var sends sync.WaitGroup
	for _, h := range httpChannels {
		settings := fmt.Sprintf(h.settings, p.URL)
		quick := open(t, settings, alert.ChannelOptions{Timeout: time.Second})
		patient := open(t, settings, alert.ChannelOptions{Timeout: 20 * time.Second})
		sends.Go(func() {
			err := quick.Send(t.Context(), backupFailed, 0, "x")
			if resultOf(err) == "not sent" { // a slow machine may not have connected in time
				err = patient.Send(t.Context(), backupFailed, 0, "x")
			}
			if got := fmt.Sprint(resultOf(err), ": ", err); got != "doubtful: no response: timed out" {
				t.Errorf("%s: got %q; want it doubtful after its time", h.kind, got)
			}
		})
	}
	sends.Wait()
}

// A reset after the request was written is doubtful, because the server may have read it.
func TestResetBeforeReading(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			tcp := c.(*net.TCPConn)
			rc, _ := tcp.SyscallConn()
			_ = rc.Read(func(fd uintptr) bool { // wait for data without reading it
				_, _, err := syscall.Recvfrom(int(fd), make([]byte, 1), syscall.MSG_PEEK)
				return !errors.Is(err, syscall.EAGAIN)
			})
			tcp.SetLinger(0)
			tcp.Close()
		}
	}()
	for _, h := range httpChannels {
		ch := open(t, fmt.Sprintf(h.settings, "http://"+l.Addr().String()), alert.ChannelOptions{})
		err := ch.Send(t.Context(), backupFailed, 0, "x")
		if got := resultOf(err); got != "doubtful" {
			t.Errorf("%s: got %s (%v); want doubtful", h.kind, got, err)
		}
		checkSafeError(t, ch, err)
	}
}

// If no connection was established, the part was provably not sent.
func TestConnectFailureIsNotSent(t *testing.T) {
	t.Parallel()
	plain := newMockService(t, false, respondWith(200, "ok"))
	secure := newMockService(t, true, respondWith(200, "ok"))
	gone := testkit.RefusingAddr(t)
	cancelled, cancel := context.WithCancel(t.Context())
	cancel()
	proxy := func(status int) func(*http.Request) (*url.URL, error) {
		u, _ := url.Parse(newMockService(t, false, respondWith(status, page)).URL)
		u.User = url.UserPassword("ann", marker)
		return func(*http.Request) (*url.URL, error) { return u, nil }
	}
	for _, c := range []struct {
		name, url, want string
		ctx             context.Context
		o               alert.ChannelOptions
	}{
		{"nobody listens", "http://" + gone, "cannot connect: connection refused", t.Context(), alert.ChannelOptions{}},
		{"no such name", "https://no..name", "cannot connect: DNS lookup failed", t.Context(), alert.ChannelOptions{}},
		{"a certificate of nobody", secure.URL, "cannot connect: the server's certificate failed verification", t.Context(), alert.ChannelOptions{}},
		{"a certificate of another", strings.Replace(secure.URL, "127.0.0.1", "localhost", 1), "cannot connect: the server's certificate failed verification", t.Context(), alert.ChannelOptions{Roots: secure.roots()}},
		{"plain HTTP behind https", strings.Replace(plain.URL, "http:", "https:", 1), "cannot connect: the server did not respond with TLS", t.Context(), alert.ChannelOptions{}},
		{"over before it began", plain.URL, "cannot connect: interrupted", cancelled, alert.ChannelOptions{}},
		{"a proxy that requires a password", secure.URL, "the proxy returned 407 Proxy Authentication Required: check the user name and password in the proxy variable", t.Context(), alert.ChannelOptions{Proxy: proxy(407)}},
		{"a proxy that finds nobody", secure.URL, "the proxy returned 502 Bad Gateway: check that it allows and can reach this host and port, or add the host to NO_PROXY", t.Context(), alert.ChannelOptions{Proxy: proxy(502)}},
		{"a proxy that is gone", secure.URL, "cannot connect to the proxy: check that it is running, or add the host to NO_PROXY", t.Context(), alert.ChannelOptions{
			Proxy: func(*http.Request) (*url.URL, error) {
				return url.Parse("http://ann:" + marker + "@" + gone)
			}}},
		{"a proxy that is none", secure.URL, "cannot connect: the proxy setting is not a URL", t.Context(), alert.ChannelOptions{
			Proxy: func(*http.Request) (*url.URL, error) { return nil, errors.New("invalid proxy address " + marker) }}},
	} {
		for _, h := range httpChannels {
			ch := open(t, fmt.Sprintf(h.settings, c.url), c.o)
			err := ch.Send(c.ctx, backupFailed, 0, "x")
			if got := fmt.Sprint(resultOf(err), ": ", err); got != "not sent: "+c.want {
				t.Errorf("%s, %s: got %q; want it not sent: %s", c.name, h.kind, got, c.want)
			}
			checkSafeError(t, ch, err)
		}
	}
	if n := plain.count() + secure.count(); n != 0 {
		t.Errorf("got %d requests; want none", n)
	}
}

// A server that accepts the connection but never completes the handshake has received nothing.
func TestServerWithoutTLSHandshake(t *testing.T) {
	t.Parallel()
	for _, h := range httpChannels {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		accepted := make(chan struct{})
		go func() {
			if c, err := l.Accept(); err == nil {
				defer c.Close()
				close(accepted)
				io.Copy(io.Discard, c)
			}
		}()
		ch := open(t, fmt.Sprintf(h.settings, "https://"+l.Addr().String()), alert.ChannelOptions{})
		if got := fmt.Sprint(resultOf(sendUntil(t, ch, accepted))); got != "not sent" {
			t.Errorf("%s: got %s; want not sent", h.kind, got)
		}
	}
}

// The transport never repeats a request, even if the server offers keep-alive and HTTP/2
// and aborts every second request.
func TestNoRequestIsRepeated(t *testing.T) {
	t.Parallel()
	for _, h := range httpChannels {
		t.Run(h.kind, func(t *testing.T) {
			t.Parallel()
			var mu sync.Mutex
			n := 0
			p := newMockService(t, true, func(w http.ResponseWriter, r *http.Request) {
				mu.Lock()
				defer mu.Unlock()
				if n++; n%2 == 0 {
					panic(http.ErrAbortHandler)
				}
				respondWith(200, h.good)(w, r)
			})
			ch := open(t, fmt.Sprintf(h.settings, p.URL), alert.ChannelOptions{Roots: p.roots()})
			for i := range 6 {
				want := []string{"sent", "doubtful"}[i%2]
				if err := ch.Send(t.Context(), backupFailed, 0, "x"); resultOf(err) != want {
					t.Errorf("send %d: got %v; want %s", i, err, want)
				}
			}
			if p.count() != 6 {
				t.Errorf("got %d requests; want 6", p.count())
			}
			for _, r := range p.received {
				if r.Proto != "HTTP/1.1" {
					t.Errorf("got %s; want HTTP/1.1", r.Proto)
				}
			}
		})
	}
}
