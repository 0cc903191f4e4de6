package api

import (
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"encoding/hex"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/certfile"
	"github.com/agentmbx/agentmbx/relay/ratelimit"
)

// TCPServer serves the admin API over TCP. Every request requires a token.
type TCPServer struct {
	Address string // host:port
	Service admin.Service
	// Token grants full access, and ReadOnlyToken grants only reads. One of the two may be zero.
	Token, ReadOnlyToken TokenHash
	// NamedTokens, if not nil, checks all other tokens. Both hashes may then be zero.
	NamedTokens TokenVerifier
	// CertFile and KeyFile are the PEM files for TLS. Without them, Address must be a
	// loopback address.
	CertFile, KeyFile string
	Metrics           http.Handler // serves scrapes; may be nil
	Log               *slog.Logger
	Now               func() time.Time // nil means time.Now

	timeouts       timeouts
	failures       *ratelimit.Limiter // failed authentication attempts by address
	reloadedTokens atomic.Value       // the tokens from SetTokens
}

// TokenVerifier looks up a named token, as [relay.Relay.VerifyAdminToken] does.
type TokenVerifier func(ctx context.Context, token string) (relay.AdminToken, error)

type tokenHashes struct{ full, readOnly TokenHash }

// SetTokens overrides Token and ReadOnlyToken from the next request on, also on open
// connections. A zero hash matches no token. It is safe to call during Serve.
func (d *TCPServer) SetTokens(token, readOnlyToken TokenHash) {
	d.reloadedTokens.Store(tokenHashes{token, readOnlyToken})
}

func (d *TCPServer) currentTokens() tokenHashes {
	if t, ok := d.reloadedTokens.Load().(tokenHashes); ok {
		return t
	}
	return tokenHashes{d.Token, d.ReadOnlyToken}
}

func (d *TCPServer) now() time.Time {
	if d.Now == nil {
		return time.Now()
	}
	return d.Now()
}

// TokenHash is the SHA-256 of a token. The relay never stores the token itself.
type TokenHash [32]byte

// TokenPrefix starts every generated token. It distinguishes a token from its hash, which
// is also hexadecimal, and makes a leaked token easy to spot.
const TokenPrefix = admin.TokenPrefix

// emptyTokenHashes are rejected, because they result from an unset variable or an empty file.
var emptyTokenHashes = []TokenHash{{}, sha256.Sum256(nil), sha256.Sum256([]byte("\n"))}

// ParseTokenHash parses 64 hexadecimal digits. Its error does not quote s, which might be
// the token instead of its hash.
func ParseTokenHash(s string) (h TokenHash, err error) {
	b, err := hex.DecodeString(s)
	if err != nil || len(b) != len(h) || slices.Contains(emptyTokenHashes, TokenHash(b)) {
		return h, errors.New("must be the SHA-256 of a token, as 64 hexadecimal digits")
	}
	return TokenHash(b), nil
}

// Check validates the configuration without listening.
func (d *TCPServer) Check() error {
	_, _, err := d.loadConfig()
	return err
}

// loadConfig validates the configuration, resolves the address and loads the certificate.
// The certificate is nil for plain HTTP.
func (d *TCPServer) loadConfig() (at *net.TCPAddr, c *certfile.Pair, err error) {
	switch {
	case d.Token == TokenHash{} && d.ReadOnlyToken == TokenHash{} && d.NamedTokens == nil:
		err = errors.New("the admin API requires a token: create one with agentmbx relay admin token FILE, and set MBX_ADMIN_TOKEN_SHA256 or MBX_ADMIN_READONLY_TOKEN_SHA256 to its hash")
	case d.Token == d.ReadOnlyToken && d.Token != TokenHash{}:
		err = errors.New("MBX_ADMIN_TOKEN_SHA256 and MBX_ADMIN_READONLY_TOKEN_SHA256 are the same: create a separate token for read-only access")
	case (d.CertFile == "") != (d.KeyFile == ""):
		err = errors.New("set both MBX_ADMIN_TLS_CERT and MBX_ADMIN_TLS_KEY, or neither")
	}
	if err != nil {
		return nil, nil, err
	}
	if at, err = net.ResolveTCPAddr("tcp", d.Address); err != nil {
		return nil, nil, err
	}
	if d.CertFile != "" {
		c, err = certfile.Load(d.CertFile, d.KeyFile, d.Log, d.now)
	} else if !at.IP.IsLoopback() {
		err = errors.New("a non-loopback address requires TLS to protect the token: set MBX_ADMIN_TLS_CERT and MBX_ADMIN_TLS_KEY, or listen on 127.0.0.1")
	}
	return at, c, err
}

// Listen listens on d.Address.
func (d *TCPServer) Listen() (net.Listener, error) {
	at, c, err := d.loadConfig()
	if err != nil {
		return nil, err
	}
	network := "tcp"
	if at.IP.To4() != nil {
		network = "tcp4" // with "tcp", 0.0.0.0 would also listen on IPv6
	}
	l, err := net.ListenTCP(network, at)
	if err != nil {
		return nil, err
	}
	d.failures = ratelimit.New(maxFailures, maxAddresses)
	blocked := func(at string) bool { return d.failures.Exhausted(at, d.now()) }
	var bounded net.Listener = newConnLimiter(l, maxConns, maxAnonymousConns, blocked)
	if c != nil {
		bounded = tls.NewListener(bounded, c.Config())
	}
	return bounded, nil
}

// Serve serves the admin API on l, which must come from d.Listen, until ctx is done. It closes l.
func (d *TCPServer) Serve(ctx context.Context, l net.Listener) error {
	t := cmp.Or(d.timeouts, defaultTimeouts)
	handlerFor := func(s admin.Service) *handler {
		h := newHandler(s, d.Log, t)
		h.metrics = d.Metrics
		return h
	}
	g := &authenticator{
		full: handlerFor(d.Service), readOnly: handlerFor(admin.ReadOnly(d.Service)),
		tokens: d.currentTokens, named: d.NamedTokens, log: d.Log, now: d.now, failures: d.failures, logLimit: ratelimit.New(maxLogLines, 1),
	}
	return serve(ctx, l, g, d.Log, slog.LevelDebug, t)
}
