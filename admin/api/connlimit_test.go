package api

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// queuedListener accepts the connections sent to conns. Sending nil makes Accept fail.
type queuedListener struct{ conns chan net.Conn }

func (q *queuedListener) Accept() (net.Conn, error) {
	if c := <-q.conns; c != nil {
		return c, nil
	}
	return nil, net.ErrClosed
}

func (q *queuedListener) Close() error   { return nil }
func (q *queuedListener) Addr() net.Addr { return &net.TCPAddr{} }

// connFrom is one end of a pipe with a fake remote address.
type connFrom struct {
	net.Conn
	at string
}

func (f connFrom) RemoteAddr() net.Addr {
	a, err := net.ResolveTCPAddr("tcp", f.at)
	if err != nil {
		panic(err)
	}
	return a
}

// limiterRig feeds test connections to a connLimiter.
type limiterRig struct {
	*connLimiter
	t *testing.T
}

func newLimiterRig(t *testing.T, all, each int, blocked func(string) bool) limiterRig {
	return limiterRig{newConnLimiter(&queuedListener{make(chan net.Conn, 1)}, all, each, blocked), t}
}

// connect reports whether the limiter accepts a connection from an address.
func (r limiterRig) connect(at string) (c *limitedConn, in bool) {
	r.t.Helper()
	ours, theirs := net.Pipe()
	q := r.Listener.(*queuedListener)
	q.conns <- connFrom{ours, at}
	let := make(chan net.Conn, 1)
	go func() {
		c, _ := r.Accept()
		let <- c
	}()
	hungUp := make(chan struct{})
	go func() {
		_, _ = theirs.Read(make([]byte, 1))
		close(hungUp)
	}()
	select {
	case c := <-let:
		return c.(*limitedConn), true
	case <-hungUp:
		q.conns <- nil
		<-let
		return nil, false
	}
}

// Connections are limited per address and in total. An authenticated connection counts only
// towards the total, and closing a connection frees its slot.
func TestConnLimiter(t *testing.T) {
	t.Parallel()
	h := newLimiterRig(t, 5, 2, func(at string) bool { return at == "198.51.100.1" })
	want := func(at string, want bool) *limitedConn {
		t.Helper()
		c, got := h.connect(at)
		if got != want {
			t.Fatalf("%s: accepted %v; want %v", at, got, want)
		}
		return c
	}
	first := want("192.0.2.1:1", true)
	want("192.0.2.1:2", true)
	want("192.0.2.1:3", false)
	want("[::ffff:192.0.2.1]:4", false)
	want("198.51.100.1:1", false)
	first.setState(connAuthenticated)
	first.setState(connAuthenticated)
	want("192.0.2.1:5", true)
	want("192.0.2.1:6", false)
	for range 2 {
		_ = first.Close()
	}
	want("192.0.2.1:7", false) // a slot is never freed twice
	want("[2001:db8::1]:1", true)
	want("[2001:db8::2]:1", true)
	want("[2001:db8::3]:1", false) // a /64 counts as one address
	last := want("192.0.2.3:1", true)
	want("192.0.2.4:1", false) // the total limit is reached
	if err := last.Close(); err != nil {
		t.Fatal(err)
	}
	want("192.0.2.4:1", true)
}

