package host

import (
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/group"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// updateOwnList removes the members that are no longer peers, and lists the others' newest keys.
func updateOwnList(t *hostdb.Tx, g *group.State) error {
	var gone []int64
	for i, m := range g.Own.Members {
		p, err := hostdb.PeerOf(t, m)
		if err != nil {
			return err
		}
		if p == nil {
			gone = append(gone, m.Serial)
			continue
		}
		if slices.Contains(m.Keys(), p.Key) {
			continue
		}
		keys, err := hostdb.KeysOf(t, p)
		if err != nil {
			return err
		}
		m.Key, m.Former = p.Key, keys[1:min(len(keys), 1+group.MaxFormer)]
		g.Own.Members[i] = m
		g.Own.Number++
	}
	if len(gone) > 0 {
		g.Own.Remove(gone...)
	}
	return nil
}

// receiveReport handles the list that a member holds. It differs from this host's if the member
// is behind, or if this home was restored.
func (h *Host) receiveReport(t *hostdb.Tx, g *group.State, from *hostdb.Peer, msg group.Message) error {
	m, isMember := g.Own.Named(from.HostID)
	if !isMember {
		return nil
	}
	keys, err := h.self.Keyring().PublicKeys()
	if err != nil {
		return err
	}
	slices.Reverse(keys)
	var theirs group.List // empty unless this host signed it
	signer := slices.IndexFunc(keys, msg.IsSignedBy)
	if signer >= 0 {
		if err := hostdb.ConfirmRotations(t, from.HostID, keys[signer]); err != nil {
			return err
		}
		if theirs, err = msg.Parse(time.UnixMilli(t.Now)); err != nil {
			return hostdb.Audit(t, "group.list_refused", from.Name+": "+err.Error())
		}
	}
	exchange := g.Members[m.Serial]
	exchange.RecordReport(t.Now)
	switch {
	case !g.Own.Follows(theirs):
		return h.recoverOwnList(t, g, theirs, signer == 0)
	case theirs.Follows(g.Own):
		exchange.Agree(0)
		if msg.Request {
			exchange.QueueResponse()
		}
	case msg.Request:
		exchange.Request(t.Now)
	}
	return nil
}

// recoverOwnList merges a list that this host signed and has forgotten. A former key may have
// been stolen, so only a list that the current key signed can add a member.
func (h *Host) recoverOwnList(t *hostdb.Tx, g *group.State, found group.List, byCurrentKey bool) error {
	before := g.Own
	g.Own, g.Peers = group.Merge(before, found), ""
	g.EndHolds()
	var changes []string
	for _, m := range g.Own.Members {
		excluded, err := hostdb.ExcludedAt(t, m)
		if err != nil {
			return err
		}
		trusted := byCurrentKey && excluded < m.Serial
		if !before.Has(m) && !trusted {
			g.Own.Remove(m.Serial)
			changes = append(changes, describeHost(m.Name, m.Key)+" was removed, because this host cannot verify that it may stay. Give it a new link if it is yours.")
		}
	}
	if err := h.applyExpulsions(t, "", g.Own); err != nil {
		return err
	}
	removed, err := peersLeftOut(t, before, g.Own)
	if err != nil {
		return err
	}
	for _, p := range removed {
		if _, _, err := h.expelPeer(t, p, "peer.removed"); err != nil {
			return err
		}
		if err := (hostdb.FormerPeer{Name: p.Name, WasMember: true}).Save(t); err != nil {
			return err
		}
		changes = append(changes, describeHost(p.Name, p.Key)+" was removed.")
	}
	for _, m := range g.Own.Members {
		if before.Has(m) {
			continue
		}
		p, err := h.insertMember(t, m, true)
		if err != nil {
			return err
		}
		if p != nil {
			changes = append(changes, describeHost(m.Name, m.Key)+" is a member.")
		}
	}
	if len(changes) == 0 {
		return nil
	}
	return h.storeAlert(t, "owner", "Group changes recovered from a member",
		"A member holds a list that was signed with this host's key, and has changes that this home lacked.\n"+
			"That is expected after a restore. Otherwise, someone else may have the key: see docs/hosts/groups.md.\n\n"+strings.Join(changes, "\n")+"\n")
}

// peersLeftOut returns the peers that are members in before, but not in after.
func peersLeftOut(t *hostdb.Tx, before, after group.List) (peers []*hostdb.Peer, err error) {
	for _, m := range before.Members {
		if after.Has(m) {
			continue
		}
		successor, _ := after.Named(m.HostID()) // the same host, if it has joined again
		stays, err := hostdb.PeerOf(t, successor)
		if err != nil {
			return nil, err
		}
		p, err := hostdb.PeerOf(t, m)
		if err != nil {
			return nil, err
		}
		if p != nil && stays == nil {
			peers = append(peers, p)
		}
	}
	return peers, nil
}

func describeHost(name string, key wire.PublicKey) string {
	return name + " (" + key.Fingerprint() + ")"
}
