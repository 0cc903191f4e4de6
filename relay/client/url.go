package client

import (
	"cmp"
	"errors"
	"net/netip"
	"net/url"
	"strconv"
	"strings"

	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
)

// Errors of ParseURL. None repeats its input, which may hold a password.
var (
	errURL     = errors.New("not a relay URL: use https://HOST or http://HOST, with :PORT if needed")
	errURLUser = errors.New("not a relay URL: it must not contain a user name or password")
	errURLTail = errors.New("not a relay URL: it must not have a query or a fragment")
	errURLPath = errors.New("not a relay URL: its path must be a prefix such as /mbx, without empty or dot segments or unescaped special characters")
)

// ParseURL validates a relay's URL and returns its scheme, host, port and optional path
// prefix, without a trailing slash. Errors do not quote s.
func ParseURL(s string) (string, error) {
	u, err := url.Parse(s)
	if err != nil || u.Opaque != "" {
		return "", errURL
	}
	switch {
	case u.Scheme != "http" && u.Scheme != "https":
		return "", errURL
	case u.User != nil:
		return "", errURLUser
	case u.RawQuery != "" || u.ForceQuery || strings.Contains(s, "#"): // also rejects an empty fragment
		return "", errURLTail
	case !validHost(u.Hostname()) || !validPort(u):
		return "", errURL
	case !validPrefix(u) || !strings.HasSuffix(s, u.EscapedPath()):
		return "", errURLPath
	}
	// net/url accepts IPv6 zones that it cannot parse again once it has escaped them.
	origin := (&url.URL{Scheme: u.Scheme, Host: u.Host}).String()
	if again, err := url.Parse(origin); err != nil || again.Host != u.Host {
		return "", errURL
	}
	return origin + strings.TrimSuffix(u.EscapedPath(), "/"), nil
}

// SameURL reports whether two relay URLs differ at most in their spelling: the host's letter case
// or final dot, the form of an IP address, a default or zero-padded port, or escapes in the path.
func SameURL(a, b string) bool {
	first, errFirst := parseLocation(a)
	second, errSecond := parseLocation(b)
	return errFirst == nil && errSecond == nil && first == second
}

// location is what all the spellings of a URL have in common.
type location struct{ scheme, host, port, path string }

var defaultPorts = map[string]string{"http": "80", "https": "443"}

func parseLocation(s string) (location, error) {
	u, err := url.Parse(s)
	if err != nil {
		return location{}, errURL
	}
	host := strings.TrimSuffix(strings.ToLower(u.Hostname()), ".")
	if ip, err := netip.ParseAddr(host); err == nil {
		host = ip.Unmap().String()
	}
	port := cmp.Or(strings.TrimLeft(u.Port(), "0"), defaultPorts[u.Scheme])
	return location{u.Scheme, host, port, strings.TrimSuffix(u.Path, "/")}, nil
}

// validPrefix refuses paths that a proxy would normalize to a different one.
func validPrefix(u *url.URL) bool {
	for _, segment := range strings.Split(strings.TrimSuffix(u.Path, "/"), "/")[1:] {
		if segment == "" || segment == "." || segment == ".." {
			return false
		}
	}
	return !strings.Contains(strings.ToLower(u.EscapedPath()), "%2f")
}

func validPort(u *url.URL) bool {
	if u.Port() == "" {
		return !strings.HasSuffix(u.Host, ":")
	}
	n, err := strconv.ParseUint(u.Port(), 10, 16)
	return err == nil && n > 0
}

// validHost reports whether h is an IP address or an ASCII host name. url.Parse accepts
// many strings that are neither.
func validHost(h string) bool {
	if _, err := netip.ParseAddr(h); err == nil {
		return true
	}
	return len(h) <= 253 && hostName().MatchString(h)
}

var hostName = lazyregexp.New(`^[0-9A-Za-z._-]+$`)
