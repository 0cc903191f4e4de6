package config

import (
	"cmp"
	"errors"
	"net"
	"net/netip"
	"net/url"
	"strconv"
	"strings"

	"github.com/agentmbx/agentmbx/relay/evidence/postgres"
	"github.com/agentmbx/agentmbx/relay/evidence/sink"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
	"github.com/agentmbx/agentmbx/relay/util/netutil"
)

const (
	hostFormat = "an IP address or a host name, without a port"
	urlFormat  = "an http or https URL without a user, query or fragment"
)

// hostName requires a letter: digits and dots alone are a mistyped IP address.
var hostName = lazyregexp.New(`^[A-Za-z0-9.-]*[A-Za-z][A-Za-z0-9.-]*$`)

// ParseHost parses an address to listen on.
func ParseHost(s string) (string, error) {
	s = input.Trim(s)
	if strings.HasPrefix(s, "[") && strings.HasSuffix(s, "]") {
		s = s[1 : len(s)-1]
	}
	if _, err := netip.ParseAddr(s); err == nil {
		return s, nil
	}
	if len(s) > 254 || !hostName().MatchString(s) {
		return "", errors.New("expected " + hostFormat)
	}
	return s, nil
}

// ParsePort parses a TCP port, or 0.
func ParsePort(s string) (port int, err error) {
	err = integer(&port, 0, 65535).set(s)
	return port, err
}

// ParseURL parses a base URL and removes trailing slashes.
func ParseURL(s string) (string, error) {
	s = input.Trim(s)
	u, err := url.Parse(s)
	if err != nil || !isHTTP(u) || u.User != nil || strings.ContainsAny(s, "?#") {
		return "", errors.New("expected " + urlFormat)
	}
	return strings.TrimRight(s, "/"), nil
}

// isHTTP reports whether u is an http or https URL with a host.
func isHTTP(u *url.URL) bool {
	if u.Hostname() == "" {
		return false
	}
	return u.Scheme == "http" || u.Scheme == "https"
}

// trustedURL is a URL whose responses cannot be altered in transit.
func trustedURL(to *string, query bool) value {
	want, forbidden := "an https URL without a user, query or fragment, or http on loopback", "?#"
	if query {
		want, forbidden = "an https URL without a user or fragment, or http on loopback", "#"
	}
	return checked(to, want, func(s string) error {
		u, err := url.Parse(s)
		if err != nil || !isHTTP(u) {
			return validIf(false)
		}
		isProtected := u.Scheme == "https" || netutil.IsLoopback(u.Hostname())
		return validIf(isProtected && u.User == nil && !strings.ContainsAny(s, forbidden))
	})
}

func heartbeatURL(to *string) value {
	return checked(to, "an http or https URL", func(s string) error {
		u, err := url.Parse(s)
		return validIf(err == nil && isHTTP(u))
	})
}

// listener stores "off" as "".
func listener(to *string) value {
	return text(to, "host:port, or off", func(s string) (string, error) {
		if isOff(s) {
			return "", nil
		}
		host, port, splitErr := net.SplitHostPort(s)
		host, hostErr := ParseHost(host)
		n, portErr := ParsePort(port)
		return net.JoinHostPort(host, strconv.Itoa(n)), validIf(cmp.Or(splitErr, hostErr, portErr) == nil)
	})
}

func postgresDSN(to *string) value {
	return text(to, "postgres://USER:PASSWORD@HOST:5432/DATABASE", func(s string) (string, error) { return s, postgres.CheckDSN(s) })
}

func clickHouseDSN(to *string) value {
	return checked(to, "http://USER:PASSWORD@HOST:8123/DATABASE", func(s string) error {
		_, err := sink.NewClickHouse(s)
		return err
	})
}
