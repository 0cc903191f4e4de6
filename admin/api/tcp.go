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
	"github.com/agentmbx/agentmbx/relay/certfile"
	"github.com/agentmbx/agentmbx/relay/ratelimit"
)

// Door is the desk's way in over TCP. It is closed to whoever has no token.
type Door struct {
	Address string // host:port
	Service admin.Service
	// Token opens all of the Service, ReadOnlyToken what only reads. One of the
	// two may be zero.
	Token, ReadOnlyToken TokenHash
	// CertFile and KeyFile are PEM files for TLS; without them the address must be
	// a loopback one.
	CertFile, KeyFile string
	Metrics           http.Handler // answers scrapes; nil for none
	Log               *slog.Logger
	Now               func() time.Time // nil means time.Now

	timeouts       timeouts
	failures       *ratelimit.Limiter // of tries to come in, by address
	reloadedTokens atomic.Value       // the tokens from SetTokens
}

type tokenHashes struct{ full, readOnly TokenHash }

// SetTokens overrides Token and ReadOnlyToken from the next request on, also on open
// connections. A zero hash matches no token. It is safe to call during Serve.
func (d *Door) SetTokens(token, readOnlyToken TokenHash) {
	d.reloadedTokens.Store(tokenHashes{token, readOnlyToken})
}

func (d *Door) currentTokens() tokenHashes {
	if t, ok := d.reloadedTokens.Load().(tokenHashes); ok {
		return t
	}
	return tokenHashes{d.Token, d.ReadOnlyToken}
}

func (d *Door) now() time.Time {
	if d.Now == nil {
		return time.Now()
	}
	return d.Now()
}

// TokenHash is the SHA-256 of a token: what a relay knows of it.
type TokenHash [32]byte

// TokenPrefix begins each token of our making, so that it is not taken for its own
// hash, which is of hexadecimal digits too, and is seen where it should not be.
const TokenPrefix = "mbxa_"

// emptyTokenHashes are no token's: what comes of a variable that was not set, or of a file
// that was empty.
var emptyTokenHashes = []TokenHash{{}, sha256.Sum256(nil), sha256.Sum256([]byte("\n"))}

// ParseTokenHash reads 64 hexadecimal digits. Its error does not repeat them: a
// token may stand where its hash should.
func ParseTokenHash(s string) (h TokenHash, err error) {
	b, err := hex.DecodeString(s)
	if err != nil || len(b) != len(h) || slices.Contains(emptyTokenHashes, TokenHash(b)) {
		return h, errors.New("must be the SHA-256 of a token, as 64 hexadecimal digits")
	}
	return TokenHash(b), nil
}

// Check reports what is wrong with the door, before it is opened.
func (d *Door) Check() error {
	_, _, err := d.loadConfig()
	return err
}

// loadConfig resolves the address and reads the certificate, nil for plain HTTP.
func (d *Door) loadConfig() (at *net.TCPAddr, c *certfile.Pair, err error) {
	switch {
	case d.Token == TokenHash{} && d.ReadOnlyToken == TokenHash{}:
		err = errors.New("the admin API requires a token: create one with agentmbx relay admin token FILE, and set MBX_ADMIN_TOKEN_SHA256 or MBX_ADMIN_READONLY_TOKEN_SHA256 to its hash")
	case d.Token == d.ReadOnlyToken:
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

// Listen takes the address.
func (d *Door) Listen() (net.Listener, error) {
	at, c, err := d.loadConfig()
	if err != nil {
		return nil, err
	}
	network := "tcp"
	if at.IP.To4() != nil {
		network = "tcp4" // as "tcp" 0.0.0.0 would be every address of both
	}
	l, err := net.ListenTCP(network, at)
	if err != nil {
		return nil, err
	}
	d.failures = ratelimit.New(maxFailures, maxAddresses)
	blocked := func(at string) bool { return d.failures.Spent(at, d.now()) }
	var bounded net.Listener = newConnLimiter(l, maxConns, maxAnonymousConns, blocked)
	if c != nil {
		bounded = tls.NewListener(bounded, c.Config())
	}
	return bounded, nil
}

// Serve answers calls on l, which Listen made, until ctx ends. It closes l.
func (d *Door) Serve(ctx context.Context, l net.Listener) error {
	t := cmp.Or(d.timeouts, defaultTimeouts)
	handlerFor := func(s admin.Service) *handler {
		return &handler{service: s, log: d.Log, timeouts: t, actorPrefix: actorPrefix, metrics: d.Metrics}
	}
	g := &authenticator{
		full: handlerFor(d.Service), readOnly: handlerFor(admin.ReadOnly(d.Service)),
		tokens: d.currentTokens, log: d.Log, now: d.now, failures: d.failures, logLimit: ratelimit.New(maxLogLines, 1),
	}
	return serve(ctx, l, g, d.Log, slog.LevelDebug, t)
}
