package hostdb

import (
	"encoding/json"
	"fmt"
	"slices"

	"github.com/agentmbx/agentmbx/relay/wire"
)

const pairingsFact = "pairings"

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
}

// PairOffer is a link that this host created.
type PairOffer struct {
	PairLink
	TokenKey  [32]byte       `json:"token_key,omitzero"` // of the LAN token that was printed with it
	Reply     wire.PairReply `json:"reply,omitzero"`
	Cancelled bool           `json:"cancelled,omitzero"`
}

// PairJoin is a link that this host used, and whose host has not replied yet.
type PairJoin struct {
	PairLink
	PairedAt int64 `json:"paired_at"` // of the peer that it added; 0 if the two were already paired
}

// IsOpen reports whether a host can still pair with the link. A link that was created in the
// future is closed, so that setting the clock back does not extend it.
func (o PairOffer) IsOpen(now int64) bool {
	return o.Reply.IsZero() && !o.Cancelled && o.Saved-wire.MaxAhead.Milliseconds() <= now && now < o.Expires
}

// Cancel closes the link. A host that has already used it gets a refusal.
func (o *PairOffer) Cancel(now int64) { o.Expires, o.Cancelled = min(o.Expires, now), true }

// HasEnded reports whether the relay no longer keeps the link's slot.
func (l PairLink) HasEnded(now int64) bool {
	return now >= l.Expires+wire.PairSlotRetention.Milliseconds()
}

// OpenOffers counts the links with which a host can still pair.
func (p *Pairings) OpenOffers(now int64) (n int) {
	for _, o := range p.Offers {
		if o.IsOpen(now) {
			n++
		}
	}
	return n
}

// RemoveJoin removes and returns the unanswered request to a host, or the zero value. Call it
// when the two pair in another way, so that a late refusal does not end that pairing.
func (p *Pairings) RemoveJoin(host string) (removed PairJoin) {
	if i := slices.IndexFunc(p.Joins, func(j PairJoin) bool { return wire.FoldName(j.Host) == wire.FoldName(host) }); i >= 0 {
		removed = p.Joins[i]
		p.Joins = slices.Delete(p.Joins, i, i+1)
	}
	return removed
}

// LoadPairings returns the stored pairings, without the offers that have ended.
func LoadPairings(t *Tx) (*Pairings, error) {
	p := &Pairings{}
	text, err := Fact(t, pairingsFact)
	if err != nil || text == "" {
		return p, err
	}
	if err := json.Unmarshal([]byte(text), p); err != nil {
		return nil, fmt.Errorf("read the pairing links in host.db: %w", err)
	}
	p.Offers = slices.DeleteFunc(p.Offers, func(o PairOffer) bool { return o.HasEnded(t.Now) })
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
	if len(p.Offers)+len(p.Joins) == 0 {
		return t.Exec("DELETE FROM facts WHERE name = ?", pairingsFact)
	}
	text, err := json.Marshal(p)
	if err != nil {
		return err
	}
	return SetFact(t, pairingsFact, string(text))
}
