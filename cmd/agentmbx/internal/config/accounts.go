package config

import (
	"errors"
	"fmt"
	"net/netip"
	"net/url"
	"strings"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
)

// AccountSettings say who may enrol.
type AccountSettings struct {
	// Authority decides it: "host-key", whoever holds the key, or "jwks", whoever
	// shows a token of an account: that makes it a hosted relay.
	// MBX_RELAY_AUTHORITY; file authority; default host-key.
	Authority string

	// Issuer is the accounts issuer, spelled exactly as its tokens name it.
	// MBX_RELAY_ISSUER; file issuer.
	Issuer string

	// JWKSURL is where its keys are. MBX_RELAY_JWKS_URL; file jwks_url; default
	// /.well-known/jwks.json at the issuer.
	JWKSURL string

	// DenyURL is where its deny list is pulled from; "" for nowhere.
	// MBX_RELAY_DENY_URL; file deny_url.
	DenyURL string
}

// What decides who may enrol.
const (
	authorityHostKey = "host-key"
	authorityJWKS    = "jwks"
)

func accountSettings(a *AccountSettings) []setting {
	const wantURL = "an https URL without user and fragment, or http on loopback"
	return []setting{
		{Key: "authority", Env: []string{"MBX_RELAY_AUTHORITY"}, doc: "who may enrol: host-key, whoever holds the key, or jwks, whoever shows a token of an account",
			def: authorityHostKey, want: "host-key or jwks",
			set: SetOneOf(&a.Authority, authorityHostKey, authorityJWKS)},
		{Key: "issuer", Env: []string{"MBX_RELAY_ISSUER"}, doc: "the accounts issuer, spelled as its tokens name it",
			want: "an https URL without user, query and fragment, or http on loopback",
			set:  setTrustedURL(&a.Issuer, false)},
		{Key: "jwks_url", Env: []string{"MBX_RELAY_JWKS_URL"}, doc: "where its keys are (default /.well-known/jwks.json at the issuer)", want: wantURL, set: setTrustedURL(&a.JWKSURL, true)},
		{Key: "deny_url", Env: []string{"MBX_RELAY_DENY_URL"}, doc: "where its deny list is pulled from, every minute", want: wantURL, set: setTrustedURL(&a.DenyURL, true)},
	}
}

// Hosted says that accounts let hosts in.
func (a AccountSettings) Hosted() bool { return a.Authority == authorityJWKS }

// KeysURL is where the issuer's keys are.
func (a AccountSettings) KeysURL() string {
	if a.JWKSURL != "" {
		return a.JWKSURL
	}
	return strings.TrimRight(a.Issuer, "/") + "/.well-known/jwks.json"
}

// CheckAccounts checks what only together makes sense, for whoever serves a relay.
func (s Settings) CheckAccounts() error {
	a := s.Accounts
	if !a.Hosted() {
		// An issuer that nobody asks would leave a relay open that is meant to be closed.
		for _, st := range []struct{ name, value string }{
			{"MBX_RELAY_ISSUER", a.Issuer}, {"MBX_RELAY_JWKS_URL", a.JWKSURL}, {"MBX_RELAY_DENY_URL", a.DenyURL},
		} {
			if st.value != "" {
				return cmdutil.Usage(fmt.Errorf("%s is set, but MBX_RELAY_AUTHORITY is %s, which lets in whoever holds a key: set MBX_RELAY_AUTHORITY=jwks, or unset %s", st.name, a.Authority, st.name))
			}
		}
		return nil
	}
	switch {
	case a.Issuer == "":
		return cmdutil.Usage(errors.New("MBX_RELAY_AUTHORITY is jwks: set MBX_RELAY_ISSUER to the accounts issuer, as its tokens name it"))
	case s.PublicURL == "":
		return cmdutil.Usage(errors.New("MBX_RELAY_AUTHORITY is jwks: set MBX_RELAY_PUBLIC_URL (or --public-url) to where hosts reach this relay, as tokens name it"))
	}
	if setTrustedURL(new(string), false)(s.PublicURL) != nil {
		return cmdutil.Usage(fmt.Errorf("MBX_RELAY_AUTHORITY is jwks, and MBX_RELAY_PUBLIC_URL is %s: set an https URL, or http on loopback: tokens name it", cmdutil.QuoteValue(s.PublicURL)))
	}
	return nil
}

// setTrustedURL takes the URL of something whose word counts: nobody on the way may
// change it.
func setTrustedURL(to *string, query bool) func(string) error {
	return func(v string) error {
		u, err := url.Parse(v)
		if err != nil {
			return err
		}
		if u.Hostname() == "" || u.User != nil || strings.Contains(v, "#") || !query && strings.Contains(v, "?") ||
			u.Scheme != "https" && (u.Scheme != "http" || !loopback(u.Hostname())) {
			return errValue
		}
		*to = v
		return nil
	}
}

func loopback(host string) bool {
	a, err := netip.ParseAddr(host)
	return err == nil && a.Unmap().IsLoopback() || strings.EqualFold(host, "localhost")
}
