package driver

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"io"
	"math"
	"net"
	"net/http"
	"sync"
	"syscall"
	"time"
)

const maxHeaderBytes = 64 << 10

// minEvicted is the idle time after which a relay near its connection limit may close a connection.
const minEvicted = 200 * time.Millisecond

// These are variables so that tests can change them.
var (
	maxIdle           = 4 * time.Second        // a relay closes idle connections after 5 s
	earlyResponseWait = 250 * time.Millisecond // for a response after a failed write
)

// Transport sends plain HTTP/1.1 requests to one server, without a proxy.
//
// It reads and writes in the caller's goroutine. http.Transport passes each request
// through two more goroutines, which takes CPU time from a server on the same machine.
// It never retries. Safe for concurrent use.
type Transport struct {
	Dial func(ctx context.Context, network, address string) (net.Conn, error)

	mu   sync.Mutex
	idle []*conn // the most recently used is last
}

type conn struct {
	net.Conn
	limit     io.LimitedReader // limits the response header
	reader    *bufio.Reader
	idleSince time.Time
}

var writers = sync.Pool{New: func() any { return bufio.NewWriterSize(nil, 64<<10) }}

// RoundTrip implements http.RoundTripper.
func (t *Transport) RoundTrip(r *http.Request) (*http.Response, error) {
	c, err := t.getConn(r)
	if err != nil {
		if r.Body != nil {
			_ = r.Body.Close()
		}
		return nil, err
	}
	ctx := r.Context()
	detach := context.AfterFunc(ctx, func() { _ = c.Close() })
	res, err := c.roundTrip(r)
	if err != nil {
		detach()
		_ = c.Close()
		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
		t.CloseIdleConnections() // if the server restarted, they are broken too
		return nil, err
	}
	res.Body = &body{Reader: res.Body, release: func(complete bool) {
		if detach() && complete && !res.Close && c.reader.Buffered() == 0 {
			t.putIdle(c)
		} else {
			_ = c.Close()
		}
	}}
	return res, nil
}

func (c *conn) roundTrip(r *http.Request) (*http.Response, error) {
	w := writers.Get().(*bufio.Writer)
	w.Reset(struct{ io.Writer }{c.Conn}) // hides ReadFrom, which allocates a buffer per call
	writeErr := errors.Join(r.Write(w), w.Flush())
	writers.Put(w)
	if writeErr != nil {
		// The server may have rejected the request and closed the connection without
		// reading the body. Its response is more useful than the write error.
		_ = c.SetReadDeadline(time.Now().Add(earlyResponseWait))
	}
	c.limit.N = maxHeaderBytes
	for {
		res, err := http.ReadResponse(c.reader, r)
		if err != nil {
			return nil, cmp.Or(writeErr, err)
		}
		if res.StatusCode >= http.StatusOK { // skip 1xx responses
			c.limit.N = math.MaxInt64
			res.Close = res.Close || writeErr != nil
			return res, nil
		}
	}
}

func (t *Transport) getConn(r *http.Request) (*conn, error) {
	if err := r.Context().Err(); err != nil {
		return nil, err
	}
	for c := t.popIdle(); c != nil; c = t.popIdle() {
		if c.isReusable() {
			return c, nil
		}
		_ = c.Close()
	}
	nc, err := t.Dial(r.Context(), "tcp", net.JoinHostPort(r.URL.Hostname(), cmp.Or(r.URL.Port(), "80")))
	if err != nil {
		return nil, err
	}
	c := &conn{Conn: nc, limit: io.LimitedReader{R: nc}}
	c.reader = bufio.NewReaderSize(&c.limit, 8<<10)
	return c, nil
}

// isOpen reports whether an idle connection has received nothing, not even its end. http.Transport
// has a goroutine that notices that.
func (c *conn) isOpen() bool {
	socket, ok := c.Conn.(syscall.Conn)
	if !ok {
		return true
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return false
	}
	var errPeek error
	err = raw.Control(func(fd uintptr) { _, _, errPeek = syscall.Recvfrom(int(fd), make([]byte, 1), syscall.MSG_PEEK) })
	return err == nil && errors.Is(errPeek, syscall.EAGAIN)
}

func (t *Transport) popIdle() (c *conn) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if last := len(t.idle) - 1; last >= 0 {
		c, t.idle = t.idle[last], t.idle[:last]
	}
	return c
}

func (t *Transport) putIdle(c *conn) {
	c.idleSince = time.Now()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.idle = append(t.idle, c)
}

// CloseIdleConnections closes the connections that are not in use.
func (t *Transport) CloseIdleConnections() {
	for c := t.popIdle(); c != nil; c = t.popIdle() {
		_ = c.Close()
	}
}

// body releases its connection when it is closed.
type body struct {
	io.Reader
	complete bool // read to the end, so the connection can be reused
	release  func(complete bool)
}

func (b *body) Read(p []byte) (int, error) {
	n, err := b.Reader.Read(p)
	b.complete = err == io.EOF
	return n, err
}

func (b *body) Close() error {
	if b.release != nil {
		b.release(b.complete)
		b.release = nil
	}
	return nil
}

// isReusable reports whether the idle connection can carry another request.
func (c *conn) isReusable() bool {
	idle := time.Since(c.idleSince)
	if idle >= maxIdle {
		return false
	}
	return idle < minEvicted || c.isOpen()
}
