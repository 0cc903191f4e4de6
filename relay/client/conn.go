package client

import (
	"context"
	"net"
	"sync"
	"time"
)

// earlyResponseWait is the longest that a write error is delayed. Tests raise it.
var earlyResponseWait = 250 * time.Millisecond

// earlyResponseConn delays a write error until the connection is closed. A proxy
// may send 413 and reset the connection during an upload. net/http reports
// whichever it sees first, and the status is the more useful of the two.
type earlyResponseConn struct {
	net.Conn
	once   sync.Once
	closed chan struct{}
}

func dial(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := (&net.Dialer{Timeout: 10 * time.Second}).DialContext(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	return &earlyResponseConn{Conn: conn, closed: make(chan struct{})}, nil
}

func (c *earlyResponseConn) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	if err != nil {
		select {
		case <-c.closed:
		case <-time.After(earlyResponseWait):
		}
	}
	return n, err
}

func (c *earlyResponseConn) Close() error {
	c.once.Do(func() { close(c.closed) })
	return c.Conn.Close()
}
