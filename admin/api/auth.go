package api

import (
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"errors"
	"log/slog"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
	"github.com/agentmbx/agentmbx/relay/util/ratelimit"
)

const (
	maxFailures  = 10   // failed attempts per minute and address
	maxAddresses = 4096 // addresses tracked at once
	maxLogLines  = 10   // log lines per minute about failed attempts, in total

	verifyTimeout = 10 * time.Second // for reading a named token from the store
)

// authenticator passes a request to the handler for its token's permission. It does not
// route a request or read its body until the token is accepted.
type authenticator struct {
	full, readOnly, backups *handler
	tokens                  func() tokenHashes
	named                   TokenVerifier // may be nil
	log                     *slog.Logger
	now                     func() time.Time
	failures, logLimit      *ratelimit.Limiter

	trust server.TrustMode
	// Behind a proxy, an address that has failed too often may still present a valid token. Its
	// requests take turns to read the store, unless their token has been valid before.
	turn       chan struct{} // a lock
	seenTokens sync.Map      // the TokenHash of every token that has been accepted
}

// authFailure is the reason why a request is not authenticated.
type authFailure struct {
	status int
	errorResponse
	logged string // "" if it is not logged
	// counted is false for a token that the relay knows, so that a TUI that is still open with
	// a revoked token cannot lock out the other operators at its address.
	counted bool
}

var (
	lockedOut  = &authFailure{http.StatusTooManyRequests, errorResponse{Error: "too many failed attempts from this address: wait a minute", Code: "REFUSED"}, "", false}
	tokenInURL = &authFailure{http.StatusBadRequest,
		errorResponse{Error: "tokens in URLs are not accepted, because URLs get logged: replace that token, and send the new one as a bearer token", Code: "BAD_REQUEST"}, "token in the URL", true}
	wrongToken = &authFailure{http.StatusUnauthorized,
		errorResponse{Error: "missing or wrong admin token: create one on the relay's machine with agentmbx relay admin tokens create NAME", Code: "REFUSED"}, "missing or wrong token", true}
)

func (auth *authenticator) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Cache-Control", "no-store")
	client, token := auth.clientAddress(r), bearerToken(r.Header["Authorization"])
	grant, failure := auth.authenticate(r, addressKey(client), token)
	if failure != nil {
		markConn(r, connSuspect)
		auth.refuseRequest(w, addressKey(client), failure)
		return
	}
	markConn(r, connAuthenticated)
	h := *auth.handlerFor(grant)
	h.actorPrefix = "tcp:" + client + " " // the actor that the client supplies is unverified
	if grant.Name != "" {
		h.actorPrefix = grant.ActorPrefix() + h.actorPrefix
	}
	h.serveWhileAllowed(w, r, func(ctx context.Context) error {
		current, failure := auth.checkToken(ctx, token, auth.verify)
		if failure == nil && current.Permission() != grant.Permission() {
			failure = wrongToken
		}
		if failure != nil {
			return admin.ErrorOfKind(failure.Code, failure.Error)
		}
		return nil
	})
}

func (auth *authenticator) handlerFor(grant relay.TokenGrant) *handler {
	switch {
	case !grant.ReadOnly:
		return auth.full
	case grant.Backups:
		return auth.backups
	}
	return auth.readOnly
}

// clientAddress returns the IP address of a request's client.
func (auth *authenticator) clientAddress(r *http.Request) string {
	if a, ok := auth.trust.ClientIP(r); ok {
		return a.String()
	}
	return r.RemoteAddr
}

// authenticate returns what a new request from addr may do.
func (auth *authenticator) authenticate(r *http.Request, addr, token string) (grant relay.TokenGrant, failure *authFailure) {
	limited := auth.failures.Exhausted(addr, auth.now())
	if limited && auth.trust == server.TrustNone {
		return grant, lockedOut
	}
	hash := TokenHash(sha256.Sum256([]byte(token)))
	_, seen := auth.seenTokens.Load(hash)
	switch {
	case hasTokenInURL(r):
		failure = tokenInURL
	case limited && !seen:
		markConn(r, connSuspect)
		grant, failure = auth.checkToken(r.Context(), token, auth.verifyInTurn)
	default:
		grant, failure = auth.checkToken(r.Context(), token, auth.verify)
	}
	switch {
	case failure == nil && !seen:
		auth.seenTokens.Store(hash, true)
	case failure != nil && limited && failure.counted:
		failure = lockedOut
	}
	return grant, failure
}

// verify reads a named token from the store.
func (auth *authenticator) verify(ctx context.Context, token string) (relay.AdminToken, error) {
	ctx, cancel := context.WithTimeout(ctx, verifyTimeout)
	defer cancel()
	return auth.named(ctx, token)
}

// verifyInTurn is like verify, but for one caller at a time.
func (auth *authenticator) verifyInTurn(ctx context.Context, token string) (relay.AdminToken, error) {
	select {
	case auth.turn <- struct{}{}:
		defer func() { <-auth.turn }()
		return auth.verify(ctx, token)
	case <-ctx.Done():
		return relay.AdminToken{}, ctx.Err()
	}
}

