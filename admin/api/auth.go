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
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/lazyregexp"
	"github.com/agentmbx/agentmbx/relay/ratelimit"
	"github.com/agentmbx/agentmbx/relay/store"
)

const (
	maxFailures  = 10   // failed attempts per minute and address
	maxAddresses = 4096 // addresses tracked at once
	maxLogLines  = 10   // log lines per minute about failed attempts, in total

	verifyTimeout = 10 * time.Second // for reading a named token from the store
)

// authenticator passes a request to the full or the read-only handler, depending on its
// token. It does not route a request or read its body until the token is accepted.
type authenticator struct {
	full, readOnly     *handler
	tokens             func() tokenHashes
	named              TokenVerifier // may be nil
	log                *slog.Logger
	now                func() time.Time
	failures, logLimit *ratelimit.Limiter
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
		errorResponse{Error: "missing or wrong admin token: create one on this relay with agentmbx relay admin tokens create NAME", Code: "REFUSED"}, "missing or wrong token", true}
)

func (auth *authenticator) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	addr, token := addressKey(r.RemoteAddr), bearerToken(r.Header["Authorization"])
	switch {
	case auth.failures.Exhausted(addr, auth.now()):
		w.Header().Set("Retry-After", "60")
		auth.refuseRequest(w, addr, lockedOut)
		return
	case hasTokenInURL(r):
		auth.refuseRequest(w, addr, tokenInURL)
		return
	}
	grant, failure := auth.checkToken(r.Context(), token)
	if failure != nil {
		auth.refuseRequest(w, addr, failure)
		return
	}
	markAuthenticated(r)
	h := *auth.full
	if grant.ReadOnly {
		h = *auth.readOnly
	}
	h.actorPrefix = actorPrefix(r)
	if grant.Name != "" {
		h.actorPrefix = grant.ActorPrefix() + h.actorPrefix
	}
	h.serveWhileAllowed(w, r, func(ctx context.Context) error {
		current, failure := auth.checkToken(ctx, token)
		if failure == nil && current.ReadOnly != grant.ReadOnly {
			failure = wrongToken
		}
		if failure != nil {
			return admin.ErrorOfKind(failure.Code, failure.Error)
		}
		return nil
	})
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
	if failure.status == http.StatusUnauthorized {
		w.Header().Set("WWW-Authenticate", "Bearer")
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
func (auth *authenticator) checkToken(ctx context.Context, token string) (grant relay.TokenGrant, _ *authFailure) {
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
	ctx, cancel := context.WithTimeout(ctx, verifyTimeout)
	defer cancel()
	named, err := auth.named(ctx, token)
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
var tokenPattern = lazyregexp.New(TokenPrefix + "[0-9a-f]{16}")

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
	p, err := netip.ParseAddrPort(remote)
	if err != nil {
		return remote
	}
	a := p.Addr().Unmap().WithZone("")
	if a.Is4() {
		return a.String()
	}
	prefix, _ := a.Prefix(64) // 64 is always valid for IPv6
	return prefix.String()
}

// actorPrefix returns the client's address as a prefix for the actor. The actor that the
// client supplies is unverified.
func actorPrefix(r *http.Request) string {
	addr := r.RemoteAddr
	if p, err := netip.ParseAddrPort(addr); err == nil {
		addr = p.Addr().Unmap().String()
	}
	return "tcp:" + addr + " "
}
