// Package jwks admits hosts that present an account token. It verifies tokens offline,
// against the JSON Web Key Set that the issuer publishes. The token format is in
// docs/reference/protocol.md, under "Account tokens".
//
// Checks run in a fixed order, and each has its own code. An unknown key ID causes at most
// one fetch a minute, shared by all waiting requests. A successful fetch replaces the set,
// so a removed key stops working at once, even if it was the last. The set is stored, so the
// relay can restart while the issuer is down. It is usable for an hour after its fetch.
package jwks

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Options configures an Authority.
type Options struct {
	Issuer   string // must equal a token's iss
	Audience string // the relay's public URL; must be in a token's aud
	URL      string // the key set's URL; https, or http on loopback
	DenyURL  string // the deny list's URL, or ""; same rules as URL

	// ExtraAudiences may appear in aud beside Audience. Any other value is refused.
	ExtraAudiences []string

	// Discover enables OpenID Connect and RFC 8414 discovery when the server has no key
	// set at URL. Issuer must then follow the same rules as URL.
	Discover bool

	Store     store.Store       // where the last good key set is kept
	Transport http.RoundTripper // nil means a default transport
	Now       func() time.Time  // nil means time.Now
	Log       *slog.Logger      // nil discards the log
}

// Authority verifies the tokens of one issuer. Safe for concurrent use.
type Authority struct {
	issuer         string
	audience       string
	extraAudiences []string
	refusals       *refusalLogger
	now            func() time.Time
	keys           *keySet
	denials        *denyListFetcher
}

var _ relay.Issuer = (*Authority)(nil)

// New returns an Authority with the key set saved in the store. It makes no request.
func New(ctx context.Context, o Options) (*Authority, error) {
	if o.Issuer == "" || o.Audience == "" || o.Store == nil {
		return nil, errors.New("account tokens require an issuer, the relay's public URL and a store")
	}
	a, err := newAuthority(o)
	if err != nil {
		return nil, err
	}
	if err := a.keys.loadKeys(ctx); err != nil {
		return nil, err
	}
	return a, nil
}

// Probe fetches the issuer's keys, and fetches and verifies its deny list if there is one.
// It fails if the issuer spells its URL with another final slash. It does not use o.Store.
func Probe(ctx context.Context, o Options) error {
	a, err := newAuthority(o)
	if err != nil {
		return err
	}
	keys, discovered, err := a.keys.fetchKeys(ctx)
	if err != nil {
		return fmt.Errorf("fetch the key set: %w", err)
	}
	if discovered == "" {
		if err := a.keys.checkIssuerSlash(ctx); err != nil {
			return err
		}
	}
	a.keys.replaceKeys(keys, discovered, a.now())
	token, err := a.FetchDenials(ctx)
	if token != "" {
		_, err = a.VerifyDenials(ctx, token)
	}
	return err
}

func newAuthority(o Options) (*Authority, error) {
	if err := checkURL("key set", o.URL); err != nil {
		return nil, err
	}
	if o.DenyURL != "" {
		if err := checkURL("deny list", o.DenyURL); err != nil {
			return nil, err
		}
	}
	if o.Discover {
		if err := checkURL("issuer", o.Issuer); err != nil {
			return nil, err
		}
	}
	log := cmp.Or(o.Log, slog.New(slog.DiscardHandler))
	if o.Now == nil {
		o.Now = time.Now
	}
	// Strip the monotonic reading, because a saved key set has only a wall-clock time.
	wall := func() time.Time { return o.Now().Round(0).UTC() }
	client := newFetcher(o.Transport)
	return &Authority{
		issuer: o.Issuer, audience: o.Audience, extraAudiences: slices.Clone(o.ExtraAudiences), now: wall,
		refusals: &refusalLogger{log: log, logged: map[string]time.Time{}},
		denials:  &denyListFetcher{url: o.DenyURL, fetcher: client},
		keys: &keySet{
			issuer: o.Issuer, url: o.URL, discover: o.Discover, fetcher: client, store: o.Store, now: wall, log: log,
		},
	}, nil
}

// Authorize checks the proof of a host that asks to enrol. If no current keys are
// available, it returns an error together with the refusal code.
func (a *Authority) Authorize(ctx context.Context, applicant relay.Applicant) (relay.Grant, error) {
	e := a.newTokenCheck()
	e.applicant = applicant
	if failed := firstFailed(ctx, accountChecks, e); failed != nil {
		a.refusals.logRefusal(failed.code, e)
		refused := relay.Grant{Code: failed.code, Reason: failed.text}
		if failed.code == wire.ReasonProofMissing {
			refused.Reason += ": sign in with agentmbx login --base-url " + a.loginURL()
		}
		if failed.code == keysUnavailable {
			return refused, &relay.Error{
				Kind: relay.Unavailable, Code: failed.code, Text: failed.code + ": " + failed.text, Reason: failed.code,
			}
		}
		return refused, nil
	}
	c := e.token.claims
	return relay.Grant{
		OK: true, By: "account-token", CloudKey: c.jkt.value,
		Account: c.account.value, Org: c.org.value, ClientID: c.clientName().value, SessionEnds: c.exp.at,
	}, nil
}

// loginURL returns the issuer's URL, or a placeholder if a refusal's 200 characters would cut it off.
func (a *Authority) loginURL() string {
	if len(a.issuer) > 100 {
		return "URL"
	}
	return a.issuer
}

// VerifyDenials verifies a deny token and returns its entries.
func (a *Authority) VerifyDenials(ctx context.Context, token string) (relay.DenyList, error) {
	e := a.newTokenCheck()
	e.rawToken = token
	if failed := firstFailed(ctx, denyChecks, e); failed != nil {
		a.refusals.logRefusal(failed.code, e)
		return relay.DenyList{}, &relay.Error{Kind: denyErrorKind(failed.code), Code: failed.code, Text: failed.text}
	}
	c := e.token.claims
	return relay.DenyList{ID: c.jti.value, IAT: c.iat.at, Expires: c.exp.at, Deny: e.deny}, nil
}

// Refresh fetches the key set and returns a summary of the changes.
func (a *Authority) Refresh(ctx context.Context) (detail string, err error) {
	return a.keys.refresh(ctx)
}

// FetchDenials fetches the deny list. It returns "" if no list is configured, or if the
// list is the one last passed to Taken.
func (a *Authority) FetchDenials(ctx context.Context) (token string, err error) {
	return a.denials.fetchList(ctx)
}

// Taken records that a fetched deny list was applied, so that it is not downloaded
// again until its ETag changes.
func (a *Authority) Taken(token string) { a.denials.markApplied(token) }

// IssuerURL returns the issuer's URL, which the relay publishes so that hosts can sign in there.
func (a *Authority) IssuerURL() string { return a.issuer }

// State returns the status of the key set.
func (a *Authority) State() relay.IssuerState { return a.keys.issuerState() }
