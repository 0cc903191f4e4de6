package connlimit

import (
	"crypto/tls"
	"net"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/netutil"
)

// Linux doubles both sizes. It may also exceed the send buffer by one segment of 64 KiB.
// These buffers limit a transfer to about 64 KiB in each round trip.
const (
	sendBuffer    = netutil.SocketMemory / 4
	receiveBuffer = netutil.SocketMemory / 2
)

const (
	// maxWrite keeps several segments in the send buffer. On loopback, one segment could
	// otherwise fill it, and each would wait 40 ms for a delayed acknowledgement.
	maxWrite = 16 << 10
	// maxUncounted is the unsent data that a parked or closed connection may leave in the kernel.
	maxUncounted = 8 << 10
	// closeTimeout is how long a client gets to receive the end of its last response.
	closeTimeout = time.Minute
)

// socket returns the connection below TLS.
func (c *Conn) socket() net.Conn {
	if secure, ok := c.Conn.(*tls.Conn); ok {
		return secure.NetConn()
	}
	return c.Conn
}

func (c *Conn) limitBuffers() {
	if tcp, ok := c.socket().(*net.TCPConn); ok {
		// These fail only on a broken connection, whose first read reports that.
		_ = tcp.SetWriteBuffer(sendBuffer)
		_ = tcp.SetReadBuffer(receiveBuffer)
	}
}

// hasBacklog reports whether the kernel holds much data that the client has not received.
func (c *Conn) hasBacklog() bool {
	tcp, ok := c.socket().(*net.TCPConn)
	return ok && unsentBytes(tcp) > maxUncounted
}

// Close waits for the client to receive the backlog, and then closes the connection. The
// kernel would otherwise keep that data for minutes, outside the limit. While it waits, the
// client counts as stalled, so it makes way for a new one like any other.
func (c *Conn) Close() error {
	if !c.hasBacklog() {
		return c.Conn.Close()
	}
	c.AwaitClient()
	c.inCalls.Add(1)
	defer c.inCalls.Add(-1)
	deadline := time.After(closeTimeout)
	for pause := time.Millisecond; c.hasBacklog(); pause = min(2*pause, stallTime/20) {
		select {
		case <-time.After(pause):
		case <-c.listener.closed.Done(): // the process is stopping, so the kernel may finish
			return c.Conn.Close()
		case <-deadline:
			c.closeSocket()
			return nil
		}
	}
	return c.Conn.Close()
}

// closeSocket closes the connection without TLS's closing message, which could block. If it
// has a backlog, it is reset, so that the kernel frees that at once.
func (c *Conn) closeSocket() {
	if c.hasBacklog() {
		_ = c.socket().(*net.TCPConn).SetLinger(0) // fails only if it is closed
	}
	_ = c.socket().Close() // it may already be closed
}
