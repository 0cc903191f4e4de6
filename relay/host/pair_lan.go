package host

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/group"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/lan"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Limits on pairing tokens. TokenLife is the default lifetime.
const (
	TokenLife    = 10 * time.Minute
	MaxTokenLife = hostdb.MaxTokenLife
	maxTokens    = 20 // unused tokens that may exist at once
)

// Errors returned when pairing.
var (
	ErrBadTokenLife = errors.New("a pairing token's lifetime must be between 1s and 1h")
	ErrTooManyOpen  = errors.New("too many unused pairing tokens: use one, or wait for one to expire")
	ErrPairRefused  = errors.New("the other host rejected the token, which may be mistyped, used or expired")
)

// ErrUnproven is returned by JoinPeer if the responding host cannot prove that it knows the
// token. This host does not pair with it.
var ErrUnproven = errors.New("not paired: the host at this address could not prove that it issued the token; check the address, as the connection may be intercepted")

// NewPairToken creates a single-use token that lets one host pair with this one. Only a key
// derived from the token is stored.
func (h *Host) NewPairToken(ctx context.Context, life time.Duration) (token string, err error) {
	if life < time.Second || life > MaxTokenLife {
		return "", ErrBadTokenLife
	}
	if token, err = wire.NewToken(); err != nil {
		return "", err
	}
	plain, err := wire.NormalizeToken(token)
	if err != nil {
		return "", err
	}
	key := h.pairingKey(plain)
	return token, h.db.Write(ctx, func(t *hostdb.Tx) error {
		if err := hostdb.DeleteExpiredTokens(t); err != nil {
			return err
		}
		n, err := hostdb.CountTokens(t)
		if err != nil {
			return err
		}
		if n >= maxTokens {
			return ErrTooManyOpen
		}
		return hostdb.AddToken(t, key, life)
	})
}

// UsesLAN implements lan.Node.
func (h *Host) UsesLAN(ctx context.Context) (bool, error) {
	return h.db.ReadValue(ctx, hostdb.UsesLAN)
}

// Identity implements lan.Node.
func (h *Host) Identity() lan.Identity { return lan.Identity{Host: h.Name(), HostKey: h.Key()} }

// Peer implements lan.Node.
func (h *Host) Peer(ctx context.Context, name string) (lan.Peer, error) {
	p, err := h.db.Load(ctx, hostdb.FindPeer, wire.FoldName(name))
	if err == nil && p == nil {
		err = lan.ErrRefused
	}
	if err != nil {
		return lan.Peer{}, err
	}
	return lan.Peer{Name: p.Name, Key: p.Key}, nil
}

// Seen implements lan.Node. A request's source address is not signed, so Seen stores it
// only as a fallback for when the known address fails. It ignores a request that is not
// newer than the peer's previous one, because it may be a replay from another address.
func (h *Host) Seen(ctx context.Context, from lan.Peer, addr string, at time.Time) {
	p, err := h.db.Load(ctx, hostdb.FindPeer, wire.FoldName(from.Name))
	if err != nil || p == nil || !h.lan.recordIfNewest(p.HostID, at) {
		return
	}
	moved := addr != "" && addr != p.Addr
	isSavedFallback := addr == p.SeenAddr && !p.LANFailed && p.Addr != ""
	nothingNew := !moved || isSavedFallback
	if nothingNew && h.isRecent(time.UnixMilli(p.SeenAt), time.Minute) {
		return
	}
	err = h.db.Write(ctx, func(t *hostdb.Tx) error {
		if moved {
			if err := hostdb.SetSeenAddr(t, p.HostID, from.Key, addr); err != nil {
				return err
			}
			if err := hostdb.TryOtherAddr(t, p.HostID); err != nil {
				return err
			}
		}
		return hostdb.MarkSeenNow(t, p.HostID)
	})
	if err != nil {
		h.log.Warn("cannot save a peer's address: its previous address stays in use", "peer", p.Name, "err", err)
	}
}

// recordIfNewest reports whether a peer's signed request is newer than all its earlier
// ones, and if so records its time. A request signed before this process started does not
// qualify, because it may be a replay.
func (lt *lanTransport) recordIfNewest(hostID string, at time.Time) bool {
	lt.mu.Lock()
	defer lt.mu.Unlock()
	last, ok := lt.lastRequest[hostID]
	if !ok {
		last = lt.start.Add(-time.Millisecond)
	}
	if !at.After(last) {
		return false
	}
	lt.lastRequest[hostID] = at
	return true
}

// Join implements lan.Node. It pairs with a host that knows one of this host's tokens, and
// deletes the token in the same transaction.
func (h *Host) Join(ctx context.Context, j lan.Join) (mac string, err error) {
	err = h.db.Write(ctx, func(t *hostdb.Tx) error {
		if err := hostdb.DeleteExpiredTokens(t); err != nil {
			return err
		}
		keys, err := hostdb.TokenKeys(t)
		if err != nil {
			return err
		}
		match := slices.IndexFunc(keys, func(key [32]byte) bool { return wire.CheckPairingMAC(key, wire.PairJoin, j.Transcript, j.MAC) })
		if match < 0 { // the intended token is unknown, so the failure counts against all of them
			return hostdb.CountTokenFailure(t)
		}
		if err := h.addPeer(t, j.Host, j.HostKey, j.OwnerKey, j.Addr); err != nil {
			return err
		}
		if j.Addr == "" { // without any address, it would not count as a LAN peer
			if err := hostdb.SetSeenAddr(t, wire.FoldName(j.Host), j.HostKey, j.SourceAddr); err != nil {
				return err
			}
		}
		key := keys[match]
		mac = wire.PairingMAC(key, wire.PairAccept, j.Transcript)
		if err := hostdb.DeleteToken(t, key); err != nil {
			return err
		}
		return hostdb.ChangePairings(t, func(p *hostdb.Pairings) error {
			for i, o := range p.Offers {
				if o.TokenKey == key {
					p.Offers[i].Cancel(t.Now)
				}
			}
			p.KeepPairing(j.Host)
			return nil
		})
	})
	switch {
	case errors.Is(err, ErrTaken):
		return "", lan.ErrConflict
	case err != nil:
		return "", err
	case mac == "":
		return "", lan.ErrRefused
	}
	h.requestTick()
	return mac, nil
}

