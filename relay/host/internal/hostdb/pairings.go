package hostdb

import (
	"cmp"
	"errors"
	"slices"
	"strconv"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// Pairings holds the pairing links that this host has created (Offers) or used (Joins),
// oldest first.
type Pairings struct {
	Offers  []PairOffer `json:"offers,omitempty"`
	Joins   []PairJoin  `json:"joins,omitempty"`
	Problem string      `json:"problem,omitempty"` // why the last exchange with the relay failed
}

// PairLink is what both hosts keep of a link.
type PairLink struct {
	wire.LinkKey
	Saved   int64 `json:"saved"`
	Expires int64 `json:"expires"`

	Serial   int64  `json:"serial,omitzero"` // as in wire.LinkHost
	Replaces string `json:"replaces,omitempty"`
	Use      int    `json:"use,omitzero"` // which of the link's uses this is, or which of a job link's slots

	// These fields are set only for a job link, all of whose offers have the same key.
	Jobs     int    `json:"jobs,omitzero"`       // as in wire.LinkHost
	InviteID string `json:"invite_id,omitempty"` // of the link's invite, if it has one
	Relay    string `json:"relay,omitempty"`     // the fingerprint of the relay key that the link names
	RelayURL string `json:"relay_url,omitempty"` // the address that the link names
}

// ID returns the link's name in lists, which is the same for all of its offers and is not secret.
func (l PairLink) ID() string {
	source := l.SlotID()
	if l.Serial != 0 { // each use has its own key
		source = strconv.FormatInt(l.Serial, 10)
	}
	return wire.HashHex([]byte(source))[:8]
}

// IsPlain reports whether the link is for one host, which neither joins a group nor replaces a peer.
func (l PairLink) IsPlain() bool { return l.Serial == 0 && l.Replaces == "" && !l.IsForJobs() }

// IsForJobs reports whether this is a job link.
func (l PairLink) IsForJobs() bool { return l.Jobs != 0 }

// fact returns the name of the fact that stores the link.
func (l PairLink) fact() string {
	switch {
	case l.IsForJobs():
		return jobLinksFact
	case l.IsPlain():
		return pairingsFact
	}
	return pairingsWithTermsFact
}

var pairingFacts = []string{pairingsFact, pairingsWithTermsFact, jobLinksFact}

// IsForNewMember reports whether the link adds hosts to a group.
func (l PairLink) IsForNewMember() bool { return l.Serial != 0 && l.Replaces == "" }

// MemberSerial returns the serial of this use of a group link.
func (l PairLink) MemberSerial() int64 { return l.Serial + int64(l.Use) }

// PairOffer is one use of a link that this host created. Its key is that of its slot.
type PairOffer struct {
	PairLink
	TokenKey  [32]byte       `json:"token_key,omitzero"` // of the LAN token that was printed with it
	Reply     wire.PairReply `json:"reply,omitzero"`
	Cancelled bool           `json:"cancelled,omitzero"`

	ReplacedKey wire.PublicKey `json:"replaced_key,omitzero"` // zero if that peer was removed before the link was made
	Retries     int            `json:"retries,omitzero"`      // earlier slots of this use
	Excess      bool           `json:"excess,omitzero"`       // it follows the last use, and admits no host

	WithdrawnAt int64 `json:"withdrawn_at,omitzero"` // when the accepted host was found to have left the relay, until it is removed
}

// PairJoin is a link that this host used, and whose host has not replied yet.
type PairJoin struct {
	PairLink
	PairedAt int64  `json:"paired_at"` // of the peer that it added; 0 if the two were already paired
	Uses     int    `json:"uses,omitzero"`
	Digest   string `json:"digest,omitempty"` // of the link's text
}

// IsUsed reports whether the offer has had its one request. The offers of a job link are reused instead.
func (o PairOffer) IsUsed() bool { return !o.Reply.IsZero() && !o.IsForJobs() }

// Slot returns the offer as the relay stores it.
func (o PairOffer) Slot() wire.PairSlot {
	slot := wire.PairSlot{ID: o.SlotID(), Expires: o.Expires, Reply: o.Reply}
	if o.IsForJobs() {
		slot.Pool, slot.ID = o.SlotID(), o.ForUse(o.Use+1).SlotID()
	}
	return slot
}

// IsOpen reports whether a host can still pair with the offer.
func (o PairOffer) IsOpen(now int64) bool { return !o.Excess && o.AwaitsRequest(now) }

// AwaitsRequest reports whether the offer's slot is unused and valid. A link that was created in the
// future is closed, so that setting the clock back does not extend it.
func (o PairOffer) AwaitsRequest(now int64) bool {
	return !o.IsUsed() && !o.Cancelled && o.Saved-wire.MaxAhead.Milliseconds() <= now && now < o.Expires
}

// Cancel closes the link. A host that has already used it gets a refusal.
func (o *PairOffer) Cancel(now int64) { o.Expires, o.Cancelled = min(o.Expires, now), true }

// HasEnded reports whether the relay no longer keeps the link's slot.
func (l PairLink) HasEnded(now int64) bool {
	return now >= l.Expires+wire.PairSlotRetention.Milliseconds()
}

// MaxOpenOffers limits the uses that a host's links have left together. The other slots keep replies.
const MaxOpenOffers = wire.MaxPairSlots - 5

// OpenOffers counts the hosts that can still pair with a link.
func (p *Pairings) OpenOffers(now int64) (n int) {
	for _, o := range p.Offers {
		if o.IsOpen(now) {
			n++
		}
	}
	return n
}

// OpenLinks counts the links that have an open offer.
func (p *Pairings) OpenLinks(now int64) int {
	ids := map[string]bool{}
	for _, o := range p.Offers {
		if o.IsOpen(now) {
			ids[o.ID()] = true
		}
	}
	return len(ids)
}

// AddOffers adds offers, and drops the oldest closed ones for which the relay has no slot.
func (p *Pairings) AddOffers(now int64, offers ...PairOffer) {
	p.Offers = append(p.Offers, offers...)
	excess := len(p.Offers) - wire.MaxPairSlots
	p.Offers = slices.DeleteFunc(p.Offers, func(o PairOffer) bool {
		if excess <= 0 || o.IsOpen(now) {
			return false
		}
		excess--
		return true
	})
}

// JoinWith returns the unanswered request to a host.
func (p *Pairings) JoinWith(host string) (PairJoin, bool) {
	i := slices.IndexFunc(p.Joins, func(j PairJoin) bool { return wire.FoldName(j.Host) == wire.FoldName(host) })
	if i < 0 {
		return PairJoin{}, false
	}
	return p.Joins[i], true
}

// IsPending reports whether this host has used a peer's link, and the peer has not confirmed the pairing yet.
func (p *Pairings) IsPending(peer *Peer) bool {
	return slices.ContainsFunc(p.Joins, func(j PairJoin) bool { return j.PairedAt == peer.PairedAt && wire.FoldName(j.Host) == peer.HostID })
}

// RemoveJoin removes and returns the unanswered request to a host, or the zero value.
func (p *Pairings) RemoveJoin(host string) PairJoin {
	removed, _ := p.JoinWith(host)
	p.Joins = slices.DeleteFunc(p.Joins, func(j PairJoin) bool { return j == removed })
	return removed
}

// KeepPairing is called when a host pairs in another way, so that a late refusal of a request
// to it does not end that pairing. A request to join its group stays pending.
func (p *Pairings) KeepPairing(host string) {
	if join := p.RemoveJoin(host); join.Serial != 0 {
		join.PairedAt = 0
		p.Joins = append(p.Joins, join)
	}
}

// LoadPairings returns the stored pairings, without the offers that have ended.
func LoadPairings(t *Tx) (*Pairings, error) {
	p := &Pairings{}
	var offers []PairOffer
	for _, fact := range pairingFacts {
		part, err := t.loadJSON[Pairings](fact, nil)
		if err != nil {
			return nil, err
		}
		offers, p.Joins = append(offers, part.Offers...), append(p.Joins, part.Joins...)
		p.Problem = cmp.Or(p.Problem, part.Problem)
	}
	offers = slices.DeleteFunc(offers, func(o PairOffer) bool { return o.HasEnded(t.Now) })
	slices.SortStableFunc(offers, func(a, b PairOffer) int { return cmp.Compare(a.Saved, b.Saved) })
	p.AddOffers(t.Now, offers...)
	return p, nil
}

// ChangePairings applies change to the stored pairings and stores the result.
func ChangePairings(t *Tx, change func(*Pairings) error) error {
	p, err := LoadPairings(t)
	if err != nil {
		return err
	}
	if err := change(p); err != nil {
		return err
	}
	for _, fact := range pairingFacts {
		err = errors.Join(err, p.savePart(t, fact))
	}
	return err
}

func (p Pairings) savePart(t *Tx, fact string) error {
	p.Offers = slices.DeleteFunc(slices.Clone(p.Offers), func(o PairOffer) bool { return o.fact() != fact })
	p.Joins = slices.DeleteFunc(slices.Clone(p.Joins), func(j PairJoin) bool { return j.fact() != fact })
	if len(p.Offers)+len(p.Joins) == 0 {
		return deleteFact(t, fact)
	}
	return t.saveJSON(fact, p)
}
