package host

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/group"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// LinkLife is the default lifetime of a pairing link.
const LinkLife = 24 * time.Hour

// Errors of NewPairLink.
var (
	errBadLinkLife   = errors.New("a pairing link's lifetime must be between 1s and 7d")
	errBadLinkUses   = fmt.Errorf("a group link must have 1 to %d uses: for more hosts, make another link after these have joined", wire.MaxLinkUses)
	errBadJobs       = fmt.Errorf("a job link must be for 1 to %d jobs at once, and last between 1s and 365d", wire.MaxLinkUses)
	errTooManyLinks  = errors.New("too many unused pairing links, so no use is free: use one, or find it in agentmbx pair --list and run agentmbx pair --cancel ID")
	errNoRelay       = errors.New("this host has no relay: run agentmbx join with the operator's invite, or agentmbx relay set URL")
	errGroupFull     = fmt.Errorf("a group has at most %d hosts", group.MaxSize)
	errNotIntroducer = errors.New("only a group's introducer can replace a member")
)

var errOldRelay = errors.New("the relay does not support pairing links, and may be an AgentMBX 0.5.x relay: pair over the LAN, or use another relay")

// LinkOptions describes a pairing link.
type LinkOptions struct {
	Life   time.Duration
	Token  string    // a result of NewPairToken, or ""; using either it or the link ends both
	Invite wire.Link // the new link includes its Invite, if it has one

	// GroupUses, if not 0, lets that many hosts join the group whose introducer is this host.
	GroupUses int

	// Replace names a current or removed peer. The one host that uses the link takes over its name,
	// and its membership of this host's group. GroupUses is then ignored.
	Replace string

	// Jobs, if not 0, makes a job link, with which that many jobs can be paired with this host at once. It
	// may last for wire.MaxJobLinkLife, but no longer than its invite. Token, GroupUses and Replace must be unset.
	Jobs int

	// RelayTimeout, if positive, limits the time to connect to the relay, and then the time to offer
	// the link. Unlike a context's deadline, it does not count the slow derivation of the link's keys.
	RelayTimeout time.Duration

	// Created, if not nil, receives the ID under which [Host.Links] lists the new link. Deriving that
	// from the link would be as slow as creating it.
	Created func(id string)
}

// limitRelayWait returns the context for one exchange with the relay.
func (o LinkOptions) limitRelayWait(ctx context.Context) (context.Context, context.CancelFunc) {
	if o.RelayTimeout <= 0 {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, o.RelayTimeout)
}

func (o LinkOptions) validate() error {
	switch {
	case o.Jobs == 0:
	case o.Jobs < 0, o.Jobs > wire.MaxLinkUses, o.Life < time.Second, o.Life > wire.MaxJobLinkLife:
		return errBadJobs
	case o.Token != "", o.GroupUses != 0, o.Replace != "":
		return fmt.Errorf("%w, and can have no other terms", errBadJobs)
	default:
		return nil
	}
	if o.Life < time.Second || o.Life > wire.MaxLinkLife {
		return errBadLinkLife
	}
	if o.GroupUses < 0 || o.GroupUses > wire.MaxLinkUses {
		return errBadLinkUses
	}
	return nil
}

// inviteID returns the ID of the link's invite, or "" if it has none.
func (o LinkOptions) inviteID() string {
	if o.Invite.Invite == nil {
		return ""
	}
	return o.Invite.Invite.ID()
}

// NewPairLink creates a link with which a host can pair with this one through the relay.
func (h *Host) NewPairLink(ctx context.Context, o LinkOptions) (wire.Link, error) {
	if err := o.validate(); err != nil {
		return wire.Link{}, err
	}
	return h.withCurrentKey(ctx, func() (wire.Link, error) { return h.offerLink(ctx, o) })
}

