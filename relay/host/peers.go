package host

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/relay/host/internal/doctor"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// ErrNoPeer is returned for a host that is not paired.
var ErrNoPeer = errors.New("not paired: see agentmbx peers, or pair with agentmbx pair and join")

// Peer describes a paired host for display.
type Peer struct {
	Name        string         `json:"name"`
	Key         wire.PublicKey `json:"host_pubkey"`
	Fingerprint string         `json:"fingerprint"`
	Addr        string         `json:"addr"`
	PairedAt    time.Time      `json:"paired_at"`
	SeenAt      *time.Time     `json:"seen_at"` // its last LAN contact, message or receipt; nil if there was none
	Reachable   bool           `json:"lan_reachable"`
	EncKey      bool           `json:"enc_key"` // whether its encryption key is pinned
	AdRefused   string         `json:"enc_ad_refused,omitempty"`
	Revoked     bool           `json:"revoked,omitempty"` // a relay has reported its revocation; it is still paired
	Pending     bool           `json:"pending,omitempty"` // this host has used its link, and it has not confirmed the pairing yet
	EncAd       bool           `json:"enc_ad,omitempty"`  // the relay has supplied a valid encryption key for it, which is not pinned
}

// ErrTaken is returned when pairing if another host already has the same name or key.
var ErrTaken = errors.New("the host name or key is already in use")

// addPeer pairs a host. Pairing again with the same name and key updates the address. Any
// other collision returns ErrTaken.
func (h *Host) addPeer(t *tx, name string, key wire.PublicKey, ownerKey, addr string) error {
	hostID := wire.FoldName(name)
	p, err := h.checkPairable(t, hostID, key)
	switch {
	case err != nil:
		return err
	case p != nil:
		return hostdb.UpdatePeer(t, hostID, name, ownerKey, addr)
	}
	return hostdb.InsertPeer(t, name, key, ownerKey, addr)
}

// checkPairable returns ErrTaken if the name or key conflicts with another host. Otherwise
// it returns the existing peer, or nil if the host is new.
func (h *Host) checkPairable(t *tx, hostID string, key wire.PublicKey) (*hostdb.Peer, error) {
	if hostID == h.self.HostID() || key == h.Key() {
		return nil, fmt.Errorf("%w by this host: pair with a host that has a different name and key", ErrTaken)
	}
	taken, err := hostdb.IsKeyTaken(t, key, hostID)
	if err != nil {
		return nil, err
	}
	p, err := hostdb.FindPeer(t, hostID)
	if err != nil {
		return p, err
	}
	hasOtherKey := p != nil && p.Key != key
	if taken || hasOtherKey {
		return p, ErrTaken
	}
	return p, nil
}

// Peers lists the paired hosts.
func (h *Host) Peers(ctx context.Context) (peers []Peer, err error) {
	peers = []Peer{}
	err = h.db.Read(ctx, func(t *tx) error {
		pairings, err := hostdb.LoadPairings(t)
		if err != nil {
			return err
		}
		rows, err := hostdb.AllPeers(t)
		for _, p := range rows {
			out := Peer{
				Name: p.Name, Key: p.Key, Fingerprint: p.Key.Fingerprint(), Addr: p.Addr,
				PairedAt: time.UnixMilli(p.PairedAt).UTC(), Reachable: !p.LANDown(), EncKey: !p.EncKey.IsZero(), AdRefused: p.AdRefused, Revoked: p.Revoked,
				EncAd:   !p.AdKey.IsZero() && p.AdRefused == "",
				Pending: slices.ContainsFunc(pairings.Joins, func(j hostdb.PairJoin) bool { return j.PairedAt == p.PairedAt && wire.FoldName(j.Host) == p.HostID }),
			}
			if p.SeenAt > 0 {
				out.SeenAt = new(time.UnixMilli(p.SeenAt).UTC())
			}
			peers = append(peers, out)
		}
		return err
	})
	return peers, err
}

func (h *Host) pairedPeer(ctx context.Context, name string) (*hostdb.Peer, error) {
	p, err := hostdb.Load(ctx, h.db, hostdb.FindPeer, wire.FoldName(name))
	if err == nil && p == nil {
		err = fmt.Errorf("%s: %w", name, ErrNoPeer)
	}
	return p, err
}

