package host

import (
	"errors"
	"slices"

	"github.com/agentmbx/agentmbx/relay/host/internal/group"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
)

// changeGroups applies change to the stored groups, and makes the peers and the lists match.
// They are also matched first, because a rotation or an older program may have changed the peers.
func (h *Host) changeGroups(t *hostdb.Tx, change func(*group.State) error) error {
	g, err := hostdb.LoadGroups(t)
	if err != nil {
		return err
	}
	before := g.Own
	if err := h.matchPeers(t, g); err != nil {
		return err
	}
	if err := change(g); err != nil {
		return err
	}
	if err := h.matchPeers(t, g); err != nil {
		return err
	}
	if g.Own.Number != before.Number {
		g.AnnounceOwn(t.Now)
	}
	if slices.ContainsFunc(before.Members, func(m group.Member) bool { return !g.Own.Has(m) }) {
		g.RemovedAt = t.Now
	}
	return hostdb.SaveGroups(t, g)
}

// matchPeers applies the lists of the joined groups to the peers, and the peers to this host's
// own list. It does nothing if g.Peers is up to date.
func (h *Host) matchPeers(t *hostdb.Tx, g *group.State) error {
	digest, err := hostdb.PeersDigest(t)
	if err != nil || digest == g.Peers {
		return err
	}
	if err := h.applyLists(t, g); err != nil {
		return err
	}
	if err := updateOwnList(t, g); err != nil {
		return err
	}
	g.Peers, err = hostdb.PeersDigest(t)
	return err
}

// insertMember pairs with a listed host. It returns nil if the name or key is in use.
func (h *Host) insertMember(t *hostdb.Tx, m group.Member, fromOwnList bool) (*hostdb.Peer, error) {
	p, err := h.checkPairable(t, m.HostID(), m.Key)
	if errors.Is(err, ErrTaken) {
		return nil, nil
	}
	if err != nil || p != nil {
		return p, err
	}
	if err := hostdb.InsertPeer(t, m.Name, m.Key, "", ""); err != nil {
		return nil, err
	}
	if err := hostdb.AddFormerKeys(t, m, fromOwnList); err != nil {
		return nil, err
	}
	h.relay.requestRotationLookup()
	return hostdb.FindPeer(t, m.HostID())
}
