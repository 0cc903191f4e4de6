package connlimit

import (
	"bytes"
	"crypto/tls"
	"errors"
	"io"
	"math"
	"net"
	"slices"
	"sync/atomic"
	"time"
)

// A client counts as stalled when the server has waited stallTime for it. Each byte of a body
// or response postpones that by byteTime, but never to more than maxCredit from now.
const (
	stallTime = 2 * time.Second
	byteTime  = time.Second / (8 << 10)
	maxCredit = 10 * time.Second
	never     = math.MaxInt64
)

// maxHeaderLines bounds an unfinished header, because a short line takes twenty times its
// size once it is parsed.
const maxHeaderLines = 200

var errHeaderLines = errors.New("the request header has too many lines")

var start = time.Now()

// sinceStart reads the monotonic clock.
func sinceStart() time.Duration { return time.Since(start) }

// Conn is a connection from a [Listener]. The methods that it adds to net.Conn do nothing
// on a nil Conn, so a handler also works without a Listener.
type Conn struct {
	net.Conn
	listener *Listener
	stallsAt atomic.Int64 // a value of sinceStart, or never
	inCalls  atomic.Int32 // reads and writes in progress; with none, the delay is the server's

	inHeader    bool
	headerLines int
	received    int // bytes of the current request
	bulky       atomic.Bool

	expectsMore bool // see ExpectMore
	kept        int  // responses while the server was near its connection limit

	parked             Request // see Park
	closesAfterParking bool
	unread             []byte // Read returns these bytes first
	unmatched          string // while Write drops a header, the rest of headerEnd
}

// floodStallTime replaces stallTime while stalled clients are being closed, so that the
// kernel's queue keeps moving. A queued client has already had time to send its request.
func (c *Conn) floodStallTime() time.Duration {
	if c.IsTLS() { // the handshake still takes round trips
		return stallTime / 2
	}
	return stallTime / 8
}

// Working records that the client is waiting for the server, so it cannot stall.
func (c *Conn) Working() {
	if c != nil {
		c.stallsAt.Store(never)
	}
}

// AwaitClient records that the server starts to wait for the client to send or receive.
func (c *Conn) AwaitClient() {
	if c != nil {
		c.stallsAt.Store(int64(sinceStart() + stallTime))
	}
}

// Stalled reports whether the server has been waiting too long for the client.
func (c *Conn) Stalled() bool {
	return c != nil && c.stallsAt.Load() < int64(sinceStart()) && c.inCalls.Load() > 0
}

// Crowded reports whether the server should give up this connection soon, because it is
// stopping or has more than three quarters of its limit.
func (c *Conn) Crowded() bool {
	if c == nil {
		return false
	}
	l := c.listener
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.draining || len(l.active) > l.limit()*3/4
}

// maxSeries is how many responses may keep a connection open on a crowded server.
const maxSeries = 16

// ExpectMore records that the client will send further requests without a pause.
func (c *Conn) ExpectMore() {
	if c != nil {
		c.expectsMore = true
	}
}

// ShouldClose reports whether the current response should close the connection. That is the case near
// the connection limit, unless the client is in a series of requests, each of which would queue for a new connection.
func (c *Conn) ShouldClose() bool {
	if !c.Crowded() {
		return false
	}
	c.listener.mu.Lock()
	defer c.listener.mu.Unlock()
	c.kept++
	return !c.expectsMore || c.kept > maxSeries || c.listener.draining
}

// Queued returns how long ago the last bytes of the present request arrived, or 0 if that is unknown. It
// includes the time in the kernel's queue of connections.
func (c *Conn) Queued() time.Duration {
	if c == nil {
		return 0
	}
	tcp, ok := c.socket().(*net.TCPConn)
	if !ok {
		return 0
	}
	return sinceLastData(tcp)
}

// IsTLS replaces http.Request.TLS, which the server does not set for a Conn.
func (c *Conn) IsTLS() (ok bool) {
	if c != nil {
		_, ok = c.Conn.(*tls.Conn)
	}
	return ok
}

func (c *Conn) Read(b []byte) (n int, err error) {
	if len(c.unread) > 0 {
		n = copy(b, c.unread)
		c.unread = c.unread[n:]
		return n, nil
	}
	if c.headerLines > maxHeaderLines { // the header continues, so none of those lines were the body's
		return 0, errHeaderLines
	}
	c.inCalls.Add(1)
	defer c.inCalls.Add(-1)
	n, err = c.Conn.Read(b)
	if c.received += n; c.received > maxLeanRequest && c.IsTLS() {
		c.bulky.Store(true)
	}
	if c.inHeader {
		c.headerLines += bytes.Count(b[:n], []byte{'\n'})
	} else {
		c.addProgress(n)
	}
	if plain, ok := errors.AsType[tls.RecordHeaderError](err); ok && plain.Conn != nil {
		// The same response as from net/http. The connection fails whether or not it arrives.
		_, _ = io.WriteString(plain.Conn, "HTTP/1.0 400 Bad Request\r\n\r\nClient sent an HTTP request to an HTTPS server.\n")
		c.closeSocket()
	}
	return n, err
}

func (c *Conn) Write(b []byte) (written int, err error) {
	c.inCalls.Add(1)
	defer c.inCalls.Add(-1)
	body := c.dropHeader(b)
	written = len(b) - len(body)
	for piece := range slices.Chunk(body, maxWrite) {
		n, err := c.Conn.Write(piece)
		c.addProgress(n)
		written += n
		if err != nil {
			return written, err
		}
	}
	return written, nil
}

func (c *Conn) addProgress(n int) {
	if at := c.stallsAt.Load(); at != never {
		c.stallsAt.CompareAndSwap(at, int64(min(time.Duration(at)+time.Duration(n)*byteTime, sinceStart()+maxCredit)))
	}
}

// CloseWrite lets the server end a response without resetting a client that is still sending.
func (c *Conn) CloseWrite() error {
	if inner, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return inner.CloseWrite()
	}
	return nil
}
