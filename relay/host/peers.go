package host

import (
	"context"
	"errors"
	"fmt"
	"time"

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
	Paused      bool           `json:"paused,omitempty"`  // a relay has reported its theft; see [Host.Resume]
	Pending     bool           `json:"pending,omitempty"` // this host has used its link, and it has not confirmed the pairing yet
	EncAd       bool           `json:"enc_ad,omitempty"`  // the relay has supplied a valid encryption key for it, which is not pinned

	IntroducedBy string `json:"introduced_by,omitempty"` // empty if it was paired directly
	Introducer   bool   `json:"introducer,omitempty"`    // this host is in its group, and accepts its lists
	Member       bool   `json:"member,omitempty"`        // it is in this host's group

	Deadline time.Time `json:"deadline,omitzero"` // when it is unpaired, if it is a job
}

// ErrTaken is returned when pairing if another host already has the same name or key.
var ErrTaken = errors.New("the host name or key is already in use")

// addPeer pairs a host directly. Pairing again with the same name and key updates the address.
// Any other collision returns ErrTaken.
func (h *Host) addPeer(t *hostdb.Tx, name string, key wire.PublicKey, ownerKey, addr string) error {
	hostID := wire.FoldName(name)
	p, err := h.checkPairable(t, hostID, key)
	switch {
	case err != nil:
		return err
	case p != nil:
		err = hostdb.UpdatePeer(t, hostID, name, ownerKey, addr)
	default:
		err = hostdb.InsertPeer(t, name, key, ownerKey, addr)
	}
	if err != nil {
		return err
	}
	return hostdb.MarkDirect(t, hostID, t.Now)
}

// checkPairable returns ErrTaken if the name or key conflicts with another host. Otherwise
// it returns the existing peer, or nil if the host is new.
func (h *Host) checkPairable(t *hostdb.Tx, hostID string, key wire.PublicKey) (*hostdb.Peer, error) {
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
	return h.db.ReadValue(ctx, listPeers)
}

func listPeers(t *hostdb.Tx) ([]Peer, error) {
	pairings, errPairings := hostdb.LoadPairings(t)
	groups, errGroups := hostdb.LoadGroups(t)
	rows, errPeers := hostdb.AllPeers(t)
	if err := errors.Join(errPairings, errGroups, errPeers); err != nil {
		return nil, err
	}
	peers := []Peer{}
	for _, p := range rows {
		origin, err := hostdb.OriginOf(t, p)
		if err != nil {
			return nil, err
		}
		out := Peer{
			Name: p.Name, Key: p.Key, Fingerprint: p.Key.Fingerprint(), Addr: p.Addr,
			PairedAt: time.UnixMilli(p.PairedAt).UTC(), Reachable: !p.LANDown(), EncKey: !p.EncKey.IsZero(), AdRefused: p.AdRefused, Revoked: p.Revoked,
			EncAd:   !p.AdKey.IsZero() && p.AdRefused == "",
			Pending: pairings.IsPending(p), Paused: p.Paused,
		}
		out.IntroducedBy, out.Introducer = origin.Introducer, groups.JoinedVia(p.Name) != nil
		_, out.Member = groups.Own.Named(p.HostID)
		if p.IsJob() {
			out.Deadline = time.UnixMilli(origin.Deadline).UTC()
		}
		if p.SeenAt > 0 {
			out.SeenAt = new(time.UnixMilli(p.SeenAt).UTC())
		}
		peers = append(peers, out)
	}
	return peers, nil
}

func (h *Host) pairedPeer(ctx context.Context, name string) (*hostdb.Peer, error) {
	p, err := h.db.Load(ctx, hostdb.FindPeer, wire.FoldName(name))
	if err == nil && p == nil {
		err = fmt.Errorf("%s: %w", name, ErrNoPeer)
	}
	return p, err
}

func describeRevoked(name string) string {
	problem, fix := doctor.DescribeRevoked(name)
	return problem + "; " + fix
}

// recordRevocation marks the peer that has or had key, and leaves the alert to reportRevocations.
// The pairing stays, because a relay has no authority over it.
func (h *Host) recordRevocation(ctx context.Context, key wire.PublicKey) error {
	return h.db.Write(ctx, func(t *hostdb.Tx) error {
		p, err := hostdb.PeerWithKey(t, key)
		if err != nil || p == nil || p.Revoked {
			return err
		}
		if err := hostdb.MarkRevoked(t, p); err != nil {
			return err
		}
		return hostdb.Audit(t, "peer.revoked", p.Name+" "+key.Fingerprint())
	})
}

// reportRevocations alerts the owner once to each revoked peer. It runs after mail is received,
// because a member list or a notice that was waiting may have removed or replaced that peer.
func (h *Host) reportRevocations(ctx context.Context) error {
	return h.db.WriteIf(ctx, hostdb.AnyNewlyRevoked, func(t *hostdb.Tx) error {
		peers, err := hostdb.TakeNewlyRevoked(t)
		if err != nil {
			return err
		}
		for _, p := range peers {
			problem, fix := doctor.DescribeRevoked(p.Name)
			body := fmt.Sprintf("%s;\n%s\nIts fingerprint is %s. If it has been replaced since, do not remove the new machine.\n", problem, fix, p.Key.Fingerprint())
			if err := h.storeAlert(t, "owner", "Revoked at the relay: "+p.Name, body); err != nil {
				return err
			}
		}
		return nil
	})
}
