package account

import (
	"errors"
	"net/url"
	"strings"

	"github.com/agentmbx/agentmbx/relay/util/netutil"
)

var errBase = errors.New("not a valid issuer URL: use https://HOST[/PATH] without a user name, query or fragment; http:// is allowed only on loopback")

// ParseBase validates an issuer's URL and returns it without a trailing slash. The URL must
// use HTTPS or be on loopback, because tokens are sent to it. The error does not quote s.
func ParseBase(s string) (string, error) {
	s = strings.TrimRight(s, "/")
	if !isSecureURL(s) || strings.Contains(s, "?") {
		return "", errBase
	}
	return s, nil
}

// validEndpoint reports whether s is an acceptable endpoint for the issuer at base. It must
// use HTTPS, unless both URLs are on loopback.
func validEndpoint(s, base string) bool {
	u, ok := parseURL(s)
	if !ok {
		return false
	}
	if u.Scheme == "https" {
		return true
	}
	b, ok := parseURL(base)
	return ok && netutil.IsLoopback(u.Hostname()) && netutil.IsLoopback(b.Hostname())
}

// validPageURL reports whether s is an HTTP or HTTPS URL that is safe to show to the user.
func validPageURL(s string) bool {
	_, ok := parseURL(s)
	return ok
}

func parseURL(s string) (u *url.URL, ok bool) {
	u, err := url.Parse(s)
	if err != nil {
		return nil, false
	}
	isWeb := u.Scheme == "http" || u.Scheme == "https"
	if !isWeb || u.Opaque != "" || u.User != nil || u.Hostname() == "" || strings.Contains(s, "#") || !isLabel(s) {
		return nil, false
	}
	return u, true
}

// isSecureURL reports whether a token may be sent to this URL, which must use HTTPS or be on loopback.
func isSecureURL(relay string) bool {
	u, ok := parseURL(relay)
	if !ok {
		return false
	}
	return u.Scheme == "https" || netutil.IsLoopback(u.Hostname())
}
