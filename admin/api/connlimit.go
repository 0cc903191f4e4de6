package api

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"slices"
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
//
// Behind a proxy, all clients have the proxy's address, so only the total limit applies. At that
// limit, a new connection replaces an unauthenticated one.
type connLimiter struct {
	net.Listener
	maxTotal, maxAnonymous int
	blocked                func(addr string) bool // reports whether an address is blocked
	behindProxy            bool

	mu   sync.Mutex
	open []*limitedConn // oldest first
}

func newConnLimiter(l net.Listener, maxTotal, maxAnonymous int, blocked func(addr string) bool) *connLimiter {
	return &connLimiter{Listener: l, maxTotal: maxTotal, maxAnonymous: maxAnonymous, blocked: blocked}
}

func (l *connLimiter) Accept() (net.Conn, error) {
	for {
		c, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		limited := &limitedConn{Conn: c, limiter: l, address: addressKey(c.RemoteAddr().String())}
		if l.acquireSlot(limited) {
			return limited, nil
		}
		_ = c.Close()
	}
}

func (l *connLimiter) acquireSlot(c *limitedConn) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.behindProxy {
		l.freeSlot()
	} else if l.blocked(c.address) || l.countAnonymous(c.address) >= l.maxAnonymous {
		return false
	}
	if len(l.open) >= l.maxTotal {
		return false
	}
	l.open = append(l.open, c)
	return true
}

func (l *connLimiter) countAnonymous(addr string) (n int) {
	for _, c := range l.open {
		if c.address == addr && c.state != connAuthenticated {
			n++
		}
	}
	return n
}

// freeSlot closes a connection if no slot is free: the oldest suspect one, or else the oldest new one.
func (l *connLimiter) freeSlot() {
	if len(l.open) < l.maxTotal {
		return
	}
	for _, state := range []connState{connSuspect, connNew} {
		if i := slices.IndexFunc(l.open, func(c *limitedConn) bool { return c.state == state }); i >= 0 {
			_ = l.open[i].Conn.Close()
			l.open = slices.Delete(l.open, i, i+1)
			return
		}
	}
}

// connState is the result of a connection's latest request. A proxy reuses a connection for
// different clients.
type connState int

const (
	connNew           connState = iota // no token has been checked
	connSuspect                        // the request was refused, or its client has failed too often
	connAuthenticated                  // the token was valid
)

// limitedConn holds a slot in its connLimiter until it is closed.
type limitedConn struct {
	net.Conn
	limiter *connLimiter
	address string
	state   connState // guarded by limiter.mu
}

func (c *limitedConn) setState(state connState) {
	c.limiter.mu.Lock()
	defer c.limiter.mu.Unlock()
	c.state = state
}

func (c *limitedConn) Close() error {
	c.limiter.mu.Lock()
	c.limiter.open = slices.DeleteFunc(c.limiter.open, func(other *limitedConn) bool { return other == c })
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

// markConn sets the state of the request's connection.
func markConn(r *http.Request, state connState) {
	if c, ok := r.Context().Value(connKey{}).(*limitedConn); ok {
		c.setState(state)
	}
}
