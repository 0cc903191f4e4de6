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
	"github.com/agentmbx/agentmbx/relay/server"
	"github.com/agentmbx/agentmbx/relay/util/netutil"
	"github.com/agentmbx/agentmbx/relay/util/ratelimit"
)

// TCPServer serves the admin API over TCP. Every request requires a token.
type TCPServer struct {
	Address string // host:port
	Service admin.API
	// Token grants full access, and ReadOnlyToken grants only reads. One of the two may be zero.
	Token, ReadOnlyToken TokenHash
	// NamedTokens, if not nil, checks all other tokens. Both hashes may then be zero.
	NamedTokens TokenVerifier
	// CertFile and KeyFile are the PEM files for TLS. Without them or TrustProxy, Address
	// must be a loopback address.
	CertFile, KeyFile string
	// TrustProxy, if set, means that clients connect through a proxy that provides TLS and
	// reports their addresses in that header. A valid token then works from any address,
	// however often others have failed there.
	TrustProxy server.TrustMode

	Metrics http.Handler // serves scrapes; may be nil
	Log     *slog.Logger
	Now     func() time.Time // nil means time.Now

	timeouts       timeouts
	failures       *ratelimit.Limiter // failed authentication attempts by address
	reloadedTokens atomic.Value       // the tokens from SetTokens
}

// TokenVerifier looks up a named token, as [relay.Control.VerifyAdminToken] does.
type TokenVerifier func(ctx context.Context, token string) (relay.AdminToken, error)

type tokenHashes struct{ full, readOnly TokenHash }

// SetTokens overrides Token and ReadOnlyToken from the next request on, also on open
// connections. A zero hash matches no token. It is safe to call during Serve.
func (srv *TCPServer) SetTokens(token, readOnlyToken TokenHash) {
	srv.reloadedTokens.Store(tokenHashes{token, readOnlyToken})
}

func (srv *TCPServer) currentTokens() tokenHashes {
	if t, ok := srv.reloadedTokens.Load().(tokenHashes); ok {
		return t
	}
	return tokenHashes{srv.Token, srv.ReadOnlyToken}
}

func (srv *TCPServer) now() time.Time {
	if srv.Now == nil {
		return time.Now()
	}
	return srv.Now()
}

// TokenHash is the SHA-256 of a token. The relay never stores the token itself.
type TokenHash [32]byte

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
func (srv *TCPServer) Check() error {
	_, _, err := srv.loadConfig()
	return err
}

// loadConfig validates the configuration, resolves the address and loads the certificate.
// The certificate is nil for plain HTTP.
func (srv *TCPServer) loadConfig() (addr *net.TCPAddr, c *netutil.CertPair, err error) {
	switch {
	case srv.Token == TokenHash{} && srv.ReadOnlyToken == TokenHash{} && srv.NamedTokens == nil:
		err = errors.New("the admin API requires a token: create one with agentmbx relay admin token FILE, and set MBX_ADMIN_TOKEN_SHA256 or MBX_ADMIN_READONLY_TOKEN_SHA256 to its hash")
	case srv.Token == srv.ReadOnlyToken && srv.Token != TokenHash{}:
		err = errors.New("MBX_ADMIN_TOKEN_SHA256 and MBX_ADMIN_READONLY_TOKEN_SHA256 are the same: create a separate token for read-only access")
	case (srv.CertFile == "") != (srv.KeyFile == ""):
		err = errors.New("set both MBX_ADMIN_TLS_CERT and MBX_ADMIN_TLS_KEY, or neither")
	case !slices.Contains([]server.TrustMode{server.TrustNone, server.TrustXFF, server.TrustCloudflare, server.TrustRealIP}, srv.TrustProxy):
		err = errors.New("MBX_ADMIN_TRUST_PROXY must be xff, cloudflare or real-ip")
	}
	if err != nil {
		return nil, nil, err
	}
	if addr, err = net.ResolveTCPAddr("tcp", srv.Address); err != nil {
		return nil, nil, err
	}
	if srv.CertFile != "" {
		c, err = netutil.LoadCertPair(srv.CertFile, srv.KeyFile, srv.Log, srv.now)
	} else if !addr.IP.IsLoopback() && srv.TrustProxy == server.TrustNone {
		err = errors.New("a non-loopback address requires TLS to protect the token: set MBX_ADMIN_TLS_CERT and MBX_ADMIN_TLS_KEY, or listen on 127.0.0.1; behind a proxy that provides TLS, set MBX_ADMIN_TRUST_PROXY")
	}
	return addr, c, err
}

// Listen listens on srv.Address.
func (srv *TCPServer) Listen() (net.Listener, error) {
	addr, c, err := srv.loadConfig()
	if err != nil {
		return nil, err
	}
	network := "tcp"
	if addr.IP.To4() != nil {
		network = "tcp4" // with "tcp", 0.0.0.0 would also listen on IPv6
	}
	l, err := net.ListenTCP(network, addr)
	if err != nil {
		return nil, err
	}
	srv.failures = ratelimit.New(maxFailures, maxAddresses)
	blocked := func(addr string) bool { return srv.failures.Exhausted(addr, srv.now()) }
	limiter := newConnLimiter(l, maxConns, maxAnonymousConns, blocked)
	limiter.behindProxy = srv.TrustProxy != server.TrustNone
	if c != nil {
		return tls.NewListener(limiter, c.Config()), nil
	}
	return limiter, nil
}

// Serve serves the admin API on l, which must come from srv.Listen, until ctx is done. It closes l.
func (srv *TCPServer) Serve(ctx context.Context, l net.Listener) error {
	t := cmp.Or(srv.timeouts, defaultTimeouts)
	handlerFor := func(s admin.API) *handler {
		h := newHandler(s, srv.Log, t)
		h.metrics = srv.Metrics
		return h
	}
	auth := &authenticator{
		full: handlerFor(srv.Service), readOnly: handlerFor(admin.ReadOnly(srv.Service)), backups: handlerFor(admin.WithBackupAccess(srv.Service)),
		tokens: srv.currentTokens, named: srv.NamedTokens, log: srv.Log, now: srv.now, failures: srv.failures, logLimit: ratelimit.New(maxLogLines, 1),
		trust: srv.TrustProxy, turn: make(chan struct{}, 1),
	}
	return serve(ctx, l, auth, srv.Log, slog.LevelDebug, t)
}