// EncKey implements lan.Node.
func (h *Host) EncKey(ctx context.Context) (wire.EncPublicKey, string, error) {
	k := h.self.Keyring()
	// A rotation record includes the encryption key, so a peer that asks for the key may
	// have lost a rotation and be unable to verify this response. Announce the rotations
	// again to recently seen peers; Seen has just recorded the caller.
	if len(k.Rotations) > 0 {
		if err := h.db.Write(ctx, hostdb.AnnounceToRecentPeers); err != nil {
			return wire.EncPublicKey{}, "", err
		}
	}
	return k.Enc.Public(), k.Key.Sign(wire.EncKeyV1Payload(h.Name(), k.Enc.Public())), nil
}

// Unpair implements lan.Node. It removes a peer that has removed this host.
func (h *Host) Unpair(ctx context.Context, from lan.Peer) error {
	return h.db.Write(ctx, func(t *hostdb.Tx) error {
		p, err := hostdb.FindPeer(t, wire.FoldName(from.Name))
		if err != nil || p == nil {
			return err
		}
		return h.forgetPeer(t, p, "peer.unpaired")
	})
}

// JoinPeer pairs this host with the host at addr, which issued token, and returns that
// host's name. own is this host's LAN address; if it is empty, JoinPeer detects it.
func (h *Host) JoinPeer(ctx context.Context, addr, token, own string) (name string, err error) {
	plain, err := wire.NormalizeToken(token)
	if err != nil {
		return "", err
	}
	if addr, err = lan.NormalizeAddr(addr); err != nil {
		return "", err
	}
	if own == "" {
		own = h.lan.ownAddr(ctx, addr)
	} else if own, err = lan.NormalizeAddr(own); err != nil {
		return "", err
	}
	hello, err := h.lan.client.Hello(ctx, addr)
	if err != nil {
		return "", h.explainJoinFailure(addr, err)
	}
	// Check for conflicts first. Otherwise the token would be spent and only the other host
	// would be paired.
	err = h.db.Read(ctx, func(t *hostdb.Tx) error {
		_, err := h.checkPairable(t, wire.FoldName(hello.Host), hello.HostKey)
		return err
	})
	if err != nil {
		return "", err
	}
	nonce := make([]byte, 16)
	rand.Read(nonce) // never fails
	me := wire.PairSide{Host: h.Name(), HostKey: h.Key(), Nonce: base64.RawURLEncoding.EncodeToString(nonce), Addr: own}
	transcript := wire.Transcript(wire.PairSide{Host: hello.Host, HostKey: hello.HostKey, OwnerKey: hello.OwnerKey, Nonce: hello.Nonce}, me)
	key := h.pairingKey(plain)
	host, mac, err := h.lan.client.Join(ctx, addr, lan.JoinRequest{
		Host: me.Host, HostKey: me.HostKey, Nonce: me.Nonce, Addr: own, NonceA: hello.Nonce,
		MAC: wire.PairingMAC(key, wire.PairJoin, transcript),
	})
	if err != nil {
		return "", h.explainJoinFailure(addr, err)
	}
	if wire.FoldName(host) != wire.FoldName(hello.Host) || !wire.CheckPairingMAC(key, wire.PairAccept, transcript, mac) {
		return "", ErrUnproven
	}
	err = h.commitTrust(ctx, func(t *hostdb.Tx, p *hostdb.Pairings, _ *group.State) error {
		p.KeepPairing(hello.Host)
		return h.addPeer(t, hello.Host, hello.HostKey, hello.OwnerKey, addr)
	})
	if err != nil {
		return "", err
	}
	h.requestTick()
	return hello.Host, nil
}

// explainJoinFailure converts the error of a pairing request to the host at addr.
func (h *Host) explainJoinFailure(addr string, err error) error {
	switch {
	case errors.Is(err, lan.ErrNotInUse):
		return fmt.Errorf("%w (no token is open at %s, so check that address too)", ErrPairRefused, addr)
	case lanStatus(err) == http.StatusUnauthorized:
		return ErrPairRefused
	case lanStatus(err) == http.StatusConflict:
		return fmt.Errorf("%w at the other host: create a host with another name; only if this machine replaces a lost %s, run agentmbx peers remove %[2]s there first", ErrTaken, h.Name())
	}
	return fmt.Errorf("%s: %w", addr, err)
}

// ownAddr returns the local address that this machine uses to reach other, or "" if there
// is no route. The port is the one that the daemon last listened on, or the default.
func (lt *lanTransport) ownAddr(ctx context.Context, other string) string {
	c, err := net.Dial("udp", other) // sends nothing
	if err != nil {
		return ""
	}
	defer c.Close()
	host, _, err := net.SplitHostPort(c.LocalAddr().String())
	if err != nil || strings.Contains(host, "%") {
		return ""
	}
	port := strconv.Itoa(lan.DefaultPort)
	if addr, err := lt.savedListenAddr(ctx); err == nil && addr != "" {
		if _, p, err := net.SplitHostPort(addr); err == nil {
			port = p
		}
	}
	return net.JoinHostPort(host, port)
}
