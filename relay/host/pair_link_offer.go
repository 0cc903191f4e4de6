package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/host/internal/group"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const (
	// eagerPairing is how long a daemon asks about a new link at every tick. Afterwards it asks
	// once per hostdb.SessionCheckInterval.
	eagerPairing = 10 * time.Minute

	// maxNameRetries is how often one use of a link is offered again after a name was taken.
	maxNameRetries = 3
)

var errForgedPairing = errors.New("the relay passed on a pairing message that was not made with the link")

// syncPairings exchanges the messages of unfinished pairings with the relay. A failure must not
// hold up mail, so it is only logged and stored for doctor.
func (s *session) syncPairings(ctx context.Context) error {
	p, err := s.db.ReadValue(ctx, hostdb.LoadPairings)
	if err != nil {
		return err
	}
	now := s.now().UnixMilli()
	isOpenForJobs := func(o hostdb.PairOffer) bool { return o.IsForJobs() && o.IsOpen(now) }
	jobsDue := s.transport.jobs.startSync(s.now(), slices.ContainsFunc(p.Offers, isOpenForJobs), s.isDaemon.Load() && s.usesLongPoll())
	if len(p.Offers)+len(p.Joins) == 0 {
		return nil
	}
	for _, o := range p.Offers {
		if o.IsOpen(now) && now-o.Saved < eagerPairing.Milliseconds() {
			s.pairing = true
		}
	}
	failure := s.syncOffers(ctx, jobsDue || s.pairing)
	for _, join := range p.Joins {
		s.pairing = s.pairing || now-join.Saved < eagerPairing.Milliseconds()
		if !errors.Is(failure, client.ErrUnreachable) {
			failure = cmp.Or(s.syncJoin(ctx, join), failure)
		}
	}
	if err := s.checkKey(); err != nil {
		return err
	}
	problem := ""
	if failure != nil {
		problem = display.Line(failure.Error())
	}
	if problem == p.Problem || ctx.Err() != nil {
		return ctx.Err()
	}
	if failure != nil {
		s.log.Warn("pairing through the relay is delayed; will retry", "relay", s.url, "err", failure)
	}
	return s.transport.host.commitTrust(ctx, func(_ *hostdb.Tx, p *hostdb.Pairings, _ *group.State) error {
		p.Problem = problem
		return nil
	})
}

// admitNewPeers follows any rotation that a new peer has made since it wrote its key into a
// link or a request, lets it send mail through the relay, and sends any new member list.
func (s *session) admitNewPeers(ctx context.Context) error {
	if err := s.lookUpRotations(ctx, true); err != nil {
		return err
	}
	if err := s.publishSenderList(ctx); err != nil {
		return err
	}
	return s.syncGroups(ctx)
}

// currentOffers returns the stored offers. If an accepted host has been removed since, its reply
// becomes a refusal, so that it does not take itself to be paired.
func currentOffers(t *hostdb.Tx) ([]hostdb.PairOffer, error) {
	p, err := hostdb.LoadPairings(t)
	if err != nil {
		return nil, err
	}
	for i, o := range p.Offers {
		if o.Reply.Result != wire.PairAccepted {
			continue
		}
		peer, err := hostdb.PeerWithKey(t, o.Reply.Request.HostKey)
		if err != nil {
			return nil, err
		}
		if peer == nil {
			p.Offers[i].Reply = o.LinkKey.Reply(o.Reply.Request, wire.PairExpired)
		}
	}
	return p.Offers, nil
}

// offersToPublish returns the current offers, without the job links if the relay would misread them.
func (s *session) offersToPublish(ctx context.Context) ([]hostdb.PairOffer, error) {
	offers, err := s.db.ReadValue(ctx, currentOffers)
	if !s.published.features.Jobs {
		offers = slices.DeleteFunc(offers, hostdb.PairOffer.IsForJobs)
	}
	return offers, err
}

