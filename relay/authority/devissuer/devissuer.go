// Package devissuer is a small accounts issuer for development, tests and relays with
// few users. It serves a key set, the device flow, host enrolment, tokens and a deny list.
//
// Keys, hosts, sessions and denials are stored in one file, which is replaced atomically
// before a request that changes it returns. Pending logins, nonces and the IDs of used
// assertions and DPoP proofs are kept in memory, so a restart cancels pending logins.
package devissuer

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"

	"github.com/gofrs/flock"

	"github.com/agentmbx/agentmbx/relay/util/netutil"
	"github.com/agentmbx/agentmbx/relay/util/ratelimit"
)

// Options configures an Issuer.
type Options struct {
	Dir   string           // where keys, hosts and the deny list are kept
	Base  string           // the issuer's URL, used as iss and for logins
	Relay string           // the relay's public URL, used as the aud of its tokens
	API   string           // the URL of the second resource; "" means Base + "/api"
	TTL   time.Duration    // token lifetime, at most LongestTTL; zero means 10 minutes
	Auto  bool             // approve every login
	Now   func() time.Time // nil means time.Now
	Log   *slog.Logger

	Alg    string            // the algorithm of new keys: "EdDSA" (the default) or "ES256"
	NoPush bool              // do not push revocations; the relay fetches the list instead
	Push   http.RoundTripper // the transport for pushes; nil means the default

	// Strict requires a DPoP proof at /token and {"token": …} at /revoke-session, as
	// Better Auth does. Otherwise they are checked only if sent: older hosts send neither.
	Strict bool
}

// LongestTTL is the longest token lifetime that a relay accepts.
const LongestTTL = 15 * time.Minute

// Limits of an issuer, which is meant for a few users.
const (
	maxHosts    = 10_000
	maxKeys     = 8
	maxSessions = 1_000
	maxLogins   = 1_000
	maxJTIs     = 20_000

	callsPerMinute  = 1_200 // per client address
	loginsPerMinute = 120   // per client address
	rateAddresses   = 10_000
)

// ErrInUse is returned when another issuer has locked the folder.
var ErrInUse = errors.New("another issuer is already using this folder: stop it, or choose another --dir")

// Issuer is a development issuer. Safe for concurrent use.
type Issuer struct {
	options      Options
	lock         *flock.Flock
	mux          *http.ServeMux
	requestRates *ratelimit.Limiter // guarded by mu

	mu         sync.Mutex
	state      state
	keys       []signingKey         // parsed from state.Keys; the first one signs
	logins     map[string]*login    // by user code
	codes      map[string]*login    // by the hash of a device code
	nonces     map[string]nonce     // by the hash of a session
	usedJTIs   map[string]time.Time // IDs of used assertions and proofs, with their expiry
	denyToken  signedDenials        // the most recently signed deny list
	loginRates *ratelimit.Limiter
}

// New opens or creates an issuer's folder, and locks it until Close.
func New(o Options) (*Issuer, error) {
	if err := o.applyDefaults(); err != nil {
		return nil, err
	}
	lock, err := lockFolder(o.Dir)
	if err != nil {
		return nil, err
	}
	i := &Issuer{
		options: o, lock: lock,
		requestRates: ratelimit.New(callsPerMinute, rateAddresses), loginRates: ratelimit.New(loginsPerMinute, rateAddresses),
		logins: map[string]*login{}, codes: map[string]*login{}, nonces: map[string]nonce{}, usedJTIs: map[string]time.Time{},
	}
	if err := i.loadState(); err != nil {
		return nil, errors.Join(err, lock.Close())
	}
	i.mux = i.newMux()
	return i, nil
}

// Close unlocks the folder. The issuer must not be used afterwards.
func (i *Issuer) Close() error { return i.lock.Close() }

// Base returns the issuer's URL, which is the iss of its tokens.
func (i *Issuer) Base() string { return i.options.Base }

// applyDefaults fills in defaults and validates the options.
func (o *Options) applyDefaults() error {
	var err error
	if o.Base, err = normaliseURL(o.Base); err != nil {
		return fmt.Errorf("the issuer's own URL %w", err)
	}
	if o.Relay, err = normaliseURL(o.Relay); err != nil {
		return fmt.Errorf("the relay's URL %w", err)
	}
	if o.API, err = normaliseURL(cmp.Or(o.API, o.Base+"/api")); err != nil {
		return fmt.Errorf("the API's URL %w", err)
	}
	if o.API == o.Relay {
		return errors.New("the relay and the API have the same URL: use different URLs, so that a token for one is not valid for the other")
	}
	o.TTL = cmp.Or(o.TTL, 10*time.Minute)
	if o.TTL < time.Second || o.TTL > LongestTTL {
		return fmt.Errorf("invalid token lifetime %s: use 1s to %s", o.TTL, LongestTTL)
	}
	o.Alg = cmp.Or(o.Alg, algEdDSA)
	if o.Alg != algEdDSA && o.Alg != algES256 {
		return fmt.Errorf("unsupported algorithm %.20q: use %s or %s", o.Alg, algEdDSA, algES256)
	}
	if o.Now == nil {
		o.Now = time.Now
	}
	o.Log = cmp.Or(o.Log, slog.New(slog.DiscardHandler))
	return nil
}

// normaliseURL validates an issuer or audience URL and removes trailing slashes, because
// such URLs are compared as strings.
func normaliseURL(s string) (string, error) {
	u, err := url.Parse(s)
	if err != nil || !isPlainWebURL(u) || strings.ContainsAny(s, "?#") || len(s) > 500 {
		return "", errors.New("is invalid: use an http or https URL without a user name, query or fragment")
	}
	return strings.TrimRight(s, "/"), nil
}

// isPlainWebURL reports whether u is an http or https URL with a host and no user name.
func isPlainWebURL(u *url.URL) bool {
	isWeb := u.Scheme == "http" || u.Scheme == "https"
	return isWeb && u.Hostname() != "" && u.User == nil
}

// IsSecureURL reports whether hosts and relays accept base as an issuer's URL. They require
// https, or http on loopback.
func IsSecureURL(base string) bool {
	u, err := url.Parse(base)
	if err != nil {
		return false
	}
	return u.Scheme == "https" || netutil.IsLoopback(u.Hostname())
}
