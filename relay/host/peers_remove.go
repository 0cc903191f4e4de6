package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/agentmbx/agentmbx/relay/host/internal/group"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Abandoned counts the sent mail that a host gives up on, once for each destination host.
type Abandoned struct {
	Undelivered int `json:"undelivered"`         // it was queued here
	AtRelay     int `json:"at_relay,omitempty"`  // the relay had accepted it, so it may still arrive
	NotAcked    int `json:"not_acked,omitempty"` // it had arrived, but a recipient had not acked it
}

// Removal is the result of [Host.Remove].
type Removal struct {
	Abandoned
	FromGroup    bool     `json:"from_group,omitempty"`      // this host was its introducer, so the members remove it too
	Links        int      `json:"links_cancelled,omitempty"` // the unused group links, which it may have known
	IntroducedBy string   `json:"introduced_by,omitempty"`   // whose group it is still in
	Introduced   []string `json:"introduced,omitempty"`      // the peers that it introduced, which stay
	Withheld     int64    `json:"withheld,omitempty"`        // its open messages, which workers are no longer offered
}

// Remove unpairs a host, and notifies it if it is reachable over the LAN. It gives up on the mail
// for that host and alerts the senders. No group's list adds the host again, and workers are
// no longer offered its open mail. For that purpose, name may be a host that has left by itself.
// If it was a member of this host's group, Remove also cancels the group links.
func (h *Host) Remove(ctx context.Context, name string) (r Removal, err error) {
	return h.remove(ctx, name, false)
}

// RemoveKeepingLinks is like [Host.Remove], but cancels no link. Anyone who has one can still join.
func (h *Host) RemoveKeepingLinks(ctx context.Context, name string) (Removal, error) {
	return h.remove(ctx, name, true)
}

func (h *Host) remove(ctx context.Context, name string, keepLinks bool) (r Removal, err error) {
	defer h.requestTick()
	p, err := h.pairedPeer(ctx, name)
	if err != nil && !errors.Is(err, ErrNoPeer) {
		return r, err
	}
	isPaired := err == nil
	if isPaired {
		h.notifyOverLAN(ctx, p)
	}
	err = h.commitTrust(ctx, func(t *hostdb.Tx, pairings *hostdb.Pairings, g *group.State) (err error) {
		if isPaired {
			r, err = h.removeIfPaired(t, pairings, g, p)
		} else {
			r, err = h.removeDeparted(t, g, name)
		}
		if r.FromGroup && !keepLinks {
			r.Links = cancelLinks(t, pairings, g, hostdb.PairLink.IsForNewMember)
		}
		return err
	})
	return r, err
}

func (h *Host) removeIfPaired(t *hostdb.Tx, pairings *hostdb.Pairings, g *group.State, p *hostdb.Peer) (Removal, error) {
	current, err := hostdb.PeerWithKey(t, p.Key) // it may have rotated its key, or been replaced
	if err != nil || current == nil {
		return Removal{}, cmp.Or(err, fmt.Errorf("%s: %w", p.Name, ErrNoPeer))
	}
	return h.removePeer(t, pairings, g, current, "peer.removed")
}

// removeDeparted removes a host that is no longer paired, because a thief can send tasks and then
// leave. It returns ErrNoPeer if that changes nothing.
func (h *Host) removeDeparted(t *hostdb.Tx, g *group.State, name string) (r Removal, err error) {
	notPaired := fmt.Errorf("%s: %w", display.Line(name), ErrNoPeer)
	if !wire.ValidHostName(name) { // this host's own mail has the origin ""
		return r, notPaired
	}
	former, err := hostdb.LoadFormerPeer(t, wire.FoldName(name))
	if err != nil {
		return r, err
	}
	former.Name = cmp.Or(former.Name, name)
	logged, err := hostdb.FindDeparture(t, wire.FoldName(name))
	if err != nil {
		return r, err
	}
	leftByItself := former.Serial != 0 || logged.Left
	r.FromGroup = former.WasMember && leftByItself
	if r.FromGroup {
		g.ExpelDeparted(wire.FoldName(name), former.Serial)
		g.RemovedAt = t.Now
	}
	if r.Withheld, err = h.expelDeparted(t, former); err != nil {
		return r, err
	}
	if r.Withheld == 0 && !r.FromGroup && !former.Malformed {
		return r, notPaired
	}
	return r, nil
}