func (h *Host) offerLink(ctx context.Context, o LinkOptions) (wire.Link, error) {
	if h.relayURL() != "" {
		if err := h.undoLeave(ctx); err != nil {
			return wire.Link{}, err
		}
	}
	connectCtx, cancelConnect := o.limitRelayWait(ctx)
	defer cancelConnect()
	s, err := h.relay.connectNow(connectCtx)
	if err != nil {
		return wire.Link{}, err
	}
	if s.v1 {
		return wire.Link{}, errOldRelay
	}
	if named := o.Invite.Fingerprint; named != "" && named != s.relayKey.Fingerprint() {
		return wire.Link{}, fmt.Errorf("%w: ask the operator of %s for an invite", errOtherRelay, s.url)
	}
	expires := h.now().Add(o.Life + time.Second - 1)
	if o.Jobs != 0 {
		expires, err = s.limitToInvite(connectCtx, o.inviteID(), expires)
	} else {
		err = s.checkNotForJobs(connectCtx, o.inviteID())
	}
	if err != nil {
		return wire.Link{}, err
	}
	self := wire.NewLinkHost(h.Name(), h.Key(), expires)
	self.Jobs = o.Jobs
	var first hostdb.PairOffer
	err = h.commitTrust(ctx, func(t *hostdb.Tx, p *hostdb.Pairings, g *group.State) (err error) {
		self.Uses = o.GroupUses
		if o.Replace != "" {
			if first.ReplacedKey, err = prepareReplacement(t, g, self, o.Replace); err != nil {
				return err
			}
		}
		if self.Uses > 0 {
			self.Serial = g.Reserve(self.Uses, t.Now)
		}
		return checkSpace(t, p, g, self)
	})
	if err != nil {
		return wire.Link{}, err
	}
	first.PairLink = h.pairLinkOf(self)
	if o.Jobs != 0 {
		first.InviteID, first.Relay, first.RelayURL = o.inviteID(), s.relayKey.Fingerprint(), s.url
	}
	if o.Token != "" {
		plain, err := wire.NormalizeToken(o.Token)
		if err != nil {
			return wire.Link{}, err
		}
		first.TokenKey = h.pairingKey(plain)
	}
	// A slot whose link is never stored or printed is harmless, so the relay comes first.
	offers := offersFor(first, self)
	offerCtx, cancelOffer := o.limitRelayWait(ctx)
	defer cancelOffer()
	if _, err := s.client.OfferPairings(offerCtx, s.relayCaller(), slotsOf(offers)); statusOf(err) == http.StatusNotFound {
		return wire.Link{}, errOldRelay
	} else if err != nil {
		return wire.Link{}, err
	}
	err = h.commitTrust(ctx, func(t *hostdb.Tx, p *hostdb.Pairings, g *group.State) error {
		if err := checkSpace(t, p, g, self); err != nil { // another process may have made a link
			return err
		}
		p.AddOffers(t.Now, offers...)
		return nil
	})
	if err != nil {
		return wire.Link{}, err
	}
	if o.Created != nil {
		o.Created(first.ID())
	}
	return wire.Link{RelayURL: s.url, Fingerprint: s.relayKey.Fingerprint(), Invite: o.Invite.Invite, Host: self}, nil
}

// prepareReplacement makes link one that replaces a peer. It returns that peer's key, or zero if
// it was removed earlier.
func prepareReplacement(t *hostdb.Tx, g *group.State, link *wire.LinkHost, name string) (key wire.PublicKey, err error) {
	p, errPeer := hostdb.FindPeer(t, wire.FoldName(name))
	former, errFormer := hostdb.LoadFormerPeer(t, wire.FoldName(name))
	if err := errors.Join(errPeer, errFormer); err != nil {
		return key, err
	}
	if p != nil {
		origin, err := hostdb.OriginOf(t, p)
		if err != nil {
			return key, err
		}
		if g.JoinedVia(origin.Introducer) != nil {
			return key, fmt.Errorf("%w: run agentmbx pair --replace %s on %s", errNotIntroducer, p.Name, origin.Introducer)
		}
		key, former.Name = p.Key, p.Name
		_, former.WasMember = g.Own.Named(p.HostID)
	}
	if former.Name == "" {
		return key, fmt.Errorf("%s: %w", display.Line(name), ErrNoPeer)
	}
	link.Replaces, link.Uses = former.Name, 0
	if former.WasMember {
		link.Uses = 1
	}
	return key, nil
}

// checkSpace returns an error if the relay's slots or the group could not hold a new link's hosts.
func checkSpace(t *hostdb.Tx, p *hostdb.Pairings, g *group.State, link *wire.LinkHost) error {
	links, space := p.OpenLinks(t.Now), g.Own.Space()
	for _, o := range p.Offers {
		if o.IsOpen(t.Now) && o.IsForNewMember() {
			space--
		}
	}
	if _, replacesMember := g.Own.Named(wire.FoldName(link.Replaces)); !replacesMember && link.Uses > max(space, 0) {
		return fmt.Errorf("%w, and with its unused links this one has space for %d more: remove a member, or find a link in agentmbx pair --list and run agentmbx pair --cancel ID", errGroupFull, max(space, 0))
	}
	switch free := hostdb.MaxOpenOffers - p.OpenOffers(t.Now); {
	case links >= maxTokens, free <= 0:
		return errTooManyLinks
	case link.Uses > free:
		return tooManyUsesError{free, "--uses"}
	case link.Jobs > free:
		return tooManyUsesError{free, "--jobs"}
	}
	return nil
}

