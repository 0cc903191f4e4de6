//go:build !linux

package connlimit

import (
	"net"
	"time"
)

// unsentBytes returns 0, because only Linux charges socket buffers to a container.
func unsentBytes(*net.TCPConn) int { return 0 }

// sinceLastData returns 0, so only the queue inside the server shows an overload.
func sinceLastData(*net.TCPConn) time.Duration { return 0 }
