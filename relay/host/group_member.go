package host

import (
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/group"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// startMembership makes this host accept the lists of the host whose group link it has used.
func startMembership(t *hostdb.Tx, g *group.State, join hostdb.PairJoin) {
	m := g.JoinedVia(join.Host)
	if m == nil {
		m = &group.Membership{Introducer: join.Host, Key: join.HostKey, MinNumber: join.Serial}
		g.Joined = append(g.Joined, m)
	}
	m.Exchange.Request(t.Now)
}

// receiveList handles a list from a peer. A list that does not follow the stored one is never
// applied. The response has the stored one, which lets a restored introducer catch up.
func (h *Host) receiveList(t *hostdb.Tx, p *hostdb.Pairings, g *group.State, from *hostdb.Peer, msg group.Message) error {
	if !msg.IsSignedBy(from.Key) { // an introducer sends its list again after a rotation
		return nil
	}
	list, err := msg.Parse(time.UnixMilli(t.Now))
	if err != nil {
		return hostdb.Audit(t, "group.list_refused", from.Name+": "+err.Error())
	}
	if join, pending := p.JoinWith(from.Name); pending && h.isAdmittedBy(list, join) { // the list overtook the reply
		if err := h.endJoin(t, p, g, join.LinkKey, wire.PairAccepted); err != nil {
			return err
		}
	}
	m := g.JoinedVia(from.Name)
	if m == nil {
		return hostdb.Audit(t, "group.list_refused", from.Name+": this host has not joined its group")
	}
	if msg.Request {
		m.Exchange.QueueResponse()
	}
	if list.Number < m.MinNumber || !list.Follows(m.List) {
		return nil
	}
	m.Exchange.Agree(t.Now + group.CheckInterval.Milliseconds())
	before := m.List
	m.Signed, m.List, g.Peers = msg.Signed, list, ""
	if err := h.applyExpulsions(t, m.Introducer, list); err != nil {
		return err
	}
	if err := repairOrigins(t, m, before); err != nil {
		return err
	}
	if err := h.matchPeers(t, g); err != nil {
		return err
	}
	return h.reportKeptPeers(t, m, before)
}

// repairOrigins counts the listed peers whose origins are malformed as introduced by m, so that
// its removals apply to them.
func repairOrigins(t *hostdb.Tx, m *group.Membership, list group.List) error {
	for _, member := range list.Members {
		p, err := hostdb.PeerOf(t, member)
		if err != nil {
			return err
		}
		if p == nil {
			continue
		}
		origin, err := hostdb.OriginOf(t, p)
		if err != nil {
			return err
		}
		if !origin.Malformed {
			continue
		}
		if err := markIntroduced(t, p, m, member); err != nil {
			return err
		}
	}
	return nil
}

// applyExpulsions withholds the mail of members that were removed after they had left. introducer
// is empty for this host's own list.
func (h *Host) applyExpulsions(t *hostdb.Tx, introducer string, list group.List) error {
	departed, err := hostdb.FormerPeers(t)
	if err != nil {
		return err
	}
	for _, former := range departed {
		expelled, err := isExpelled(t, former, introducer, list)
		if err != nil {
			return err
		}
		if !expelled && !former.Malformed {
			continue
		}
		if _, err := h.expelDeparted(t, former); err != nil {
			return err
		}
	}
	return nil
}

// isExpelled reports whether a list removes a former peer that had left by itself.
func isExpelled(t *hostdb.Tx, former hostdb.FormerPeer, introducer string, list group.List) (bool, error) {
	hostID := wire.FoldName(former.Name)
	if !list.HasExpelled(hostID, former.Serial) {
		return false, nil
	}
	if former.Serial != 0 {
		return former.Introducer == introducer, nil
	}
	logged, err := hostdb.FindDeparture(t, hostID)
	if introducer == "" {
		return logged.Left && former.WasMember, err
	}
	return logged.Left && logged.MayBeIntroducedBy(introducer), err
}

func (h *Host) isAdmittedBy(list group.List, join hostdb.PairJoin) bool {
	m, found := list.Find(join.MemberSerial())
	return join.Serial != 0 && found && h.isOwnKey(m.Joined)
}

// reportKeptPeers alerts the owner to the removed members that a list could not remove here.
func (h *Host) reportKeptPeers(t *hostdb.Tx, m *group.Membership, before group.List) error {
	kept, err := peersLeftOut(t, before, m.List)
	if err != nil {
		return err
	}
	for _, p := range kept {
		body := fmt.Sprintf("%s has removed %s from its group. It stays a peer of this host, because you paired with it directly or through another group.\n"+
			"If it is lost or stolen, run: agentmbx peers remove %s\n", m.Introducer, describeHost(p.Name, p.Key), p.Name)
		if err := h.storeAlert(t, "owner", "Removed from the group, but still paired: "+p.Name, body); err != nil {
			return err
		}
	}
	return nil
}

// applyLists adds and removes the introduced peers. It ends a membership once its introducer is
// no longer a peer; the peers that it introduced then stay.
func (h *Host) applyLists(t *hostdb.Tx, g *group.State) error {
	var joined []*group.Membership
	for _, m := range g.Joined {
		introducer, err := hostdb.PeerWithKey(t, m.Key)
		if err != nil {
			return err
		}
		if introducer != nil {
			joined = append(joined, m)
		}
	}
	g.Joined = joined
	if len(joined) == 0 {
		return nil
	}
	peers, err := hostdb.AllPeers(t)
	if err != nil {
		return err
	}
	for _, p := range peers {
		if err := h.reviewPeer(t, g, p); err != nil {
			return err
		}
	}
	for _, m := range joined {
		m.Applied = slices.DeleteFunc(m.Applied, m.List.HasRemoved)
		for _, member := range m.List.Members {
			if err := h.applyMember(t, m, member); err != nil {
				return err
			}
		}
	}
	return nil
}

// reviewPeer removes p if its introducer has, unless it is listed again or in another group.
func (h *Host) reviewPeer(t *hostdb.Tx, g *group.State, p *hostdb.Peer) error {
	origin, err := hostdb.OriginOf(t, p)
	if err != nil || origin.Introducer == "" {
		return err
	}
	var list group.List
	if m := g.JoinedVia(origin.Introducer); m != nil {
		list = m.List
	}
	if _, listed := list.Find(origin.Serial); listed {
		return nil
	}
	for _, m := range g.Joined {
		member, _ := m.List.Named(p.HostID)
		same, err := hostdb.PeerOf(t, member)
		if err != nil {
			return err
		}
		if same != nil {
			return markIntroduced(t, p, m, member)
		}
	}
	if list.HasRemoved(origin.Serial) {
		_, _, err = h.expelPeer(t, p, "peer.delisted")
	}
	return err
}

// applyMember pairs with a listed host once, unless the owner has removed it.
func (h *Host) applyMember(t *hostdb.Tx, m *group.Membership, member group.Member) error {
	p, err := hostdb.PeerOf(t, member)
	if err != nil {
		return err
	}
	excluded, err := hostdb.ExcludedAt(t, member)
	switch {
	case err != nil:
		return err
	case p == nil && excluded != 0: // follow its rotations
		return hostdb.Exclude(t, member.Keys(), excluded)
	case slices.Contains(m.Applied, member.Serial):
		return nil
	case p == nil:
		if p, err = h.insertMember(t, member, false); err != nil || p == nil {
			return err
		}
		err = markIntroduced(t, p, m, member)
	}
	m.Applied = append(m.Applied, member.Serial)
	return err
}

func markIntroduced(t *hostdb.Tx, p *hostdb.Peer, m *group.Membership, member group.Member) error {
	linkCreated := min(member.Serial, t.Now)
	if err := (hostdb.Origin{Introducer: m.Introducer, Serial: member.Serial, Since: linkCreated}).Save(t, p); err != nil {
		return err
	}
	return hostdb.Audit(t, "peer.introduced", p.Name+" by "+m.Introducer)
}
