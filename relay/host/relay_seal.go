package host

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/netutil"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// sealItem sets an item's sealed bytes. It reuses the stored bytes unless there are none or
// the peer's host key has changed. In that case it seals the message again and returns the
// previous bytes. An item that cannot be sealed is marked as failed. It may return
// errNotQueued.
func (ps *pusher) sealItem(ctx context.Context, it *outgoingItem) (old []byte, err error) {
	var stored hostdb.Sealed
	var env wire.Envelope
	err = ps.db.Read(ctx, func(t *hostdb.Tx) (err error) {
		if stored, err = hostdb.LoadSealed(t, it.mail.msg, it.mail.hostID); err != nil {
			return err
		}
		env, err = it.mail.load(t)
		return err
	})
	if errors.Is(err, errUnreadable) {
		it.setRelayError(hostdb.FaultMessage, err.Error())
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	it.item = client.Item{Kind: wire.KindEnvelope, ID: it.mail.msg, Target: it.peer.Key, Wire: stored.Wire}
	if sent, err := wire.ParseTime(env.TS); err == nil && it.mail.repush && ps.published.features.Redeliver {
		it.item.Redeliver = ps.now().Sub(sent) < hostdb.RedeliverFor
	}
	if stored.Target == it.peer.Key {
		it.hash, it.sealedAt = stored.Hash, stored.At
		return nil, nil
	}
	it.sealedAt = 0
	return stored.Wire, ps.sealEnvelope(ctx, it, env)
}

// sealEnvelope seals env for an item's peer, or marks the item as failed.
func (ps *pusher) sealEnvelope(ctx context.Context, it *outgoingItem, env wire.Envelope) (err error) {
	enc := it.peer.EncKey
	if enc.IsZero() {
		enc = ps.knownKeys.get(it.peer.Key, ps.now())
	}
	if enc.IsZero() {
		lookup, cached := ps.encKeys[it.peer.HostID]
		if !cached {
			if lookup, err = ps.fetchEncKey(ctx, it.peer); err != nil {
				return err
			}
			ps.encKeys[it.peer.HostID] = lookup
		}
		if lookup.refused != "" {
			ps.transport.requestRotationLookup()
			it.setRelayError(hostdb.FaultTarget, "no encryption key for the peer: "+lookup.refused)
			return nil
		}
		enc = lookup.enc
		ps.knownKeys.put(it.peer.Key, enc, ps.now())
	}
	if it.item.Wire, err = wire.Seal(env, enc, ps.self.Keyring().Key, ps.self.Name()); err != nil {
		it.setRelayError(hostdb.FaultMessage, sealError(err).Error())
		return nil
	}
	it.hash = wire.HashHex(it.item.Wire)
	return nil
}

// encKeyReuse is how long a session seals mail to a peer's advertised key before it looks that up again.
const encKeyReuse = time.Minute

// knownEncKey is an advertised key, and when it was looked up.
type knownEncKey struct {
	enc wire.EncPublicKey
	at  time.Time
}

// encKeyCache holds the advertised keys that a session has looked up. Copies of the session share its
// map, which has no lock, so only one goroutine may use them to seal: the pass, or the command that
// opened the session. The job that sends queries beside a pass gives its copy a new cache.
type encKeyCache map[wire.PublicKey]knownEncKey

// get returns a peer's key if it was looked up within encKeyReuse, and otherwise the zero key.
func (c encKeyCache) get(peer wire.PublicKey, now time.Time) wire.EncPublicKey {
	known := c[peer]
	if age := now.Sub(known.at); age < 0 || age >= encKeyReuse {
		return wire.EncPublicKey{}
	}
	return known.enc
}

func (c encKeyCache) put(peer wire.PublicKey, enc wire.EncPublicKey, now time.Time) {
	c[peer] = knownEncKey{enc, now}
}

type encKeyLookup struct {
	enc     wire.EncPublicKey
	refused string
}

const adReplay = "replay of an old key"

// fetchEncKey asks the relay for a peer's encryption key. The advertisement must be signed
// by the peer's pinned host key. If it changes the encryption key, it must also be newer
// than the last one accepted.
func (ps *pusher) fetchEncKey(ctx context.Context, p *hostdb.Peer) (encKeyLookup, error) {
	got, err := ps.client.EncKey(ctx, ps.relayCaller(), p.Key)
	if statusOf(err) == http.StatusNotFound {
		return encKeyLookup{refused: "none is published at the relay"}, nil
	}
	if err != nil && ps.isPeerSpecific(ctx, err) {
		return encKeyLookup{refused: "the lookup at the relay failed: " + err.Error()}, nil
	}
	if err != nil {
		return encKeyLookup{}, ps.translateError(err)
	}
	ad, refused := checkAd(got, p, ps.now())
	sameAd := ad.EncPub == p.AdKey && ad.IAT.UnixMilli() <= p.AdIAT
	hasNewAd := refused == "" && !sameAd
	if refused == p.AdRefused && !hasNewAd {
		return encKeyLookup{ad.EncPub, refused}, nil // nothing new to store
	}
	return encKeyLookup{ad.EncPub, refused}, ps.db.Write(ctx, func(t *hostdb.Tx) error {
		if refused != "" {
			if err := hostdb.Audit(t, "enc_ad.refused", p.Name+": "+refused); err != nil {
				return err
			}
			return hostdb.RefuseAd(t, p, refused)
		}
		return hostdb.AcceptAd(t, p, ad)
	})
}

// isPeerSpecific reports whether a failed key lookup concerns only that peer, rather than
// the relay or this host.
func (ps *pusher) isPeerSpecific(ctx context.Context, err error) bool {
	switch statusOf(err) {
	case 0:
		return errors.Is(err, client.ErrBadResponse)
	case http.StatusUnauthorized, http.StatusTooManyRequests, http.StatusServiceUnavailable:
		return false
	}
	if client.CauseOf(err).NoRelay {
		return ps.relayResponds(ctx)
	}
	return !netutil.IsCloudflare(err)
}

// checkAd verifies a peer's encryption key advertisement from the relay. refused is the
// reason for rejecting it, or "" if it is valid.
func checkAd(got client.EncKey, p *hostdb.Peer, now time.Time) (ad wire.EncAd, refused string) {
	ad, err := wire.ParseEncAd(got.Ad, got.AdSig, p.Name, p.Key, now)
	var bad *wire.AdError
	switch {
	case errors.As(err, &bad) && bad.Reason == wire.AdUnsigned && got.EncPub != "" && len(got.Ad) == 0:
		return ad, wire.AdUnsigned + ": a v1 key only"
	case errors.As(err, &bad):
		return ad, bad.Reason
	case p.AdIAT > 0 && ad.EncPub != p.AdKey && ad.IAT.UnixMilli() <= p.AdIAT:
		return ad, adReplay
	}
	return ad, ""
}
