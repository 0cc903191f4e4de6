package api

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"sync"
)

// Connection limits of the TCP listener. maxConns keeps clients from using up the relay's
// file descriptors. maxAnonymousConns limits the unauthenticated connections of one
// address, so that it cannot lock other clients out.
const (
	maxConns          = 128
	maxAnonymousConns = 8
)

// connLimiter closes new connections that exceed a limit or come from a blocked address.
type connLimiter struct {
	net.Listener
	maxTotal, maxAnonymous int
	blocked                func(addr string) bool // reports whether an address is blocked

	mu        sync.Mutex
	open      int
	anonymous map[string]int // unauthenticated connections by address
}

func newConnLimiter(l net.Listener, maxTotal, maxAnonymous int, blocked func(addr string) bool) *connLimiter {
	return &connLimiter{Listener: l, maxTotal: maxTotal, maxAnonymous: maxAnonymous, blocked: blocked, anonymous: map[string]int{}}
}

func (l *connLimiter) Accept() (net.Conn, error) {
	for {
		c, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		addr := addressKey(c.RemoteAddr().String())
		if !l.blocked(addr) && l.acquireSlot(addr) {
			return &limitedConn{Conn: c, limiter: l, address: addr}, nil
		}
		_ = c.Close()
	}
}

func (l *connLimiter) acquireSlot(addr string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.open >= l.maxTotal || l.anonymous[addr] >= l.maxAnonymous {
		return false
	}
	l.open++
	l.anonymous[addr]++
	return true
}

// limitedConn holds a slot in its connLimiter until it is closed.
type limitedConn struct {
	net.Conn
	limiter       *connLimiter
	address       string
	authenticated bool // it has presented a valid token
	closed        bool
}

// markAuthenticated stops counting the connection against its address's limit of
// unauthenticated connections.
func (c *limitedConn) markAuthenticated() {
	c.limiter.mu.Lock()
	defer c.limiter.mu.Unlock()
	c.releaseAnonymousSlot()
}

func (c *limitedConn) releaseAnonymousSlot() {
	if c.authenticated {
		return
	}
	c.authenticated = true
	if c.limiter.anonymous[c.address]--; c.limiter.anonymous[c.address] == 0 {
		delete(c.limiter.anonymous, c.address)
	}
}

func (c *limitedConn) Close() error {
	c.limiter.mu.Lock()
	c.releaseAnonymousSlot()
	if !c.closed {
		c.closed = true
		c.limiter.open--
	}
	c.limiter.mu.Unlock()
	return c.Conn.Close()
}

// connKey is the context key for a request's connection.
type connKey struct{}

// withConn is the server's ConnContext hook. It stores the connection in the context, which
// is the only way for a handler to reach it.
func withConn(ctx context.Context, c net.Conn) context.Context {
	if t, ok := c.(*tls.Conn); ok {
		c = t.NetConn()
	}
	return context.WithValue(ctx, connKey{}, c)
}

// markAuthenticated records that the request's connection has presented a valid token.
func markAuthenticated(r *http.Request) {
	if c, ok := r.Context().Value(connKey{}).(*limitedConn); ok {
		c.markAuthenticated()
	}
}