// tooManyUsesError is errTooManyLinks for a link that would fit with fewer uses.
type tooManyUsesError struct {
	free int
	flag string // that sets the number of uses
}

func (e tooManyUsesError) Unwrap() error { return errTooManyLinks }

func (e tooManyUsesError) Error() string {
	return fmt.Sprintf("too many unused pairing links: only %s of %d %s free; pass %s %d, or find another link in agentmbx pair --list and run agentmbx pair --cancel ID",
		display.Plural(e.free, "use"), hostdb.MaxOpenOffers, display.Agree(e.free, "is", "are"), e.flag, e.free)
}

// offersFor returns an offer for each use of a link, or for each job at once. A group link has one
// more, which only reports an attempt to use the link too often.
func offersFor(first hostdb.PairOffer, link *wire.LinkHost) []hostdb.PairOffer {
	offers := []hostdb.PairOffer{first}
	for slot := 1; slot < link.Jobs; slot++ {
		o := first
		o.Use = slot
		offers = append(offers, o)
	}
	for use := 1; first.IsForNewMember() && use <= link.Uses; use++ {
		o := first
		o.LinkKey, o.Use, o.Excess = first.ForUse(use), use, use == link.Uses
		offers = append(offers, o)
	}
	return offers
}

func (h *Host) pairLinkOf(l *wire.LinkHost) hostdb.PairLink {
	key := wire.LinkKey{Key: h.pairingKey(l.Token()), Host: l.Name, HostKey: l.Key}
	return hostdb.PairLink{LinkKey: key, Saved: h.now().UnixMilli(), Expires: l.Expires.UnixMilli(), Serial: l.Serial, Replaces: l.Replaces, Jobs: l.Jobs}
}

func slotsOf(offers []hostdb.PairOffer) (slots []wire.PairSlot) {
	for _, o := range offers {
		slots = append(slots, o.Slot())
	}
	return slots
}

// CancelPairing makes every unused link and token and every job link invalid, and returns how many there were.
func (h *Host) CancelPairing(ctx context.Context) (links, tokens int, err error) {
	err = h.commitTrust(ctx, func(t *hostdb.Tx, p *hostdb.Pairings, g *group.State) error {
		links = cancelLinks(t, p, g, func(hostdb.PairLink) bool { return true })
		if err := hostdb.DeleteExpiredTokens(t); err != nil {
			return err
		}
		n, err := hostdb.DeleteAllTokens(t)
		tokens = int(n)
		return err
	})
	return links, tokens, err
}

// cancelLinks closes the links that match, and returns how many were open. It removes their unused
// serials from the group, so that restoring this home cannot make the members accept them.
func cancelLinks(t *hostdb.Tx, p *hostdb.Pairings, g *group.State, match func(hostdb.PairLink) bool) int {
	before := p.OpenLinks(t.Now)
	for i, o := range p.Offers {
		if o.IsUsed() || o.Excess || !match(o.PairLink) {
			continue
		}
		if o.Serial != 0 && o.IsOpen(t.Now) && g.Own.IsUnused(o.MemberSerial()) {
			g.Own.Remove(o.MemberSerial())
		}
		p.Offers[i].Cancel(t.Now)
	}
	return before - p.OpenLinks(t.Now)
}

// changeTrust applies change to the stored links and groups, which decide who becomes a peer.
func (h *Host) changeTrust(t *hostdb.Tx, change func(*hostdb.Pairings, *group.State) error) error {
	return hostdb.ChangePairings(t, func(p *hostdb.Pairings) error {
		return h.changeGroups(t, func(g *group.State) error { return change(p, g) })
	})
}

// commitTrust is changeTrust in a transaction of its own.
func (h *Host) commitTrust(ctx context.Context, change func(*hostdb.Tx, *hostdb.Pairings, *group.State) error) error {
	return h.db.Write(ctx, func(t *hostdb.Tx) error {
		return h.changeTrust(t, func(p *hostdb.Pairings, g *group.State) error { return change(t, p, g) })
	})
}

// checkLinkedPeer reports whether a host is already paired, possibly under a later key. It
// returns ErrTaken if the name or key belongs to another host.
func (h *Host) checkLinkedPeer(t *hostdb.Tx, name string, key wire.PublicKey) (paired bool, err error) {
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

// isOwnKey reports whether this host has or had key.
func (e *env) isOwnKey(key wire.PublicKey) bool {
	return key == e.self.PublicKey() || slices.ContainsFunc(e.self.Keyring().Rotations, func(record []byte) bool {
		r, err := wire.ParseUnverifiedRotation(record)
		return err == nil && r.OldPub == key
	})
}
