package testkit

import (
	"net"
	"testing"
)

// RefusingAddr returns a loopback address that refuses connections until the test ends.
// The port of a closed listener would not do, because the next listener may get it. This
// one stays in use as the client's end of a connection.
func RefusingAddr(t testing.TB) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	NoError(t, err)
	t.Cleanup(func() { _ = l.Close() })
	c, err := net.Dial("tcp", l.Addr().String())
	NoError(t, err)
	t.Cleanup(func() { _ = c.Close() })
	return c.LocalAddr().String()
}
