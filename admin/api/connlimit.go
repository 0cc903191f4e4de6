package api

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"sync"
)

// How many connections the door takes at once, so that nobody without a token uses
// up the relay's files, and how many of one address that have shown no token yet,
// so that nobody without one keeps others out.
const (
	maxConns          = 128
	maxAnonymousConns = 8
)

// connLimiter closes what comes while its places are taken, or from an address that is
// shut out.
type connLimiter struct {
	net.Listener
	maxTotal, maxAnonymous int
	blocked                func(at string) bool // nobody from there is listened to now

	mu        sync.Mutex
	open      int
	anonymous map[string]int // by address: those that have shown no token
}

func newConnLimiter(l net.Listener, all, each int, blocked func(at string) bool) *connLimiter {
	return &connLimiter{Listener: l, maxTotal: all, maxAnonymous: each, blocked: blocked, anonymous: map[string]int{}}
}

func (p *connLimiter) Accept() (net.Conn, error) {
	for {
		c, err := p.Listener.Accept()
		if err != nil {
			return nil, err
		}
		at := addressKey(c.RemoteAddr().String())
		if !p.blocked(at) && p.acquireSlot(at) {
			return &limitedConn{Conn: c, limiter: p, address: at}, nil
		}
		_ = c.Close()
	}
}

func (p *connLimiter) acquireSlot(at string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.open >= p.maxTotal || p.anonymous[at] >= p.maxAnonymous {
		return false
	}
	p.open++
	p.anonymous[at]++
	return true
}

// limitedConn has a place, and gives it back when it is closed.
type limitedConn struct {
	net.Conn
	limiter       *connLimiter
	address       string
	authenticated bool // it has shown a token
	closed        bool
}

// markAuthenticated takes the connection from those of its address: it has shown a token.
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

// connKey is what a request's context has its connection under.
type connKey struct{}

// withConn is the http.Server's ConnContext: only from there does a handler know
// the connection.
func withConn(ctx context.Context, c net.Conn) context.Context {
	if t, ok := c.(*tls.Conn); ok {
		c = t.NetConn()
	}
	return context.WithValue(ctx, connKey{}, c)
}

// markAuthenticated says that a request's connection has shown a token.
func markAuthenticated(r *http.Request) {
	if c, ok := r.Context().Value(connKey{}).(*limitedConn); ok {
		c.markAuthenticated()
	}
}
