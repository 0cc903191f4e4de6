package devissuer

import (
	"cmp"
	"crypto/rand"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// The device flow (RFC 8628).
const (
	cliClientID = "agentmbx-cli"
	deviceGrant = "urn:ietf:params:oauth:grant-type:device_code"

	loginLife      = 10 * time.Minute
	pollInterval   = 5 * time.Second // also added to the interval after a poll that is too early
	autoInterval   = 1 * time.Second // used when logins are approved automatically
	defaultAccount = "dev"           // the account and organisation if none is given
)

// login is a pending device-flow sign-in.
type login struct {
	userCode string
	codeHash string // the hash of the device code
	host     string
	hostFP   string
	expires  time.Time
	interval time.Duration
	polledAt time.Time
	denied   bool
	account  string // "" until it is approved
	org      string
}

// Login describes a sign-in to the operator.
type Login struct {
	Host    string `json:"host"`
	HostFP  string `json:"host_fp"`
	Account string `json:"account,omitempty"`
	Org     string `json:"org,omitempty"`
	Denied  bool   `json:"denied,omitempty"`
}

// handleDeviceCode starts a login.
func (i *Issuer) handleDeviceCode(r *request) (any, error) {
	v, err := r.parseFormOrJSON()
	if err != nil {
		return nil, err
	}
	if v["client_id"] != cliClientID {
		return nil, badClient("client_id must be %s", cliClientID)
	}
	fp, err := wire.ParseFingerprint(v["host_fingerprint"])
	if err != nil || !wire.ValidHostName(v["host"]) {
		return nil, badRequest("host must be a valid host name, and host_fingerprint must be its key's fingerprint")
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	now := i.options.Now()
	if !i.loginRates.Allow(clientAddress(r.Request), now) {
		return nil, refuse(http.StatusTooManyRequests, codeUnavailable, "more than %d logins a minute: try again in a minute", loginsPerMinute)
	}
	i.dropExpiredLogins(now)
	if len(i.logins) >= maxLogins {
		return nil, refuse(http.StatusServiceUnavailable, codeUnavailable, "%d logins are waiting for approval: try again later", maxLogins)
	}
	code := newSecret()
	l := &login{userCode: newUserCode(), codeHash: hashOf(code), host: v["host"], hostFP: fp, expires: now.Add(loginLife), interval: pollInterval}
	if i.options.Auto {
		l.account, l.org, l.interval = defaultAccount, defaultAccount, autoInterval
	}
	i.logins[l.userCode], i.codes[l.codeHash] = l, l
	i.options.Log.Info("login started", "host", l.host, "host_fp", l.hostFP, "user_code", l.userCode, "approved", i.options.Auto)
	page := i.options.Base + "/device"
	return map[string]any{
		"device_code": code, "user_code": l.userCode,
		"verification_uri": page, "verification_uri_complete": page + "?user_code=" + url.QueryEscape(l.userCode),
		"expires_in": seconds(loginLife), "interval": seconds(l.interval),
	}, nil
}

// handleDeviceToken serves the host's polls, and returns a session token once the login is
// approved.
func (i *Issuer) handleDeviceToken(r *request) (any, error) {
	v, err := r.parseFormOrJSON()
	if err != nil {
		return nil, err
	}
	switch {
	case v["grant_type"] != deviceGrant:
		return nil, refuse(http.StatusBadRequest, codeGrantType, "grant_type must be %s", deviceGrant)
	case v["client_id"] != cliClientID:
		return nil, badClient("client_id must be %s", cliClientID)
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	now := i.options.Now()
	l := i.codes[hashOf(v["device_code"])]
	if l == nil {
		return nil, refuse(http.StatusBadRequest, codeGrant, "the device code was already used or the issuer restarted: run agentmbx login --base-url URL again")
	}
	since := now.Sub(l.polledAt)
	fast := !l.polledAt.IsZero() && since >= 0 && since < l.interval
	l.polledAt = now
	switch {
	case !now.Before(l.expires):
		return nil, refuse(http.StatusBadRequest, codeExpired, "the login was not approved in time: run agentmbx login --base-url URL again")
	case fast:
		l.interval += pollInterval
		return nil, refuse(http.StatusBadRequest, codeSlowDown, "wait %s between requests", display.Plural(seconds(l.interval), "second"))
	case l.denied:
		i.dropLogin(l)
		return nil, refuse(http.StatusBadRequest, codeDenied, "the login was denied")
	case l.account == "":
		return nil, refuse(http.StatusBadRequest, codePending, "the login is waiting for approval")
	}
	bearer, err := i.openSession(l, now)
	if err != nil {
		return nil, err
	}
	i.dropLogin(l)
	return map[string]any{"access_token": bearer, "token_type": "Bearer", "expires_in": seconds(sessionLife)}, nil
}

var ownerName = lazyregexp.New(`^[A-Za-z0-9][A-Za-z0-9._@-]{0,63}$`)

// Approve approves the login with a user code. account defaults to "dev", and org to the
// account. It returns ErrNotFound if no pending login has the code.
func (i *Issuer) Approve(code, account, org string) (Login, error) {
	account = cmp.Or(account, defaultAccount)
	org = cmp.Or(org, account)
	if !ownerName().MatchString(account) || !ownerName().MatchString(org) {
		return Login{}, adminError{ErrBadCall, "account and organisation names must have 1 to 64 letters, digits or . _ @ - and start with a letter or digit"}
	}
	return i.decideLogin(code, func(l *login) { l.account, l.org = account, org })
}

// Deny rejects the login with a user code.
func (i *Issuer) Deny(code string) (Login, error) {
	return i.decideLogin(code, func(l *login) { l.denied = true })
}

func (i *Issuer) decideLogin(code string, apply func(*login)) (Login, error) {
	i.mu.Lock()
	defer i.mu.Unlock()
	l := i.logins[normaliseUserCode(code)]
	if l == nil || !i.options.Now().Before(l.expires) {
		return Login{}, adminError{ErrNotFound, "no pending login has this code: run agentmbx login --base-url URL again on the host"}
	}
	if l.denied || l.account != "" {
		return Login{}, adminError{ErrRefused, "this login was already approved or denied"}
	}
	apply(l)
	i.options.Log.Info("login decided", "host", l.host, "host_fp", l.hostFP, "approved", !l.denied, "account", l.account)
	return Login{Host: l.host, HostFP: l.hostFP, Account: l.account, Org: l.org, Denied: l.denied}, nil
}

// dropExpiredLogins removes logins that expired at least loginLife ago. Until then, a poll
// gets an "expired" error.
func (i *Issuer) dropExpiredLogins(now time.Time) {
	for _, l := range i.logins {
		if now.Sub(l.expires) >= loginLife {
			i.dropLogin(l)
		}
	}
}

func (i *Issuer) dropLogin(l *login) {
	delete(i.logins, l.userCode)
	delete(i.codes, l.codeHash)
}

// servePage serves the verification URL of a login. Approval requires access to the
// issuer's folder, so the page only shows the command.
func (i *Issuer) servePage(w http.ResponseWriter, r *http.Request) {
	code := cmp.Or(normaliseUserCode(r.URL.Query().Get("user_code")), "CODE")
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set("Cache-Control", "no-store")
	fmt.Fprintf(w, "This is an agentmbx accounts issuer for development.\n\nTo approve the login, run this on the issuer's machine, where DIR is the issuer's folder:\n\n  agentmbx accounts approve %s --dir DIR\n", code)
}

// userCodeAlphabet has no vowels, so that codes form no words, and no letters that look alike.
const userCodeAlphabet = "BCDFGHJKLMNPQRSTVWXZ"

// newUserCode returns a random code such as WDJB-MJHT.
func newUserCode() string {
	b := make([]byte, 0, 9)
	for len(b) < 9 {
		if len(b) == 4 {
			b = append(b, '-')
		}
		var x [1]byte
		_, _ = rand.Read(x[:]) // never fails
		if x[0] < 240 {        // a multiple of 20, to avoid modulo bias
			b = append(b, userCodeAlphabet[x[0]%20])
		}
	}
	return string(b)
}

// normaliseUserCode returns a typed code in the form of newUserCode, or "" if it is invalid.
func normaliseUserCode(s string) string {
	if len(s) > 32 {
		return ""
	}
	s = strings.ToUpper(strings.NewReplacer("-", "", " ", "").Replace(s))
	if len(s) != 8 || strings.Trim(s, userCodeAlphabet) != "" {
		return ""
	}
	return s[:4] + "-" + s[4:]
}

// newSecret returns 32 random bytes in base64url.
func newSecret() string {
	b := make([]byte, 32)
	_, _ = rand.Read(b) // never fails
	return base64.RawURLEncoding.EncodeToString(b)
}

func newID(prefix string) string {
	b := make([]byte, 10)
	_, _ = rand.Read(b) // never fails
	return prefix + hex.EncodeToString(b)
}

// hashOf returns the form in which bearer tokens and device codes are stored.
func hashOf(s string) string { return wire.HashHex([]byte(s)) }

func seconds(d time.Duration) int64 { return int64(d / time.Second) }
