package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/relayclient"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// eagerPairing is how long a daemon asks about a new link at every tick. Afterwards it asks
// once per hostdb.SessionCheckInterval.
const eagerPairing = 10 * time.Minute

var errForgedPairing = errors.New("the relay passed on a pairing message that was not made with the link")

// syncPairings exchanges the messages of unfinished pairings with the relay. A failure must not
// hold up mail, so it is only logged and stored for doctor.
func (s *session) syncPairings(ctx context.Context) error {
	p, err := hostdb.ReadValue(ctx, s.db, hostdb.LoadPairings)
	if err != nil || len(p.Offers)+len(p.Joins) == 0 {
		return err
	}
	now := s.now().UnixMilli()
	for _, o := range p.Offers {
		if o.IsOpen(now) && now-o.Saved < eagerPairing.Milliseconds() {
			s.pairing = true
		}
	}
	failure := s.syncOffers(ctx, p)
	for _, join := range p.Joins {
		s.pairing = s.pairing || now-join.Saved < eagerPairing.Milliseconds()
		if !errors.Is(failure, relayclient.ErrUnreachable) {
			failure = cmp.Or(s.syncJoin(ctx, join), failure)
		}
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
	return s.changePairings(ctx, func(_ *tx, p *hostdb.Pairings) error {
		p.Problem = problem
		return nil
	})
}

// admitNewPeers follows any rotation that a new peer has made since it wrote its key into a
// link or a request, and lets it send mail through the relay.
func (s *session) admitNewPeers(ctx context.Context) error {
	if err := s.lookUpRotations(ctx, true); err != nil {
		return err
	}
	return s.publishSenderList(ctx)
}

func (e *env) changePairings(ctx context.Context, change func(*tx, *hostdb.Pairings) error) error {
	return e.db.Write(ctx, func(t *tx) error {
		return hostdb.ChangePairings(t, func(p *hostdb.Pairings) error { return change(t, p) })
	})
}

func (h *Host) pairLinkOf(l *wire.LinkHost) hostdb.PairLink {
	key := wire.LinkKey{Key: h.pairingKey(l.Token()), Host: l.Name, HostKey: l.Key}
	return hostdb.PairLink{LinkKey: key, Saved: h.now().UnixMilli(), Expires: l.Expires.UnixMilli()}
}

// checkLinkedPeer reports whether a host is already paired, possibly under a later key. It
// returns ErrTaken if the name or key belongs to another host.
func (h *Host) checkLinkedPeer(t *tx, name string, key wire.PublicKey) (paired bool, err error) {
	p, err := hostdb.PeerWithKey(t, key)
	if err != nil {
		return false, err
	}
	if p != nil && p.HostID == wire.FoldName(name) {
		return true, nil
	}
	_, err = h.checkPairable(t, wire.FoldName(name), key)
	return false, err
}

// LinkLife is the default lifetime of a pairing link.
const LinkLife = 24 * time.Hour

// Errors of NewPairLink.
var (
	ErrBadLinkLife  = errors.New("a pairing link's lifetime must be between 1s and 7d")
	ErrTooManyLinks = errors.New("too many unused pairing links: use one, or run agentmbx pair --cancel")
	ErrNoRelay      = errors.New("this host has no relay: run agentmbx join with the operator's invite, or agentmbx relay set URL")
)

var errOldRelay = errors.New("the relay does not support pairing: ask its operator to upgrade it to 0.8.0, or pair over the LAN")

// LinkOptions describes a pairing link.
type LinkOptions struct {
	Life   time.Duration
	Token  string    // a result of NewPairToken, or ""; using either it or the link ends both
	Invite wire.Link // the new link includes its Invite, if it has one
}

// NewPairLink creates a link that lets one host pair with this one through the relay.
func (h *Host) NewPairLink(ctx context.Context, o LinkOptions) (wire.Link, error) {
	if o.Life < time.Second || o.Life > wire.MaxLinkLife {
		return wire.Link{}, ErrBadLinkLife
	}
	s, err := h.relay.connectNow(ctx)
	if err != nil {
		return wire.Link{}, err
	}
	if s.v1 {
		return wire.Link{}, errOldRelay
	}
	if named := o.Invite.Fingerprint; named != "" && named != s.relayKey.Fingerprint() {
		return wire.Link{}, fmt.Errorf("%w: ask the operator of %s for an invite", ErrOtherRelay, s.url)
	}
	self := wire.NewLinkHost(h.Name(), h.Key(), h.now().Add(o.Life+time.Second-1))
	offer := hostdb.PairOffer{PairLink: h.pairLinkOf(self)}
	if o.Token != "" {
		plain, err := wire.NormalizeToken(o.Token)
		if err != nil {
			return wire.Link{}, err
		}
		offer.TokenKey = h.pairingKey(plain)
	}
	// A slot whose link is never stored or printed is harmless, so the relay comes first.
	if _, err := s.client.OfferPairings(ctx, s.relayCaller(), slotsOf(offer)); statusOf(err) == http.StatusNotFound {
		return wire.Link{}, errOldRelay
	} else if err != nil {
		return wire.Link{}, err
	}
	err = h.changePairings(ctx, func(t *tx, p *hostdb.Pairings) error {
		if p.OpenOffers(t.Now) >= maxTokens {
			return ErrTooManyLinks
		}
		if i := slices.IndexFunc(p.Offers, func(o hostdb.PairOffer) bool { return !o.IsOpen(t.Now) }); i >= 0 && len(p.Offers) >= wire.MaxPairSlots {
			p.Offers = slices.Delete(p.Offers, i, i+1)
		}
		p.Offers = append(p.Offers, offer)
		return nil
	})
	if err != nil {
		return wire.Link{}, err
	}
	return wire.Link{RelayURL: s.url, Fingerprint: s.relayKey.Fingerprint(), Invite: o.Invite.Invite, Host: self}, nil
}

// CancelPairing makes every unused link and token invalid, and returns how many there were.
func (h *Host) CancelPairing(ctx context.Context) (links, tokens int, err error) {
	err = h.changePairings(ctx, func(t *tx, p *hostdb.Pairings) error {
		links = p.OpenOffers(t.Now)
		for i := range p.Offers {
			if p.Offers[i].Reply.IsZero() {
				p.Offers[i].Cancel(t.Now)
			}
		}
		if err := hostdb.DeleteExpiredTokens(t); err != nil {
			return err
		}
		n, err := hostdb.DeleteAllTokens(t)
		tokens = int(n)
		return err
	})
	return links, tokens, err
}

func slotsOf(offers ...hostdb.PairOffer) (slots []wire.PairSlot) {
	for _, o := range offers {
		slots = append(slots, wire.PairSlot{ID: o.SlotID(), Expires: o.Expires, Reply: o.Reply})
	}
	return slots
}

// syncOffers publishes this host's links and replies to the requests that they have received.
// Once no link is open, it publishes again only if the relay may have lost the replies.
func (s *session) syncOffers(ctx context.Context, p *hostdb.Pairings) error {
	open := p.OpenOffers(s.now().UnixMilli())
	offers := slotsOf(p.Offers...)
	state := fmt.Sprint(s.enrolmentID(), open, offers)
	last := s.transport.offered.Load()
	upToDate := open == 0 && !s.enrolled && last != nil && *last == state
	if len(offers) == 0 || upToDate {
		return nil
	}
	slots, err := s.client.OfferPairings(ctx, s.relayCaller(), offers)
	if err != nil {
		return err
	}
	var replied []hostdb.PairOffer
	var forged error
	for _, slot := range slots {
		i := slices.IndexFunc(offers, func(o wire.PairSlot) bool { return o.ID == slot.ID })
		if i < 0 || slot.Request.IsZero() || !offers[i].Reply.IsZero() {
			continue
		}
		if !p.Offers[i].VerifyRequest(slot.Request) {
			forged = errForgedPairing
			continue
		}
		offer, err := s.transport.host.decideRequest(ctx, p.Offers[i], slot.Request)
		if err != nil {
			return err
		}
		replied = append(replied, offer)
	}
	if len(replied) > 0 {
		// The joining host sends its mail when it gets the reply, so the relay must admit it first.
		if err := s.admitNewPeers(ctx); err != nil {
			return err
		}
		_, err = s.client.OfferPairings(ctx, s.relayCaller(), slotsOf(replied...))
	}
	if err == nil {
		s.transport.offered.Store(&state)
	}
	return cmp.Or(err, forged)
}

// decideRequest pairs with the host in a verified request, if it is the first for its link.
// It returns the offer with the reply.
func (h *Host) decideRequest(ctx context.Context, offer hostdb.PairOffer, q wire.PairRequest) (hostdb.PairOffer, error) {
	err := h.changePairings(ctx, func(t *tx, p *hostdb.Pairings) error {
		i := slices.IndexFunc(p.Offers, func(o hostdb.PairOffer) bool { return o.LinkKey == offer.LinkKey })
		if i < 0 {
			return nil
		}
		o := &p.Offers[i]
		defer func() { offer = *o }()
		if !o.Reply.IsZero() { // another process was faster
			return nil
		}
		result := wire.PairAccepted
		switch paired, err := h.checkLinkedPeer(t, q.Host, q.HostKey); {
		case errors.Is(err, ErrTaken):
			result = wire.PairTaken
		case err != nil:
			return err
		case paired: // a refusal would make the other host end the pairing
			p.RemoveJoin(q.Host)
		case !o.IsOpen(t.Now):
			result = wire.PairExpired
		default:
			if err := h.addPeer(t, q.Host, q.HostKey, "", ""); err != nil {
				return err
			}
		}
		o.Reply = o.LinkKey.Reply(q, result)
		if result != wire.PairAccepted {
			return hostdb.Audit(t, "peer.refused", fmt.Sprintf("%s %s: %s", q.Host, q.HostKey.Fingerprint(), refusalTexts[result]))
		}
		return hostdb.DeleteToken(t, o.TokenKey)
	})
	return offer, err
}