func TestOneAddressCannotExhaustConnections(t *testing.T) {
	t.Parallel()
	_, address := startListener(t, func(d *TCPServer) {
		d.timeouts = defaultTimeouts
		d.timeouts.header, d.timeouts.idle = time.Hour, time.Hour // so that only the limit closes a connection
	})
	var client *Client
	for range maxAnonymousConns + 2 { // authenticated connections stay open but do not count
		client = remote(t, "http://"+address, fullToken)
		if _, err := client.Status(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	var held []net.Conn
	for range maxConns + maxAnonymousConns {
		c, err := net.Dial("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		held = append(held, c)
	}
	defer func() {
		for _, c := range held {
			c.Close()
		}
	}()
	blocked, deadline := 0, time.Now().Add(testkit.Timeout)
	for _, c := range held[maxAnonymousConns:] { // connections over the address's limit are closed at once
		if err := c.SetReadDeadline(deadline); err != nil {
			t.Fatal(err)
		}
		if _, err := c.Read(make([]byte, 1)); err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
			blocked++
		}
	}
	if blocked != maxConns {
		t.Errorf("got %d connections closed at once; want %d", blocked, maxConns)
	}
	if _, err := client.Status(t.Context()); err != nil {
		t.Errorf("with a connection of its own: got %v; want nil", err)
	}
}

// After too many failed attempts, connections from that address are closed without a response.
func TestRateLimitedAddressIsDisconnected(t *testing.T) {
	t.Parallel()
	_, address := startListener(t, func(d *TCPServer) { d.Now = testkit.NewClock(time.Now()).Now })
	for i := range maxFailures {
		_, err := remote(t, "http://"+address, "a-guess-that-is-wrong").Status(t.Context())
		if err == nil || !strings.Contains(err.Error(), "missing or wrong admin token") {
			t.Fatalf("try %d: got %v; want a refusal", i, err)
		}
	}
	c, err := net.Dial("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if b, err := io.ReadAll(c); len(b) > 0 {
		t.Errorf("got %q, %v; want it closed without a response", b, err)
	}
	_, err = remote(t, "http://"+address, fullToken).Status(t.Context())
	if err == nil || errors.Is(err, ErrNotRunning) || !strings.Contains(err.Error(), "repeated wrong tokens") {
		t.Errorf("got %v; want an error that suggests the cause", err)
	}
}

// failingListener's Accept returns err for the next left calls.
type failingListener struct {
	*pipeListener
	left int
	err  error
}

func (f *failingListener) Accept() (net.Conn, error) {
	if f.left > 0 {
		f.left--
		return nil, &net.OpError{Op: "accept", Net: "tcp", Err: f.err}
	}
	return f.pipeListener.Accept()
}

// When Accept fails, the server logs once a minute and keeps retrying. It serves again once
// Accept recovers, and still stops promptly.
func TestAcceptThatFails(t *testing.T) {
	t.Parallel()
	for _, e := range []error{syscall.EMFILE, syscall.ENFILE, syscall.ENOBUFS, syscall.ENOMEM, syscall.ECONNABORTED, syscall.EPERM, syscall.EPROTO} {
		for _, stays := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				var lines bytes.Buffer
				log := slog.New(slog.NewTextHandler(&lines, &slog.HandlerOptions{Level: slog.LevelWarn}))
				l := &failingListener{&pipeListener{conns: make(chan net.Conn), closed: make(chan struct{})}, 150, e}
				if stays {
					l.left = 1 << 30
				}
				ctx, cancel := context.WithCancel(t.Context())
				done := make(chan error, 1)
				go func() {
					done <- serve(ctx, l, newHandler(&fake{}, log, defaultTimeouts), log, slog.LevelDebug, defaultTimeouts)
				}()
				synctest.Sleep(150*time.Second + time.Millisecond) // synctest's fake clock
				if n := strings.Count(lines.String(), "\n"); n < 2 || n > 3 || !strings.Contains(lines.String(), e.Error()) {
					t.Errorf("%v: got %d lines, %.300q; want one a minute", e, n, lines.String())
				}
				if !stays {
					ours, theirs := net.Pipe()
					l.conns <- theirs
					go func() { _, _ = fmt.Fprint(ours, "GET /v1/status HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n") }()
					if b, err := io.ReadAll(ours); err != nil || !strings.HasPrefix(string(b), fmt.Sprintf("HTTP/1.1 %d", http.StatusOK)) {
						t.Errorf("%v: got %.100q, %v; want a response", e, b, err)
					}
				}
				at := time.Now()
				cancel()
				if err := <-done; err != nil || time.Since(at) > 100*time.Millisecond {
					t.Errorf("%v: got %v after %s; want a stop at once", e, err, time.Since(at))
				}
			})
		}
	}
}