// RemovePeer unpairs a host and notifies it if it is reachable. Mail still queued for it is
// marked undelivered and its senders are alerted. RemovePeer returns the number of such
// messages.
func (h *Host) RemovePeer(ctx context.Context, name string) (undelivered int, err error) {
	p, err := h.pairedPeer(ctx, name)
	if err != nil {
		return 0, err
	}
	if p.Addr != "" {
		if err := h.lan.client.Unpair(ctx, h.lan.signingCaller(), p.Addr); err != nil {
			h.log.Info("could not notify the removed peer: run agentmbx peers remove NAME there too", "peer", p.Name, "err", err)
		}
	}
	return hostdb.WriteValue(ctx, h.db, func(t *tx) (int, error) { return h.dropPeer(t, p, "peer.removed") })
}

// dropPeer deletes a peer. It gives up on outstanding mail to the peer, alerts the senders,
// and discards the receipts queued for the peer.
func (h *Host) dropPeer(t *tx, p *hostdb.Peer, event string) (undelivered int, err error) {
	resent, err := hostdb.HandedOverTo(t, p.HostID)
	for _, msg := range resent {
		if err == nil {
			err = hostdb.MarkHandedOver(t, msg, p.HostID)
		}
	}
	if err != nil {
		return 0, err
	}
	individual, err := hostdb.OldestQueued(t, p.HostID, maxAlerts+1)
	if err != nil {
		return 0, err
	}
	if len(individual) > maxAlerts {
		individual = nil // each sender gets a summary instead
	}
	waiting, err := countByMailbox(hostdb.QueuedBySender(t, p.HostID))
	if err != nil {
		return 0, err
	}
	held, err := countByMailbox(hostdb.RelayedBySender(t, p.HostID))
	if err != nil {
		return 0, err
	}
	err = hostdb.DeletePeer(t, p.HostID)
	if err != nil {
		return 0, err
	}
	for _, msg := range individual {
		if err := h.reportRouteFailure(t, msg, p.Name, "Undelivered", "the host is no longer paired"); err != nil {
			return 0, err
		}
	}
	for box, n := range waiting {
		undelivered += n
		if len(individual) > 0 {
			continue // each message already has its own alert
		}
		err := h.storeAlert(t, box, fmt.Sprintf("Undelivered to %s: %s", p.Name, display.Plural(n, "message")),
			"The host is no longer paired. Mail queued for it is marked undelivered: see agentmbx sent.\n")
		if err != nil {
			return 0, err
		}
	}
	for box, n := range held {
		err := h.storeAlert(t, box, fmt.Sprintf("Undelivered/unconfirmed to %s: %s", p.Name, display.Plural(n, "message")),
			"The host is no longer paired. A relay had already accepted this mail, so it may still arrive, but delivery can no longer be confirmed.\n")
		if err != nil {
			return 0, err
		}
	}
	return undelivered, hostdb.Audit(t, event, p.Name+" "+p.Key.Fingerprint())
}

// maxAlerts is the most messages that get individual alerts when a peer is removed.
const maxAlerts = 50

func countByMailbox(senders []hostdb.SenderCount, err error) (map[string]int, error) {
	counts := map[string]int{}
	for _, s := range senders {
		counts[senderMailbox(s.Sender)] += s.Messages
	}
	return counts, err
}

// recordRevocation marks the peer that has or had key, and alerts the owner the first time.
// The pairing stays, because a relay has no authority over it.
func (h *Host) recordRevocation(ctx context.Context, key wire.PublicKey) error {
	return h.db.Write(ctx, func(t *tx) error {
		p, err := hostdb.PeerWithKey(t, key)
		if err != nil || p == nil || p.Revoked {
			return err
		}
		problem, fix := doctor.DescribeRevoked(p.Name)
		if err := hostdb.MarkRevoked(t, p); err != nil {
			return err
		}
		if err := h.storeAlert(t, "owner", "Revoked at the relay: "+p.Name, problem+";\n"+fix+"\n"); err != nil {
			return err
		}
		return hostdb.Audit(t, "peer.revoked", p.Name+" "+key.Fingerprint())
	})
}
