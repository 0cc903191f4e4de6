// Package loopback decides which hosts may be reached without TLS.
package loopback

import (
	"net/netip"
	"strings"
)

// Is reports whether host, given without port or brackets, is "localhost" or a
// loopback address. It does not resolve names.
func Is(host string) bool {
	if a, err := netip.ParseAddr(host); err == nil {
		return a.IsLoopback()
	}
	return strings.EqualFold(host, "localhost")
}