// refuseRequest counts, logs and responds to a failed attempt. It never logs any part of the token.
func (auth *authenticator) refuseRequest(w http.ResponseWriter, addr string, failure *authFailure) {
	if failure.counted {
		auth.failures.Allow(addr, auth.now())
	}
	if failure.logged != "" && auth.logLimit.Allow("", auth.now()) {
		auth.log.Warn("admin API request refused", "from", addr, "why", failure.logged)
	}
	// Close the connection soon, even if more of the body is coming, so that an
	// unauthenticated client cannot hold a connection slot.
	w.Header().Set("Connection", "close")
	end, conn := time.Now().Add(auth.full.timeouts.refused), http.NewResponseController(w)
	_, _ = conn.SetReadDeadline(end), conn.SetWriteDeadline(end) // only test writers lack deadlines
	switch failure.status {
	case http.StatusUnauthorized:
		w.Header().Set("WWW-Authenticate", "Bearer")
	case http.StatusTooManyRequests:
		w.Header().Set("Retry-After", "60")
	}
	writeJSON(w, failure.status, failure.errorResponse)
}

// bearerToken returns the token in the Authorization header lines, or "".
func bearerToken(lines []string) string {
	if len(lines) != 1 {
		return ""
	}
	scheme, token, _ := strings.Cut(lines[0], " ")
	if !strings.EqualFold(scheme, "Bearer") {
		return ""
	}
	return token
}

// checkToken returns what a token allows. A configured token has no name, and works without
// the store. Both configured hashes are always compared, so that timing reveals nothing.
func (auth *authenticator) checkToken(ctx context.Context, token string, verify TokenVerifier) (grant relay.TokenGrant, _ *authFailure) {
	sum, configured := sha256.Sum256([]byte(token)), auth.tokens()
	full := subtle.ConstantTimeCompare(sum[:], configured.full[:])
	reading := subtle.ConstantTimeCompare(sum[:], configured.readOnly[:])
	switch {
	case !validToken(token):
		return grant, wrongToken
	case full == 1 || reading == 1:
		return relay.TokenGrant{ReadOnly: full == 0}, nil
	case auth.named == nil || !tokenPattern().MatchString(token):
		return grant, wrongToken
	}
	named, err := verify(ctx, token)
	switch {
	case errors.Is(err, store.ErrNotFound):
		return grant, wrongToken
	case err != nil: // the caller is unknown, so only the log gets the cause
		const text = "the relay cannot check named tokens, because its store or its revocations are unavailable: try again, or run the command on the relay's machine"
		return grant, &authFailure{http.StatusServiceUnavailable, errorResponse{Error: text, Code: admin.Kind(store.ErrUnavailable)}, "check the token: " + err.Error(), false}
	case named.State != relay.TokenActive:
		why := "the admin token " + named.Name + " is " + named.State
		response := errorResponse{Error: why + ": ask the relay's operator for a new one", Code: "REFUSED", RevokedByRestore: named.RevokedBy == store.ActorRestore}
		return grant, &authFailure{http.StatusUnauthorized, response, why, false}
	}
	return named.TokenGrant, nil
}

// tokenPattern matches the start of a token that agentmbx generated.
var tokenPattern = lazyregexp.New(admin.TokenPrefix + "[0-9a-f]{16}")

// hasTokenInURL reports whether the request's URL contains a token, either as a query
// parameter or as user info, which clients send as Basic authorization. A token that
// matches tokenPattern is found anywhere in the URL.
func hasTokenInURL(r *http.Request) bool {
	if r.URL.User != nil || strings.Contains(r.Host, "@") || tokenPattern().MatchString(r.RequestURI) {
		return true
	}
	for _, line := range r.Header["Authorization"] {
		if scheme, _, _ := strings.Cut(line, " "); strings.EqualFold(scheme, "Basic") {
			return true
		}
	}
	for pair := range strings.FieldsFuncSeq(r.URL.RawQuery, func(c rune) bool { return c == '&' || c == ';' }) {
		name, _, _ := strings.Cut(pair, "=")
		if plain, err := url.QueryUnescape(name); err == nil {
			name = plain
		}
		switch strings.ToLower(name) {
		case "token", "access_token", "admin_token", "bearer", "authorization", "auth", "api_key", "apikey", "password":
			return true
		}
	}
	return false
}

// addressKey returns the key under which failed attempts are counted. It is the IPv4
// address or the IPv6 /64 prefix, because one IPv6 client usually controls at least a /64.
func addressKey(remote string) string {
	a, err := netip.ParseAddr(remote)
	if p, portErr := netip.ParseAddrPort(remote); portErr == nil {
		a, err = p.Addr(), nil
	}
	if err != nil {
		return remote
	}
	a = a.Unmap().WithZone("")
	if a.Is4() {
		return a.String()
	}
	prefix, _ := a.Prefix(64) // 64 is always valid for IPv6
	return prefix.String()
}
