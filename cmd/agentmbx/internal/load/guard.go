package load

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/netutil"
)

// loopbackGuard restricts connections to loopback unless Config.Remote is set, because a
// load test can take down a relay that the user does not operate.
type loopbackGuard struct {
	host     string
	remote   bool // allow any address
	resolver Resolver
	dialer   *net.Dialer
	refused  atomic.Bool // a connection to another machine was blocked
}

// lookupTimeout is how long a name may take to resolve.
const lookupTimeout = 10 * time.Second

var errNotLoopback = errors.New("the address is not a loopback address")

// newGuard returns a guard for c. Unless c.Remote is set, it refuses a URL that resolves to
// any address other than loopback.
func newGuard(ctx context.Context, c Config) (*loopbackGuard, error) {
	u, err := url.Parse(c.URL)
	if err != nil {
		return nil, configErrorf("--url: not a URL")
	}
	g := &loopbackGuard{host: u.Hostname(), remote: c.Remote, resolver: c.Resolver}
	if g.resolver == nil {
		g.resolver = net.DefaultResolver
	}
	g.dialer = &net.Dialer{Timeout: 10 * time.Second, Control: g.checkAddress}
	if g.remote {
		if u.Scheme == "http" && !netutil.IsLoopback(g.host) {
			c.Say(fmt.Sprintf("%s is not encrypted: anyone on the network path can see host names and sizes and can change responses", c.URL))
		}
		return g, nil
	}
	addrs, err := g.resolveHost(ctx, g.host)
	if err != nil {
		return nil, err
	}
	for _, a := range addrs {
		if !a.Unmap().IsLoopback() {
			return nil, g.refusedError()
		}
	}
	return g, nil
}

// resolveHost returns at least one address of host, or an error.
func (g *loopbackGuard) resolveHost(ctx context.Context, host string) ([]netip.Addr, error) {
	if a, err := netip.ParseAddr(host); err == nil {
		return []netip.Addr{a}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	addrs, err := g.resolver.LookupNetIP(ctx, "ip", host)
	if err != nil || len(addrs) == 0 {
		return nil, fmt.Errorf("check --url: %s does not resolve", host)
	}
	return addrs, nil
}

// dial resolves the host again and tries each of its addresses in turn.
func (g *loopbackGuard) dial(ctx context.Context, network, address string) (net.Conn, error) {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	addrs, err := g.resolveHost(ctx, host)
	if err != nil {
		return nil, err
	}
	for _, a := range addrs {
		var c net.Conn
		if c, err = g.dialer.DialContext(ctx, network, net.JoinHostPort(a.String(), port)); err == nil {
			return c, nil
		}
		if errors.Is(err, errNotLoopback) {
			return nil, err
		}
	}
	return nil, err
}

// checkAddress blocks a socket that is about to connect to another machine. It catches a
// name whose address has changed since newGuard.
func (g *loopbackGuard) checkAddress(_, address string, _ syscall.RawConn) error {
	if g.remote {
		return nil
	}
	a, err := netip.ParseAddrPort(address)
	if err != nil || !a.Addr().Unmap().IsLoopback() {
		g.refused.Store(true)
		return errNotLoopback
	}
	return nil
}

// blockedConnection reports whether the guard has blocked a connection.
func (g *loopbackGuard) blockedConnection() bool { return g.refused.Load() }

func (g *loopbackGuard) refusedError() error {
	return &RefusedError{g.host + " is not a loopback host, and a load test can take a relay down: if you operate that relay, add --yes-i-run-this-relay"}
}
