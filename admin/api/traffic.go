package api

import (
	"net"
	"sync/atomic"
)

var traffic atomic.Int64

// Traffic returns how many bytes the remote Clients of this process have sent and received so far,
// including HTTP headers and TLS. The admin socket costs nothing, and does not count.
func Traffic() int64 { return traffic.Load() }

// countTraffic wraps the result of a dial, so that Traffic includes the connection.
func countTraffic(c net.Conn, err error) (net.Conn, error) {
	if err != nil {
		return nil, err
	}
	return countedConn{c}, nil
}

type countedConn struct{ net.Conn }

func (c countedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	traffic.Add(int64(n))
	return n, err
}

func (c countedConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	traffic.Add(int64(n))
	return n, err
}
