package connlimit

import (
	"net"
	"time"

	"golang.org/x/sys/unix"
)

// unsentBytes returns how much of what was written the peer has not acknowledged. A socket
// that is closed or was reset holds nothing.
func unsentBytes(c *net.TCPConn) (n int) {
	raw, err := c.SyscallConn()
	if err != nil {
		return 0
	}
	_ = raw.Control(func(fd uintptr) { // fails only if c is closed
		unsent, err := unix.IoctlGetInt(int(fd), unix.SIOCOUTQ)
		if err != nil || unsent == 0 {
			return
		}
		// After a reset, SIOCOUTQ still counts the data that the kernel has freed.
		if _, err := unix.Getpeername(int(fd)); err == nil {
			n = unsent
		}
	})
	return n
}

// sinceLastData returns how long ago the kernel last received data for c, or 0 if that is unknown.
func sinceLastData(c *net.TCPConn) (d time.Duration) {
	raw, err := c.SyscallConn()
	if err != nil {
		return 0
	}
	_ = raw.Control(func(fd uintptr) { // fails only if c is closed
		if info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
			d = time.Duration(info.Last_data_recv) * time.Millisecond
		}
	})
	return d
}
