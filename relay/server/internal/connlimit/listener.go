// Package connlimit bounds the memory that an HTTP/1 server spends on connections.
//
// A [Listener] gives the server a limited number of connections at a time. Further ones
// wait in the kernel's queue, or replace a connection whose client has stalled. Each has socket
// buffers of a fixed size, and counts against the limit until the kernel has sent its data.
//
// net/http keeps two goroutines and three buffers for each request. [Conn.Park] frees them
// while a request waits for an event, and the connection then does not count against the limit.
package connlimit

import (
	"context"
	"net"
	"net/http"
	"sync"
	"time"
)

// Listener limits the connections of one http.Server.
type Listener struct {
	net.Listener
	limit  func() int
	onFull func()

	accepted chan acceptResult
	resumed  chan *Conn
	freed    chan struct{} // signalled when a connection is removed from the active map
	closed   context.Context
	close    context.CancelFunc

	mu           sync.Mutex
	active       map[*Conn]struct{}
	lastEviction time.Time
	draining     bool
	parked       sync.WaitGroup // until their handlers run again
}

type acceptResult struct {
	conn net.Conn
	err  error
}

type contextKey struct{}

// Listen returns the listener that srv must serve instead of l, and sets srv's connection
// hooks. limit returns the current limit. onFull is called when the limit delays a connection
// noticeably, or closes a stalled one; it must not block.
func Listen(srv *http.Server, l net.Listener, limit func() int, onFull func()) *Listener {
	ll := &Listener{Listener: l, limit: limit, onFull: onFull, active: map[*Conn]struct{}{},
		accepted: make(chan acceptResult), resumed: make(chan *Conn), freed: make(chan struct{}, 1)}
	ll.closed, ll.close = context.WithCancel(context.Background())
	srv.ConnState = ll.changeState
	srv.ConnContext = func(ctx context.Context, c net.Conn) context.Context {
		_ = c.SetWriteDeadline(time.Now().Add(srv.ReadHeaderTimeout)) // for a TLS handshake; a closed connection fails later
		return context.WithValue(ctx, contextKey{}, c)
	}
	go ll.acceptAll()
	return ll
}

// FromContext returns the connection of a request, or nil if it did not come from a Listener.
func FromContext(ctx context.Context) *Conn {
	c, _ := ctx.Value(contextKey{}).(*Conn)
	return c
}

func (l *Listener) acceptAll() {
	for {
		c, err := l.Listener.Accept()
		select {
		case l.accepted <- acceptResult{c, err}:
		case <-l.closed.Done():
			if err == nil {
				_ = c.Close() // nothing was written
			}
			return
		}
	}
}

// Accept returns the next new or resumed connection, once it is within the limit.
func (l *Listener) Accept() (net.Conn, error) {
	c, err := l.nextConn()
	if err != nil {
		return nil, err
	}
	for !l.admit(c) {
		select {
		case <-l.freed:
		case <-time.After(stallTime / 20):
			l.onFull()
		case <-l.closed.Done():
			c.abandon()
			return nil, net.ErrClosed
		}
	}
	return c, nil
}

// nextConn prefers a resumed connection, whose request has been admitted already.
func (l *Listener) nextConn() (*Conn, error) {
	select {
	case c := <-l.resumed:
		return c, nil
	default:
	}
	select {
	case c := <-l.resumed:
		return c, nil
	case next := <-l.accepted:
		if next.err != nil {
			return nil, next.err
		}
		c := &Conn{Conn: next.conn, listener: l}
		c.limitBuffers()
		return c, nil
	case <-l.closed.Done():
		return nil, net.ErrClosed
	}
}

// admit counts c as active if the limit allows it. Otherwise, if stalled clients have a
// quarter of the connections, it closes the one that has been stalled longest. With fewer,
// the server is merely busy and will soon have space.
func (l *Listener) admit(c *Conn) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.active) < l.limit() {
		l.active[c] = struct{}{}
		return true
	}
	var oldest *Conn
	now, stalled := int64(sinceStart()), 0
	if time.Since(l.lastEviction) < stallTime {
		now += int64(stallTime - c.floodStallTime())
	}
	earliest := now
	for other := range l.active {
		if at := other.stallsAt.Load(); at < now && other.inCalls.Load() > 0 {
			stalled++
			if at < earliest {
				oldest, earliest = other, at
			}
		}
	}
	if stalled > len(l.active)/4 {
		oldest.Working() // so that it is not chosen again
		l.onFull()
		oldest.closeSocket()
		l.lastEviction = time.Now()
	}
	return false
}

func (l *Listener) changeState(conn net.Conn, state http.ConnState) {
	c := conn.(*Conn)
	c.inHeader, c.headerLines = state == http.StateNew || state == http.StateIdle, 0
	switch state {
	case http.StateNew, http.StateIdle:
		c.received = 0
		c.AwaitClient()
	case http.StateClosed:
		c.abandon()
		fallthrough
	case http.StateHijacked:
		l.mu.Lock()
		defer l.mu.Unlock()
		delete(l.active, c)
		select {
		case l.freed <- struct{}{}:
		default:
		}
	}
}

// Drain refuses to park more requests, and waits up to timeout for the parked ones to
// resume. Wake them first, and call it before Shutdown, which does not know of them.
func (l *Listener) Drain(timeout time.Duration) {
	l.mu.Lock()
	l.draining = true
	l.mu.Unlock()
	ctx, cancel := context.WithTimeout(l.closed, timeout)
	go func() {
		l.parked.Wait()
		cancel()
	}()
	<-ctx.Done()
}

// Close closes the listener. A connection that is still parked closes when it wakes.
func (l *Listener) Close() error {
	l.close()
	return l.Listener.Close()
}
