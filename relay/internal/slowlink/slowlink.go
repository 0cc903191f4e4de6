// Package slowlink is an in-memory network with a limited rate, for tests that
// run under testing/synctest.
package slowlink

import (
	"context"
	"io"
	"net"
	"slices"
	"sync"
	"time"
)

// Link is a net.Listener whose connections are made by Dial.
type Link struct {
	rate, buffer int
	accepted     chan net.Conn
	closed       chan struct{}
	once         sync.Once
}

// New returns a link that moves rate bytes per second in each direction of each
// connection. Like a buffering proxy, it accepts up to buffer bytes at once and
// then blocks the writer until all of them are delivered.
func New(rate, buffer int) *Link {
	return &Link{rate: rate, buffer: buffer, accepted: make(chan net.Conn), closed: make(chan struct{})}
}

// Dial connects to the listener. It fits http.Transport.DialContext.
func (l *Link) Dial(context.Context, string, string) (net.Conn, error) {
	client, near := net.Pipe()
	far, server := net.Pipe()
	select {
	case l.accepted <- server:
	case <-l.closed:
		return nil, net.ErrClosed
	}
	go l.forward(far, near)
	go l.forward(near, far)
	return client, nil
}

func (l *Link) forward(to, from net.Conn) {
	defer to.Close()
	buf := make([]byte, l.buffer)
	for {
		_ = from.SetReadDeadline(time.Time{})
		n, err := from.Read(buf)
		if err != nil {
			return
		}
		_ = from.SetReadDeadline(time.Now().Add(time.Millisecond))
		more, _ := io.ReadFull(from, buf[n:]) // take whatever else the writer has ready
		for piece := range slices.Chunk(buf[:n+more], l.rate) {
			select {
			case <-time.After(time.Duration(len(piece)) * time.Second / time.Duration(l.rate)):
			case <-l.closed:
				return
			}
			if _, err := to.Write(piece); err != nil {
				return
			}
		}
	}
}

// Accept waits for the next Dial.
func (l *Link) Accept() (net.Conn, error) {
	select {
	case c := <-l.accepted:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// Close stops accepting connections and drops the bytes in transit.
func (l *Link) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

// Addr returns a placeholder address.
func (*Link) Addr() net.Addr { return &net.UnixAddr{Name: "slowlink"} }
