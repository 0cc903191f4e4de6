package testkit

import (
	"errors"
	"fmt"
	"net"
	"os"
	"runtime"
	"strconv"
	"syscall"
	"testing"
)

// Port is a loopback port for a server that cannot choose its own, or must keep it across restarts.
// It is bound without listening. Linux then assigns it to no other socket, yet lets a server with
// SO_REUSEADDR ask for it. Other systems do not, so there the port is merely free at first.
type Port struct {
	Number int
	socket *os.File
}

// NewPort reserves a port until Release is called.
func NewPort() (Port, error) {
	syscall.ForkLock.RLock() // or a process that starts meanwhile inherits the socket
	defer syscall.ForkLock.RUnlock()
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
	if err != nil {
		return Port{}, fmt.Errorf("reserve a port: %w", err)
	}
	syscall.CloseOnExec(fd)
	p := Port{socket: os.NewFile(uintptr(fd), "port")}
	errReuse := syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1)
	errBind := syscall.Bind(fd, &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}})
	addr, errName := syscall.Getsockname(fd)
	if err := errors.Join(errReuse, errBind, errName); err != nil {
		p.Release()
		return Port{}, fmt.Errorf("reserve a port: %w", err)
	}
	p.Number = addr.(*syscall.SockaddrInet4).Port
	if runtime.GOOS != "linux" {
		p.Release()
	}
	return p, nil
}

// ReservePort reserves a port until the test ends.
func ReservePort(t testing.TB) Port {
	t.Helper()
	p, err := NewPort()
	NoError(t, err)
	t.Cleanup(p.Release)
	return p
}

// String returns the port's number.
func (p Port) String() string { return strconv.Itoa(p.Number) }

// Addr returns the port with its loopback address.
func (p Port) Addr() string { return "127.0.0.1:" + p.String() }

// Release ends the reservation, if there is one.
func (p Port) Release() { _ = p.socket.Close() }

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
