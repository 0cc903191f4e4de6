package lan

import (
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
	}{{wire.HeaderHost, &hp.host}, {wire.HeaderTS, &hp.ts}, {wire.HeaderSig, &hp.sig}, {headerPort, &hp.port}} {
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
func (r *request) authenticatePeer() (Peer, error) {
	hp, ok := readSignatureHeaders(r.r.Header)
	if !ok {
		return Peer{}, errBadSignature
	}
	p, err := r.findPeer(hp.host)
	if err != nil {
		return Peer{}, err
	}
	if wire.CheckLANHopTime(hp.ts, r.now()) != nil {
		return Peer{}, errBadSignature
	}
	if err := r.readBody(); err != nil {
		return Peer{}, err
	}
	if len(r.body) > 0 { // the peer may have been removed or replaced during a slow upload
		if p, err = r.findPeer(hp.host); err != nil {
			return Peer{}, err
		}
	}
	if !wire.VerifyLANHop(p.Key, hp.sig, r.r.Method, r.path, hp.ts, r.body) {
		return Peer{}, errBadSignature
	}
	if !r.peers.Allow(p.Key.String(), r.now()) {
		return Peer{}, errTooMany
	}
	at, _ := wire.ParseTime(hp.ts) // CheckLANHopTime has validated it
	r.node.Seen(r.ctx, p, listenAddr(r.r.RemoteAddr, hp.port), at)
	return p, nil
}

func (r *request) findPeer(name string) (Peer, error) {
	p, err := r.node.Peer(r.ctx, name)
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
