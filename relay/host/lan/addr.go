package lan

import (
	"errors"
	"net"
	"net/netip"
	"strconv"
	"strings"

	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
)

var errAddr = errors.New("not an address: use HOST or HOST:PORT")

// NormalizeAddr converts a host name or IP address, with or without a port, to a canonical
// host:port. The error does not quote the address.
func NormalizeAddr(addr string) (string, error) {
	addr = strings.TrimSpace(addr)
	if len(addr) > maxAddr {
		return "", errAddr
	}
	if ip, err := netip.ParseAddr(addr); err == nil { // first, so that an IPv6 address is not split at a colon
		return joinIP(ip, DefaultPort)
	}
	host, port := addr, uint16(DefaultPort)
	if before, after, found := strings.CutLast(addr, ":"); found && !strings.HasSuffix(addr, "]") {
		n, ok := parsePort(after)
		if !ok {
			return "", errAddr
		}
		host, port = before, n
	}
	if inner, ok := strings.CutPrefix(host, "["); ok {
		inner, ok = strings.CutSuffix(inner, "]")
		ip, err := netip.ParseAddr(inner)
		if !ok || err != nil || !ip.Is6() {
			return "", errAddr
		}
		return joinIP(ip, port)
	}
	if ip, err := netip.ParseAddr(host); err == nil && ip.Is4() {
		return joinIP(ip, port)
	}
	if !validName(host) {
		return "", errAddr
	}
	return net.JoinHostPort(strings.ToLower(host), strconv.Itoa(int(port))), nil
}

func joinIP(ip netip.Addr, port uint16) (string, error) {
	if z := ip.Zone(); z != "" && !validName(z) {
		return "", errAddr
	}
	return netip.AddrPortFrom(ip.Unmap(), port).String(), nil
}

// validName reports whether s could be a DNS name or the name of a network interface.
func validName(s string) bool { return len(s) <= 253 && namePattern().MatchString(s) }

var namePattern = lazyregexp.New(`^[0-9A-Za-z_][0-9A-Za-z._-]*$`)
