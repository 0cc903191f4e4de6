package server

import (
	"net/http"
	"net/netip"
	"strings"
)

// TrustMode selects where the client address is read from. Trusting a header that no proxy
// sets lets every client choose its own address.
type TrustMode string

// Trust modes.
const (
	TrustNone       TrustMode = ""           // the socket's peer address
	TrustXFF        TrustMode = "xff"        // the rightmost entry of X-Forwarded-For
	TrustCloudflare TrustMode = "cloudflare" // CF-Connecting-IP
	TrustRealIP     TrustMode = "real-ip"    // X-Real-IP, which Railway's proxy sets
)

// clientAddr returns the address that a request is rate-limited under: an IPv4 address or
// an IPv6 /64, the smallest block that one client is assigned.
func clientAddr(r *http.Request, trust TrustMode) string {
	if a, ok := trust.ClientIP(r); ok {
		return rateKey(a)
	}
	return r.RemoteAddr // not an IP address, as on a Unix socket
}

// ClientIP returns the address of a request's client. It uses the socket's peer address if the
// trusted header is missing, malformed or wrongly repeated. ok is false if that is no IP address.
func (trust TrustMode) ClientIP(r *http.Request) (a netip.Addr, ok bool) {
	var claimed string
	switch trust {
	case TrustXFF:
		// Each proxy appends an entry, so only the last one comes from the trusted proxy.
		if lines := r.Header["X-Forwarded-For"]; len(lines) > 0 {
			claimed = lines[len(lines)-1]
			claimed = claimed[strings.LastIndexByte(claimed, ',')+1:]
		}
	case TrustCloudflare:
		claimed = singleHeader(r.Header["Cf-Connecting-Ip"])
	case TrustRealIP:
		claimed = singleHeader(r.Header["X-Real-Ip"])
	}
	if a, ok := parseAddr(claimed); ok {
		return a, true
	}
	return parseAddr(r.RemoteAddr)
}

func singleHeader(lines []string) string {
	if len(lines) != 1 {
		return ""
	}
	return lines[0]
}

// parseAddr parses an IP address that may have a port, brackets and a zone.
func parseAddr(s string) (netip.Addr, bool) {
	s = strings.Trim(s, " \t")
	a, err := netip.ParseAddr(s)
	if err != nil {
		p, err := netip.ParseAddrPort(s)
		if err == nil {
			a = p.Addr()
		} else if inner, ok := strings.CutPrefix(s, "["); !ok || !strings.HasSuffix(inner, "]") {
			return a, false
		} else if a, err = netip.ParseAddr(strings.TrimSuffix(inner, "]")); err != nil || !a.Is6() {
			return a, false
		}
	}
	a = a.Unmap().WithZone("")
	return a, !a.IsUnspecified()
}

func rateKey(a netip.Addr) string {
	if a.Is4() {
		return a.String()
	}
	p, _ := a.Prefix(64) // cannot fail for an IPv6 address
	return p.String()
}
