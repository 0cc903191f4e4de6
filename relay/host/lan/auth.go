package lan

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"strconv"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// signatureHeaders holds the unverified identity and signature of a request.
type signatureHeaders struct{ host, ts, sig, port string }

// readSignatureHeaders reads the headers of a signed request. It rejects a repeated header,
// which other software might interpret differently.
func readSignatureHeaders(h http.Header) (hp signatureHeaders, ok bool) {
	for _, f := range [...]struct {
		name string
		to   *string
	}{{wire.HeaderHost, &hp.host}, {wire.HeaderTS, &hp.ts}, {wire.HeaderSig, &hp.sig}, {HeaderPort, &hp.port}} {
		switch lines := h.Values(f.name); len(lines) {
		case 0:
		case 1:
			*f.to = lines[0]
		default:
			return signatureHeaders{}, false
		}
	}
	return hp, wire.ValidHostName(hp.host)
}

// requirePeer wraps a handler so that it runs only for an authenticated peer, after the
// body has been read.
func requirePeer(handle func(*request, Peer) (any, error)) func(*request) (any, error) {
	return func(c *request) (any, error) {
		p, err := c.authenticatePeer()
		if err != nil {
			return nil, err
		}
		return handle(c, p)
	}
}

// authenticatePeer returns the peer that signed the request. It checks the name and the
// time before it reads the body, then the signature and the rate limit. It calls Node.Seen
// only if all four pass.
func (c *request) authenticatePeer() (Peer, error) {
	hp, ok := readSignatureHeaders(c.r.Header)
	if !ok {
		return Peer{}, errBadSignature
	}
	p, err := c.findPeer(hp.host)
	if err != nil {
		return Peer{}, err
	}
	if wire.CheckLANHopTime(hp.ts, c.now()) != nil {
		return Peer{}, errBadSignature
	}
	if err := c.readBody(); err != nil {
		return Peer{}, err
	}
	if len(c.body) > 0 { // the peer may have been removed or replaced during a slow upload
		if p, err = c.findPeer(hp.host); err != nil {
			return Peer{}, err
		}
	}
	if !wire.VerifyLANHop(p.Key, hp.sig, c.r.Method, c.path, hp.ts, c.body) {
		return Peer{}, errBadSignature
	}
	if !c.peers.Allow(p.Key.String(), c.now()) {
		return Peer{}, errTooMany
	}
	at, _ := wire.ParseTime(hp.ts) // CheckLANHopTime has validated it
	c.node.Seen(c.ctx, p, listenAddr(c.r.RemoteAddr, hp.port), at)
	return p, nil
}

func (c *request) findPeer(name string) (Peer, error) {
	p, err := c.node.Peer(c.ctx, name)
	if errors.Is(err, ErrRefused) {
		return Peer{}, errBadSignature
	} else if err != nil {
		return Peer{}, fmt.Errorf("find peer: %w", err)
	}
	return p, nil
}

// listenAddr combines a peer's IP address with the port that it announced. It returns "" if
// either is missing or invalid.
func listenAddr(remote, port string) string {
	from, err := netip.ParseAddrPort(remote)
	n, ok := parsePort(port)
	if err != nil || !ok {
		return ""
	}
	return netip.AddrPortFrom(from.Addr().Unmap(), n).String()
}

// clientAddr returns the address that rate limits and body budgets apply to. IPv6 addresses
// are not grouped by /64, because all hosts of a LAN share one.
func clientAddr(r *http.Request) string {
	from, err := netip.ParseAddrPort(r.RemoteAddr)
	if err != nil {
		return r.RemoteAddr // a Unix socket
	}
	return from.Addr().Unmap().WithZone("").String()
}

// parsePort parses a port from 1 to 65535, without a sign or leading zeros.
func parsePort(s string) (uint16, bool) {
	n, err := strconv.ParseUint(s, 10, 16)
	return uint16(n), err == nil && n > 0 && s == strconv.FormatUint(n, 10)
}

// handleEnvelopes serves POST /v2/envelopes.
func (c *request) handleEnvelopes(p Peer) (any, error) {
	return handleList(c, "envelopes", MaxEnvelopes, func(ctx context.Context, l [][]byte) ([]Result, error) {
		return c.node.Envelopes(ctx, p, l)
	})
}

// handleReceipts serves POST /v1/receipts.
func (c *request) handleReceipts(p Peer) (any, error) {
	return handleList(c, "receipts", MaxReceipts, func(ctx context.Context, l [][]byte) ([]string, error) {
		return c.node.Receipts(ctx, p, l)
	})
}

// results is the response to a list, with one result per element.
type results[T any] struct {
	Results []T `json:"results"`
}

// handleList passes the list in the body to the node. It fails the request if the node
// returns the wrong number of results, so that the peer resends the list instead of giving
// up on items without a result.
func handleList[T any](c *request, member string, limit int, do func(context.Context, [][]byte) ([]T, error)) (any, error) {
	list, err := parseList(c.body, member, limit)
	if err != nil {
		return nil, err
	}
	got, err := do(c.ctx, list)
	if err != nil {
		return nil, err
	}
	if len(got) != len(list) {
		return nil, fmt.Errorf("%d results for %d %s", len(got), len(list), member)
	}
	if got == nil {
		got = []T{} // encode as [], not null
	}
	return results[T]{got}, nil
}

// encKeyResponse is the response to GET /v1/enc-key.
type encKeyResponse struct {
	V      int    `json:"v"`
	Host   string `json:"host"`
	EncPub string `json:"enc_pub"`
	Sig    string `json:"sig"`
}

// handleEncKey serves GET /v1/enc-key.
func (c *request) handleEncKey(Peer) (any, error) {
	pub, sig, err := c.node.EncKey(c.ctx)
	if err != nil {
		return nil, err
	}
	return encKeyResponse{1, c.node.Identity().Host, pub.String(), sig}, nil
}

// handleUnpair serves POST /v1/unpair.
func (c *request) handleUnpair(p Peer) (any, error) {
	if err := c.node.Unpair(c.ctx, p); err != nil {
		return nil, err
	}
	return struct {
		OK bool `json:"ok"`
	}{true}, nil
}
