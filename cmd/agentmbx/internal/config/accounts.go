package config

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
)

// AccountSettings decides who may enrol.
type AccountSettings struct {
	Authority, Issuer, JWKSURL, DenyURL string
}

const (
	authorityHostKey = "host-key"
	authorityJWKS    = "jwks"
)

// Hosted reports whether hosts need an account token to enrol.
func (a AccountSettings) Hosted() bool { return a.Authority == authorityJWKS }

// KeysURL returns the URL of the issuer's public keys.
func (a AccountSettings) KeysURL() string {
	return cmp.Or(a.JWKSURL, strings.TrimRight(a.Issuer, "/")+"/.well-known/jwks.json")
}

// CheckAccounts checks that the account settings are consistent.
func (s Settings) CheckAccounts() error {
	var errs []error
	a := s.Accounts
	if !a.Hosted() {
		// An unused issuer would leave a relay open that is meant to be closed.
		for _, st := range [][2]string{{"MBX_RELAY_ISSUER", a.Issuer}, {"MBX_RELAY_JWKS_URL", a.JWKSURL}, {"MBX_RELAY_DENY_URL", a.DenyURL}} {
			if st[1] != "" {
				errs = append(errs, fmt.Errorf("%s is set, but MBX_RELAY_AUTHORITY is %s, which lets any host enrol: set MBX_RELAY_AUTHORITY=jwks, or unset %[1]s", st[0], a.Authority))
			}
		}
		return cmdutil.Usage(errors.Join(errs...))
	}
	if a.Issuer == "" {
		errs = append(errs, errors.New("MBX_RELAY_AUTHORITY is jwks: set MBX_RELAY_ISSUER to the accounts issuer, as its tokens name it"))
	}
	if s.PublicURL == "" {
		errs = append(errs, errors.New("MBX_RELAY_AUTHORITY is jwks: set MBX_RELAY_PUBLIC_URL (or --public-url) to where hosts reach this relay, as tokens name it"))
	} else if trustedURL(new(string), false).set(s.PublicURL) != nil {
		errs = append(errs, fmt.Errorf("MBX_RELAY_AUTHORITY is jwks, and MBX_RELAY_PUBLIC_URL is %s: set an https URL, or http on loopback: tokens name it", cmdutil.QuoteValue(s.PublicURL)))
	}
	return cmdutil.Usage(errors.Join(errs...))
}
