package api

import (
	"crypto/sha256"
	"crypto/subtle"
	"log/slog"
	"net/http"
	"net/netip"
	"net/url"
	"regexp"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/ratelimit"
)

const (
	maxFailures  = 10   // failed attempts per minute and address
	maxAddresses = 4096 // addresses tracked at once
	maxLogLines  = 10   // log lines per minute about failed attempts, in total
)

// authenticator passes a request to the full or the read-only handler, depending on its
// token. It does not route a request or read its body until the token is accepted.
type authenticator struct {
	full, readOnly     *handler
	tokens             func() tokenHashes
	log                *slog.Logger
	now                func() time.Time
	failures, logLimit *ratelimit.Limiter
}

func (g *authenticator) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	at := addressKey(r.RemoteAddr)
	limited, inURL := g.failures.Spent(at, g.now()), hasTokenInURL(r)
	if h := g.handlerForToken(r.Header["Authorization"]); h != nil && !limited && !inURL {
		markAuthenticated(r)
		h.ServeHTTP(w, r)
		return
	}
	// Close the connection soon, even if more of the body is coming, so that an
	// unauthenticated client cannot hold a connection slot.
	w.Header().Set("Connection", "close")
	end, conn := time.Now().Add(g.full.timeouts.refused), http.NewResponseController(w)
	_, _ = conn.SetReadDeadline(end), conn.SetWriteDeadline(end) // only test writers lack deadlines
	switch {
	case limited:
		w.Header().Set("Retry-After", "60")
		writeJSON(w, http.StatusTooManyRequests, errorResponse{"too many failed attempts from this address: wait a minute", "REFUSED"})
	case inURL:
		g.recordFailure(at, "token in the URL")
		writeJSON(w, http.StatusBadRequest, errorResponse{"tokens in URLs are not accepted, because URLs get logged: replace that token, and send the new one as a bearer token", "BAD_REQUEST"})
	default:
		g.recordFailure(at, "missing or wrong token")
		w.Header().Set("WWW-Authenticate", "Bearer")
		writeJSON(w, http.StatusUnauthorized, errorResponse{"missing or wrong admin token: its hash must match MBX_ADMIN_TOKEN_SHA256 or MBX_ADMIN_READONLY_TOKEN_SHA256 on the relay", "REFUSED"})
	}
}

// handlerForToken returns the handler for the token in the Authorization header lines, or
// nil if the token is missing or wrong. It always compares both hashes, so that timing
// reveals nothing.
func (g *authenticator) handlerForToken(lines []string) *handler {
	if len(lines) != 1 {
		return nil
	}
	scheme, token, _ := strings.Cut(lines[0], " ")
	if !strings.EqualFold(scheme, "Bearer") || !validToken(token) {
		return nil
	}
	sum, valid := sha256.Sum256([]byte(token)), g.tokens()
	full := subtle.ConstantTimeCompare(sum[:], valid.full[:])
	reading := subtle.ConstantTimeCompare(sum[:], valid.readOnly[:])
	switch {
	case full == 1:
		return g.full
	case reading == 1:
		return g.readOnly
	}
	return nil
}

// recordFailure counts and logs a failed attempt. It never logs any part of the token.
func (g *authenticator) recordFailure(at, what string) {
	now := g.now()
	g.failures.Allow(at, now)
	if g.logLimit.Allow("", now) {
		g.log.Warn("admin API request refused", "from", at, "why", what)
	}
}

// tokenPattern matches the start of a token that agentmbx generated.
var tokenPattern = regexp.MustCompile(TokenPrefix + "[0-9a-f]{16}")

// hasTokenInURL reports whether the request's URL contains a token, either as a query
// parameter or as user info, which clients send as Basic authorization. A token that
// matches tokenPattern is found anywhere in the URL.
func hasTokenInURL(r *http.Request) bool {
	if r.URL.User != nil || strings.Contains(r.Host, "@") || tokenPattern.MatchString(r.RequestURI) {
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

// actorPrefix returns the client's address as a prefix for the actor. A token grants access
// but identifies no user, so the actor that the client supplies is unverified.
func actorPrefix(r *http.Request) string {
	at := r.RemoteAddr
	if p, err := netip.ParseAddrPort(at); err == nil {
		at = p.Addr().Unmap().String()
	}
	return "tcp:" + at + " "
}
