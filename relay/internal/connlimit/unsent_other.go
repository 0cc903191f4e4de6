//go:build !linux

package connlimit

import "net"

// unsentBytes returns 0, because only Linux charges socket buffers to a container.
func unsentBytes(*net.TCPConn) int { return 0 }
