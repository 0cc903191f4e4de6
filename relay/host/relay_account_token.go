package host

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/account"
	"github.com/agentmbx/agentmbx/relay/internal/timeouts"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const (
	tokenTimeout     = 5 * time.Second  // how long a pass waits for a token, which delays the LAN too
	onceTokenTimeout = 40 * time.Second // replaces tokenTimeout in Host.Once
)

// credential is the account token and key that a host presents to a hosted relay.
type credential struct {
	kind  account.Kind
	token account.Token
	cloud wire.PrivateKey
}

// tokenFetcher gets this host's account tokens, and decides how long to wait for one. Passes and
// commands use it. It needs no lock, because the source has its own.
type tokenFetcher struct {
	*account.Source
	waitsLonger atomic.Bool // use onceTokenTimeout
}

// waitLonger makes all later fetches use onceTokenTimeout.
func (f *tokenFetcher) waitLonger() { f.waitsLonger.Store(true) }

// fetch gets a token for the relay at url. It returns nil if that relay has no
// token source.
func (f *tokenFetcher) fetch(ctx context.Context, url string) (*credential, error) {
	kind := f.For(url)
	if kind == account.ByNone {
		return nil, nil
	}
	timeout := tokenTimeout
	if f.waitsLonger.Load() {
		timeout = onceTokenTimeout
	}
	token, cloud, err := f.Token(ctx, url, timeouts.Of(timeout))
	if err != nil {
		return nil, err
	}
	return &credential{kind, token, cloud}, nil
}