// syncOffers publishes this host's links and replies to the requests that they have received.
// Once no request can come, it publishes again only if the relay may lack the replies. For job
// links alone, it also does so if due is set.
func (s *session) syncOffers(ctx context.Context, due bool) error {
	offers, err := s.offersToPublish(ctx)
	if err != nil {
		return err
	}
	watched := slices.ContainsFunc(offers, func(o hostdb.PairOffer) bool { return !o.IsForJobs() && o.AwaitsRequest(s.now().UnixMilli()) })
	published := slotsOf(offers)
	state := fmt.Sprint(s.enrolmentID(), watched, published)
	last := s.transport.offered.Load()
	upToDate := !watched && !due && !s.enrolled && last != nil && *last == state
	if len(offers) == 0 || upToDate {
		return nil
	}
	slots, err := s.client.OfferPairings(ctx, s.relayCaller(), published)
	if err != nil {
		return err
	}
	var forged error
	var decided []wire.LinkKey
	decidedJobs := false
	for _, slot := range slots {
		i := slices.IndexFunc(published, func(o wire.PairSlot) bool { return o.ID == slot.ID })
		if i >= 0 && offers[i].IsForJobs() {
			if err := s.transport.host.updateJobSlot(ctx, offers[i], slot); err != nil {
				return err
			}
			decidedJobs = decidedJobs || !slot.Request.IsZero()
			continue
		}
		if i < 0 || slot.Request.IsZero() || !offers[i].Reply.IsZero() {
			continue
		}
		if !offers[i].VerifyRequest(slot.Request) {
			forged = errForgedPairing
			continue
		}
		if err := s.lookUpRotations(ctx, len(decided) == 0); err != nil { // the request may be from a peer with a new key
			return err
		}
		if err := s.transport.host.decideRequest(ctx, offers[i].LinkKey, slot); err != nil {
			return err
		}
		decided = append(decided, offers[i].LinkKey)
	}
	if len(decided) > 0 || decidedJobs {
		if err := s.publishReplies(ctx, decided); err != nil {
			return err
		}
	}
	s.transport.offered.Store(&state)
	s.transport.jobs.finishSync(s.now())
	return forged
}

// publishReplies publishes the offers after this host has decided on the requests for some of them.
func (s *session) publishReplies(ctx context.Context, decided []wire.LinkKey) error {
	// The joining host sends its mail when it gets the reply, so the relay must admit it first.
	if err := s.admitNewPeers(ctx); err != nil {
		return err
	}
	offers, err := s.offersToPublish(ctx)
	if err != nil {
		return err
	}
	slots, err := s.client.OfferPairings(ctx, s.relayCaller(), slotsOf(offers))
	if err != nil {
		return err
	}
	return s.markWithdrawn(ctx, decided, slots)
}

// decideRequest stores the reply to the verified request in a slot, if it is the slot's first.
func (h *Host) decideRequest(ctx context.Context, key wire.LinkKey, slot wire.PairSlot) error {
	return h.commitTrust(ctx, func(t *hostdb.Tx, p *hostdb.Pairings, g *group.State) error {
		i := slices.IndexFunc(p.Offers, func(o hostdb.PairOffer) bool { return o.LinkKey == key })
		if i < 0 || !p.Offers[i].Reply.IsZero() { // another process was faster
			return nil
		}
		d := linkDecision{host: h, t: t, pairings: p, groups: g, offer: p.Offers[i], request: slot.Request}
		if slot.Reply.Result == wire.PairExpired && key.VerifyReply(slot.Reply) { // this home was restored
			d.offer.Cancel(t.Now)
		}
		result, err := d.decide()
		if err != nil {
			return err
		}
		p.Offers[i].Reply = key.Reply(slot.Request, result)
		if retry := d.offer; result == wire.PairTaken && retry.IsOpen(t.Now) && retry.Retries < maxNameRetries {
			retry.LinkKey, retry.Retries = key.ForRetry(), retry.Retries+1
			p.AddOffers(t.Now, retry)
		}
		return nil
	})
}

// linkDecision is the transaction in which a host decides on one request.
type linkDecision struct {
	host     *Host
	t        *hostdb.Tx
	pairings *hostdb.Pairings
	groups   *group.State
	offer    hostdb.PairOffer
	request  wire.PairRequest
}

