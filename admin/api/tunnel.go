package api

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
)

// pingTimeout is how long a tunnel may be silent before a ping, and then before the reply. Both
// together are shorter than callTimeout, so a call on a dead link reports the real cause.
const pingTimeout = 12 * time.Second

// OpenStream connects to a [Bridge] on another machine. ctx limits only the attempt, and the stream
// may be closed more than once. An error without a kind counts as [ErrNotRunning].
type OpenStream func(ctx context.Context) (io.ReadWriteCloser, error)

// Tunnel returns a client for the relay behind a [Bridge]. All calls share one stream, which
// the first call opens, and the next call replaces if it has ended. No call is ever sent
// twice. The caller must close the client.
func Tunnel(location string, open OpenStream) *Client {
	t := &tunnel{location: location, open: open, lock: make(chan struct{}, 1)}
	t.lifetime, t.end = context.WithCancel(context.Background())
	return &Client{base: "http://relay", location: location, tunnel: t, http: http.Client{Transport: t}}
}

// Connect opens the stream of a [Tunnel] with open instead of its own function, and without a call's
// time limit. That allows open to prompt the user.
func (c *Client) Connect(ctx context.Context, open OpenStream) error {
	_, err := c.tunnel.connect(ctx, open)
	return err
}

// Close ends the stream of a [Tunnel], and makes later calls fail. Other clients need no closing.
func (c *Client) Close() error {
	if c.tunnel == nil {
		return nil
	}
	c.tunnel.end()
	c.tunnel.lock <- struct{}{}
	defer func() { <-c.tunnel.lock }()
	return c.tunnel.disconnect()
}

// tunnel sends requests as HTTP/2 on one stream. Unlike an http.Transport, it repeats none.
type tunnel struct {
	location string
	open     OpenStream
	lifetime context.Context // ends an attempt to connect when the client is closed
	end      context.CancelFunc

	lock     chan struct{} // guards the fields below
	stream   io.Closer
	conn     *http.ClientConn
	failures int       // attempts to connect that have failed in a row
	failure  error     // of the last one
	retryAt  time.Time // until then, calls return failure
}

// RoundTrip implements http.RoundTripper.
func (t *tunnel) RoundTrip(req *http.Request) (*http.Response, error) {
	conn, err := t.connect(req.Context(), t.open)
	if err != nil {
		if req.Body != nil {
			err = errors.Join(err, req.Body.Close())
		}
		return nil, err
	}
	if trace := httptrace.ContextClientTrace(req.Context()); trace != nil && trace.GotConn != nil {
		trace.GotConn(httptrace.GotConnInfo{}) // from here on, a change may take effect
	}
	return conn.RoundTrip(req)
}

// connect returns the connection, and makes a new one if it has ended. It spaces out failed
// attempts, because callers poll, and a server may ban an address that fails to log in too often.
func (t *tunnel) connect(caller context.Context, open OpenStream) (*http.ClientConn, error) {
	ctx, cancel := context.WithCancel(caller)
	defer cancel()
	defer context.AfterFunc(t.lifetime, cancel)()
	select {
	case t.lock <- struct{}{}:
		defer func() { <-t.lock }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	switch {
	case t.lifetime.Err() != nil:
		return nil, t.lifetime.Err()
	case t.conn != nil && t.conn.Err() == nil:
		return t.conn, nil
	case time.Now().Before(t.retryAt):
		return nil, t.failure
	}
	err := t.reconnect(ctx, open)
	switch {
	case err == nil:
		t.failures = 0
		return t.conn, nil
	case ctx.Err() != nil:
		return nil, ctx.Err()
	case admin.Kind(err) == "":
		t.failure = &unreachableError{fmt.Sprintf("cannot reach the relay at %s: %v", t.location, err)}
	default:
		t.failure = fmt.Errorf("cannot reach the relay at %s: %w", t.location, err)
	}
	t.retryAt = time.Now().Add(backoff.Double(500*time.Millisecond, 15*time.Second, t.failures))
	t.failures++
	return nil, t.failure
}

func (t *tunnel) reconnect(ctx context.Context, open OpenStream) error {
	if err := t.disconnect(); err != nil {
		return err
	}
	stream, err := open(ctx)
	if err != nil {
		return err
	}
	transport := &http.Transport{
		Protocols:   onlyHTTP2(),
		HTTP2:       &http.HTTP2Config{SendPingTimeout: pingTimeout, PingTimeout: pingTimeout},
		DialContext: func(context.Context, string, string) (net.Conn, error) { return countedConn{streamConn{stream}}, nil },
	}
	t.stream = stream
	t.conn, err = transport.NewClientConn(ctx, "http", "relay:80")
	return err
}

// disconnect returns once the stream is closed. The connection may have closed it before.
func (t *tunnel) disconnect() error {
	if t.stream == nil {
		return nil
	}
	stream := t.stream
	t.stream, t.conn = nil, nil
	return stream.Close()
}

func onlyHTTP2() *http.Protocols {
	p := new(http.Protocols)
	p.SetUnencryptedHTTP2(true)
	return p
}

// streamConn is a stream as a net.Conn. It ignores deadlines, because HTTP/2's pings replace them.
type streamConn struct{ io.ReadWriteCloser }

func (streamConn) LocalAddr() net.Addr              { return &net.UnixAddr{} }
func (streamConn) RemoteAddr() net.Addr             { return &net.UnixAddr{} }
func (streamConn) SetDeadline(time.Time) error      { return nil }
func (streamConn) SetReadDeadline(time.Time) error  { return nil }
func (streamConn) SetWriteDeadline(time.Time) error { return nil }
