package netutil

import (
	"net/netip"
	"strings"
)

// IsLoopback reports whether host, given without port or brackets, is "localhost" or a
// loopback address. It does not resolve names.
func IsLoopback(host string) bool {
	if a, err := netip.ParseAddr(host); err == nil {
		return a.IsLoopback()
	}
	return strings.EqualFold(host, "localhost")
}