// decide pairs with the requesting host if the offer allows that, and returns the result.
func (d linkDecision) decide() (result string, err error) {
	o, q := d.offer, d.request
	paired, err := d.host.checkLinkedPeer(d.t, q.Host, q.HostKey)
	taken := errors.Is(err, ErrTaken)
	if err != nil && !taken {
		return "", err
	}
	replaced, err := d.peerToReplace()
	if err != nil {
		return "", err
	}
	member, isMember := d.groups.Own.Named(wire.FoldName(q.Host))
	switch {
	case paired && o.Serial == 0 && !o.IsOpen(d.t.Now): // a refusal would make the other host end the pairing
		d.pairings.KeepPairing(q.Host)
		return wire.PairAccepted, nil
	case o.Excess:
		return d.refuse(wire.PairExpired, "the link was used up or cancelled")
	case paired && isMember && member.Serial == o.MemberSerial(): // recovered after a restore
		return wire.PairAccepted, nil
	case !o.IsOpen(d.t.Now), o.Serial != 0 && !d.groups.Own.IsUnused(o.MemberSerial()):
		return d.refuse(wire.PairExpired, "the link had expired or was cancelled")
	case o.Replaces != "" && wire.FoldName(o.Replaces) != wire.FoldName(q.Host):
		return d.refuse(wire.PairTaken, "the link is for a host named "+o.Replaces)
	case taken && replaced == nil:
		return d.refuse(wire.PairTaken, "another host has its name or key")
	case o.Serial != 0 && !isMember && d.groups.Own.Space() == 0:
		return d.refuse(wire.PairExpired, "the group is full")
	}
	return wire.PairAccepted, d.accept(paired, replaced)
}

// peerToReplace returns the peer whose place the requesting host may take, or nil.
func (d linkDecision) peerToReplace() (*hostdb.Peer, error) {
	known, err := hostdb.PeerWithKey(d.t, d.request.HostKey)
	if err != nil || known != nil || d.offer.ReplacedKey.IsZero() || d.host.isOwnKey(d.request.HostKey) {
		return nil, err
	}
	return hostdb.PeerWithKey(d.t, d.offer.ReplacedKey)
}

func (d linkDecision) refuse(result, reason string) (string, error) {
	q := d.request
	if err := hostdb.Audit(d.t, "peer.refused", fmt.Sprintf("%s %s: %s", q.Host, q.HostKey.Fingerprint(), reason)); err != nil {
		return "", err
	}
	return result, hostdb.AddLinkEvent(d.t, hostdb.LinkEvent{Refused: true, Text: describeHost(q.Host, q.HostKey) + " was refused: " + reason + "."})
}

func (d linkDecision) accept(paired bool, replaced *hostdb.Peer) error {
	o, q := d.offer, d.request
	event := " joined."
	if replaced != nil {
		removal, err := d.host.removePeer(d.t, d.pairings, d.groups, replaced, "peer.replaced")
		if err != nil {
			return err
		}
		event = fmt.Sprintf(" replaced the host with the key %s. Have the relay's operator revoke that key.", replaced.Key.Fingerprint())
		if removal.FromGroup && cancelLinks(d.t, d.pairings, d.groups, hostdb.PairLink.IsForNewMember) > 0 {
			event += " Unused group links were cancelled."
		}
	}
	if !paired {
		if err := d.host.addPeer(d.t, q.Host, q.HostKey, "", ""); err != nil {
			return err
		}
	}
	d.pairings.KeepPairing(q.Host)
	if o.Serial != 0 {
		m, isMember := d.groups.Own.Named(wire.FoldName(q.Host))
		if !paired || !isMember { // a member that joins again keeps the keys by which the others know it
			m = group.Member{Name: q.Host, Joined: q.HostKey, Key: q.HostKey}
		}
		m.Serial = o.MemberSerial()
		d.groups.Own.Add(m)
		d.groups.Peers = "" // the peer may have a newer key than its request
	}
	since := d.t.Now
	if !paired { // the host may date a notice of its departure before this decision
		since = min(o.Saved, since)
	}
	err := errors.Join(hostdb.MarkDirect(d.t, wire.FoldName(q.Host), since), hostdb.DeleteToken(d.t, o.TokenKey))
	if err != nil || o.IsPlain() { // after a plain link, scripts expect the owner's first mail to be the peer's
		return err
	}
	e := hostdb.LinkEvent{Text: describeHost(q.Host, q.HostKey) + event}
	if o.IsForNewMember() {
		e.Serial = o.MemberSerial()
	}
	return hostdb.AddLinkEvent(d.t, e)
}