// expelDeparted withholds the mail of a host that has left, but not that of a later peer with its name.
func (h *Host) expelDeparted(t *hostdb.Tx, former hostdb.FormerPeer) (withheld int64, err error) {
	removed := hostdb.RemovedHost{HostID: wire.FoldName(former.Name), Until: hostdb.AnyTime}
	successor, err := hostdb.FindPeer(t, removed.HostID)
	if err != nil {
		return 0, err
	}
	if successor != nil {
		removed.Until = successor.PairedAt
	}
	former.Introducer, former.Serial, former.LeftAt = "", 0, 0
	if err := errors.Join(former.Save(t), hostdb.Audit(t, "peer.removed_after_leaving", former.Name)); err != nil {
		return 0, err
	}
	return h.withholdMail(t, removed)
}

// notifyOverLAN asks a peer to unpair this host, and reports whether it has.
func (h *Host) notifyOverLAN(ctx context.Context, p *hostdb.Peer) bool {
	if p.Addr == "" {
		return false
	}
	err := h.lan.client.Unpair(ctx, h.lan.signingCaller(), p.Addr)
	if err != nil {
		h.log.Info("could not notify the removed peer: run agentmbx peers remove NAME there too", "peer", p.Name, "err", err)
	}
	return err == nil
}

// removePeer removes a peer that the owner no longer trusts. The caller cancels the group links.
func (h *Host) removePeer(t *hostdb.Tx, pairings *hostdb.Pairings, g *group.State, p *hostdb.Peer, event string) (r Removal, err error) {
	peers, err := listPeers(t)
	if err != nil {
		return r, err
	}
	for _, other := range peers {
		if other.IntroducedBy == p.Name {
			r.Introduced = append(r.Introduced, other.Name)
		}
		if other.Name == p.Name && g.JoinedVia(other.IntroducedBy) != nil {
			r.IntroducedBy = other.IntroducedBy
		}
	}
	keys, err := hostdb.KeysOf(t, p)
	if err != nil {
		return r, err
	}
	if err := hostdb.Exclude(t, keys, max(t.Now, g.Own.Number)); err != nil {
		return r, err
	}
	pairings.RemoveJoin(p.Name)
	if member, found := g.Own.Named(p.HostID); found {
		r.FromGroup = true
		g.Expel(member.Serial)
	}
	if err := (hostdb.FormerPeer{Name: p.Name, WasMember: r.FromGroup}).Save(t); err != nil {
		return r, err
	}
	r.Abandoned, r.Withheld, err = h.expelPeer(t, p, event)
	return r, err
}

// expelPeer is like dropPeer, and also withholds the peer's open mail.
func (h *Host) expelPeer(t *hostdb.Tx, p *hostdb.Peer, event string) (sent Abandoned, withheld int64, err error) {
	if sent, err = h.dropPeer(t, p, event); err != nil {
		return sent, 0, err
	}
	withheld, err = h.withholdMail(t, hostdb.RemovedHost{HostID: p.HostID, Until: hostdb.AnyTime})
	return sent, withheld, err
}

// forgetPeer removes a peer at its own request. Its open mail stays available.
func (h *Host) forgetPeer(t *hostdb.Tx, p *hostdb.Peer, event string) error {
	if p.IsJob() { // it is in no group and cannot be replaced, so nothing needs its record
		_, err := h.dropPeer(t, p, event)
		return err
	}
	if p.Paused {
		return deferLeave(t, p, event)
	}
	return h.changeGroups(t, func(g *group.State) error {
		origin, err := hostdb.OriginOf(t, p)
		if err != nil {
			return err
		}
		former := hostdb.FormerPeer{Name: p.Name, Introducer: origin.Introducer, Serial: origin.Serial}
		if member, found := g.Own.Named(p.HostID); found {
			former = hostdb.FormerPeer{Name: p.Name, WasMember: true, Serial: member.Serial}
		}
		if former.Serial != 0 {
			former.LeftAt = t.Now
		}
		if err := errors.Join(former.Save(t), hostdb.ForgetOldDepartures(t)); err != nil {
			return err
		}
		if err := cancelRepliesToStopped(t, p); err != nil {
			return err
		}
		if origin.Malformed { // a later removal from its group could not be matched with it
			_, _, err = h.expelPeer(t, p, event)
			return err
		}
		_, err = h.dropPeer(t, p, event)
		return err
	})
}

