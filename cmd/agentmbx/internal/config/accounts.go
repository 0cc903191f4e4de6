package config

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"
	"unicode"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/netutil"
)

// AccountSettings decides who may enrol.
type AccountSettings struct {
	Authority, Issuer, JWKSURL, DenyURL string

	ExtraAudiences string // separated by commas
	IsChosen       bool   // a source gives Authority
}

// AnswersFile keeps what the operator typed for a "relay init" that failed, in the store's folder.
const AnswersFile = ".init-answers"

// Hosted reports whether hosts need an account token to enrol.
func (a AccountSettings) Hosted() bool { return a.Authority == relay.AuthorityJWKS }

// Approval reports whether hosts need the operator's approval or an invite to enrol.
func (a AccountSettings) Approval() bool { return a.Authority == relay.AuthorityApproval }

// AuthorityIsSet reports whether the last read found an authority, instead of using the default.
func (r *Reader) AuthorityIsSet() bool { return r.sources["authority"].kind != "default" }

// CheckAuthorityChosen returns a usage error if a new store would be open only by default, where
// that is rarely meant: on Railway, under the systemd unit, or after a "relay init" that failed.
func (s Settings) CheckAuthorityChosen() error {
	if s.Accounts.IsChosen {
		return nil
	}
	if _, err := os.Lstat(filepath.Join(s.StoreDir, AnswersFile)); err == nil { // opening the store reports an inaccessible folder
		return errkind.Usage(errors.New("relay init did not finish, so this relay would let any host enrol: " +
			"run agentmbx relay init, or set MBX_RELAY_AUTHORITY=host-key for an open relay"))
	}
	if _, onPlatform := Platform(); !onPlatform && !s.RequireStore {
		return nil
	}
	return errkind.Usage(errors.New("a new store needs MBX_RELAY_AUTHORITY: set it to approval to admit only the hosts that you invite or approve, " +
		"to jwks for accounts, or to host-key to let any host enrol"))
}

// UseStoredAuthority replaces the default authority in s with the one that the store
// remembers, and makes Describe say so. name is "" if that is unknown.
func (r *Reader) UseStoredAuthority(s *Settings, name string) {
	r.sources["authority"] = source{kind: "default", name: "(unless the store remembers another)"}
	if name != "" {
		s.Accounts.Authority, r.sources["authority"] = name, source{kind: "default", name: "(remembered by the store)"}
	}
}

// AuthorityPredates reports whether the authority comes from a file in the store's folder
// that was last saved before t. A snapshot of the volume brings such a file back.
func (r *Reader) AuthorityPredates(storeDir string, t time.Time) bool {
	from := r.sources["authority"]
	if from.kind != "file" || filepath.Dir(from.file) != filepath.Clean(storeDir) {
		return false
	}
	info, err := os.Stat(from.file)
	return err != nil || info.ModTime().Before(t)
}

// OpenEnrolmentWarning returns a warning if other machines can reach the relay and
// any of them may enrol, and otherwise "".
func (s Settings) OpenEnrolmentWarning() string {
	const risk = "any host that can reach it may enrol: set MBX_RELAY_AUTHORITY=approval to admit only your own"
	switch {
	case s.Accounts.Authority != relay.AuthorityHostKey, s.IsAuthorityMisspelt():
	case !netutil.IsLoopback(s.Bind):
		return "the relay listens on " + s.Bind + " and " + risk
	case s.TrustProxy != "":
		return "the relay is behind a proxy and " + risk
	}
	return ""
}

// ExtraAudienceList returns the audiences that a token may have beside the relay's URL.
func (a AccountSettings) ExtraAudienceList() []string { return splitAudiences(a.ExtraAudiences) }

func splitAudiences(s string) []string {
	return strings.FieldsFunc(s, func(r rune) bool { return r == ',' || unicode.IsSpace(r) })
}

// audiences refuses wildcards and pasted JSON, which would silently match nothing.
func audiences(to *string) value {
	const want = "audiences separated by commas, without quotation marks or wildcards"
	return field[string]{to, form{expected: want, list: true}, func(s string) (string, error) {
		list := strings.Join(splitAudiences(s), ",")
		return list, validIf(display.Printable(list) && !strings.ContainsAny(list, `*"'“”‘’`) && !strings.HasPrefix(list, "["))
	}}
}

// KeysURL returns the URL at which the relay first looks for the issuer's public keys.
func (a AccountSettings) KeysURL() string {
	return cmp.Or(a.JWKSURL, strings.TrimRight(a.Issuer, "/")+"/.well-known/jwks.json")
}

// CheckAccounts checks that the account settings are consistent.
func (s Settings) CheckAccounts() error {
	var errs []error
	a := s.Accounts
	if !a.Hosted() {
		effect := "lets any host enrol"
		if a.Approval() {
			effect = "does not use accounts"
		}
		// An unused issuer would leave a relay open that is meant to be closed.
		for _, st := range [][2]string{
			{"MBX_RELAY_ISSUER", a.Issuer}, {"MBX_RELAY_JWKS_URL", a.JWKSURL}, {"MBX_RELAY_DENY_URL", a.DenyURL},
			{"MBX_RELAY_EXTRA_AUDIENCES", a.ExtraAudiences},
		} {
			if st[1] != "" {
				errs = append(errs, fmt.Errorf("%s is set, but MBX_RELAY_AUTHORITY is %s, which %s: set MBX_RELAY_AUTHORITY=jwks, or unset %[1]s", st[0], a.Authority, effect))
			}
		}
		return errkind.Usage(errors.Join(errs...))
	}
	if a.Issuer == "" {
		errs = append(errs, errors.New("MBX_RELAY_AUTHORITY is jwks: set MBX_RELAY_ISSUER to the accounts issuer's URL, exactly as in the iss claim of its tokens"))
	}
	if s.PublicURL == "" {
		errs = append(errs, errors.New("MBX_RELAY_AUTHORITY is jwks: set MBX_RELAY_PUBLIC_URL (or --public-url) to the URL that hosts use, which is also the token audience"))
	} else if trustedURL(new(string), false).set(s.PublicURL) != nil {
		errs = append(errs, fmt.Errorf("MBX_RELAY_AUTHORITY is jwks, and MBX_RELAY_PUBLIC_URL is %s: set an https URL, or http on loopback, because hosts send their tokens to it", cmdutil.QuoteValue(s.PublicURL)))
	}
	return errkind.Usage(errors.Join(errs...))
}
