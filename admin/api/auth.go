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
	maxFailures  = 10   // failed tries a minute, by address
	maxAddresses = 4096 // that are counted at once
	maxLogLines  = 10   // of log a minute about failed tries, from all addresses
)

// authenticator lets a request through to the desk that its token opens. It looks at
// nothing else of a request before that.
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
	// Nobody without a token keeps a place, whatever is to come yet of the body.
	w.Header().Set("Connection", "close")
	end, conn := time.Now().Add(g.full.timeouts.refused), http.NewResponseController(w)
	_, _ = conn.SetReadDeadline(end), conn.SetWriteDeadline(end) // only tests have a w without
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

// handlerForToken is the handler that the token opens, nil when none. Both hashes are
// compared whatever the first says.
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

// recordFailure counts a failed try. Nothing of the token gets into the log.
func (g *authenticator) recordFailure(at, what string) {
	now := g.now()
	g.failures.Allow(at, now)
	if g.logLimit.Allow("", now) {
		g.log.Warn("admin API request refused", "from", at, "why", what)
	}
}

// tokenPattern is a token of our making, or much of one.
var tokenPattern = regexp.MustCompile(TokenPrefix + "[0-9a-f]{16}")

// hasTokenInURL reports whether a token came in the URL: as a parameter, or as the user
// in front of the host, which clients send as Basic authorization; one of ours
// anywhere.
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

// addressKey is what failed tries are counted by: an IPv4 address, or an IPv6 /64,
// which is the least that one client is given.
func addressKey(remote string) string {
	p, err := netip.ParseAddrPort(remote)
	if err != nil {
		return remote
	}
	a := p.Addr().Unmap().WithZone("")
	if a.Is4() {
		return a.String()
	}
	prefix, _ := a.Prefix(64) // fails for a longer one only
	return prefix.String()
}

// actorPrefix says where a call came from. The token tells that somebody may, not who:
// the actor that follows is the caller's own word.
func actorPrefix(r *http.Request) string {
	at := r.RemoteAddr
	if p, err := netip.ParseAddrPort(at); err == nil {
		at = p.Addr().Unmap().String()
	}
	return "tcp:" + at + " "
}