// cancelRepliesToStopped cancels the replies to the tasks that a leaving peer has stopped. Otherwise
// every cancelled CI job would cause an alert here, and a warning in doctor.
func cancelRepliesToStopped(t *hostdb.Tx, p *hostdb.Peer) error {
	replies, err := hostdb.WaitingForStopped(t, p.HostID)
	if err == nil && len(replies) > 0 {
		_, err = cancelBatch(t, waitingMail(replies))
	}
	return err
}

// dropPeer deletes a peer. It gives up on outstanding mail to the peer, alerts the senders unless
// it is a job, and discards the receipts queued for the peer.
func (h *Host) dropPeer(t *hostdb.Tx, p *hostdb.Peer, event string) (mail Abandoned, err error) {
	if err := h.applyOlderRemovals(t); err != nil { // MarkRemovalsApplied below covers them too
		return mail, err
	}
	if p.IsJob() {
		if err := cancelMailForJob(t, p); err != nil {
			return mail, err
		}
	}
	resent, err := hostdb.HandedOverTo(t, p.HostID)
	for _, msg := range resent {
		if err == nil {
			err = hostdb.MarkHandedOver(t, msg, p.HostID)
		}
	}
	if err != nil {
		return mail, err
	}
	individual, err := hostdb.OldestQueued(t, p.HostID, maxAlerts+1)
	if err != nil {
		return mail, err
	}
	if len(individual) > maxAlerts {
		individual = nil // each sender gets a summary instead
	}
	waiting, err := countByMailbox(hostdb.QueuedBySender(t, p.HostID))
	if err != nil {
		return mail, err
	}
	held, err := countByMailbox(hostdb.RelayedBySender(t, p.HostID))
	if err != nil {
		return mail, err
	}
	findNotAcked := hostdb.NotAckedBySender
	if event == hostdb.PeerLeft { // --wait-reply leaves progress notes in the inbox
		findNotAcked = hostdb.NotAckedWorkBySender
	}
	notAcked, err := countByMailbox(findNotAcked(t, p.HostID))
	if err != nil {
		return mail, err
	}
	if p.IsJob() {
		clear(notAcked)
	}
	if err := errors.Join(hostdb.RecordDeparture(t, p), hostdb.RememberKeys(t, p)); err != nil {
		return mail, err
	}
	err = hostdb.DeletePeer(t, p.HostID)
	if err != nil {
		return mail, err
	}
	advice := "To send it to a machine that has the name now or later, run: agentmbx resend --to " + p.Name + "\n"
	for _, msg := range individual {
		if err := h.alertSender(t, msg, p.Name, "Undelivered", "the host is no longer paired; to send it to a replacement, see agentmbx resend -h"); err != nil {
			return mail, err
		}
	}
	for box, n := range waiting {
		mail.Undelivered += n
		if len(individual) > 0 {
			continue // each message already has its own alert
		}
		err := h.storeAlert(t, box, fmt.Sprintf("Undelivered to %s: %s", p.Name, display.Plural(n, "message")),
			"The host is no longer paired. Mail queued for it is marked undelivered: see agentmbx sent.\n"+advice)
		if err != nil {
			return mail, err
		}
	}
	for box, n := range held {
		mail.AtRelay += n
		err := h.storeAlert(t, box, fmt.Sprintf("Undelivered/unconfirmed to %s: %s", p.Name, display.Plural(n, "message")),
			"The host is no longer paired. A relay had already accepted this mail, so it may still arrive, but delivery can no longer be confirmed.\n"+advice)
		if err != nil {
			return mail, err
		}
	}
	for box, n := range notAcked {
		mail.NotAcked += n
		err := h.storeAlert(t, box, fmt.Sprintf("Not acked by %s: %s", p.Name, display.Plural(n, "message")),
			"The host is no longer paired. It had received this mail, but the work may not have been done: see agentmbx sent.\n"+advice)
		if err != nil {
			return mail, err
		}
	}
	if err := hostdb.Audit(t, event, p.Name+" "+p.Key.Fingerprint()); err != nil {
		return mail, err
	}
	return mail, hostdb.MarkRemovalsApplied(t)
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
