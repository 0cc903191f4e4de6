package host

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/account"
	"github.com/agentmbx/agentmbx/relay/host/relayclient"
)

// relayTransport exchanges mail with the relay. It holds the state that outlives a session.
// Safe for concurrent use.
type relayTransport struct {
	*env
	host   *Host // stores what is received
	tokens *account.Source

	waitForToken atomic.Bool // use onceTokenTimeout
	triedRelay   atomic.Bool // this process has tried to open a session
	receiveMu    sync.Mutex  // allows one reader of the relay's queue at a time

	mu          sync.Mutex // guards the fields below
	client      *relayclient.Client
	clientURL   string
	session     *session  // the session that was opened last
	republished time.Time // when the relay was last found without this host's encryption key
	lookedUp    time.Time // when the relay was last asked for peers' rotations
	drained     time.Time // when the relay's queue was last read to its end
}

func newRelayTransport(h *Host) *relayTransport {
	tokens := account.NewSource(account.SourceOptions{Home: h.opts.Home, Command: h.opts.TokenCommand, File: h.opts.TokenFile, Now: h.now})
	return &relayTransport{env: h.env, host: h, tokens: tokens}
}

func (rt *relayTransport) close() {
	rt.tokens.Close()
	rt.mu.Lock()
	defer rt.mu.Unlock()
	if rt.client != nil {
		rt.client.Close()
	}
}
