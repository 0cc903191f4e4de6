package devissuer

import "github.com/agentmbx/agentmbx/relay/loopback"

// Reachable is the former name of [IsSecureURL].
//
// Deprecated: Use [IsSecureURL].
func Reachable(base string) bool { return IsSecureURL(base) }

// Loopback reports whether host is "localhost" or a loopback address.
//
// Deprecated: Use [loopback.Is].
func Loopback(host string) bool { return loopback.Is(host) }
