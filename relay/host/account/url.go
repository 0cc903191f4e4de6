package account

import (
	"errors"
	"net/url"
	"strings"

	"github.com/agentmbx/agentmbx/relay/loopback"
)

var errBase = errors.New("not a valid issuer URL: use https://HOST[/PATH] without a user name, query or fragment; http:// is allowed only on loopback")

// ParseBase checks the URL of an issuer and returns it without a slash at its
// end: tokens travel to it, so that it has to be https, or on this machine. Its
// error repeats nothing of s.
func ParseBase(s string) (string, error) {
	s = strings.TrimRight(s, "/")
	if !Private(s) || strings.Contains(s, "?") {
		return "", errBase
	}
	return s, nil
}

// validEndpoint reports whether s can be called for an issuer at base: https, and
// http only where base is on this machine, too.
func validEndpoint(s, base string) bool {
	u, ok := parseURL(s)
	b, _ := parseURL(base)
	return ok && (u.Scheme == "https" || loopback.Is(u.Hostname()) && b != nil && loopback.Is(b.Hostname()))
}

// validPageURL reports whether s is a page that a person can be sent to.
func validPageURL(s string) bool {
	_, ok := parseURL(s)
	return ok
}

func parseURL(s string) (u *url.URL, ok bool) {
	u, err := url.Parse(s)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Opaque != "" || u.User != nil ||
		u.Hostname() == "" || strings.Contains(s, "#") || !isLabel(s) {
		return nil, false
	}
	return u, true
}

// Private reports whether a token may be sent to a relay at this URL: nobody on
// the way reads it.
func Private(relay string) bool {
	u, ok := parseURL(relay)
	return ok && (u.Scheme == "https" || loopback.Is(u.Hostname()))
}
