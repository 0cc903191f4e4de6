package hostdb

import (
	"errors"
	"slices"

	"github.com/agentmbx/agentmbx/relay/host/internal/group"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// LoadGroups returns what this host stores about groups.
func LoadGroups(t *Tx) (*group.State, error) {
	g, err := t.loadJSON(groupsFact, func(g group.State) bool {
		lacksKey := func(m *group.Membership) bool { return m == nil || m.Key.IsZero() }
		return !isUnused(&g) && !slices.ContainsFunc(g.Joined, lacksKey)
	})
	return &g, err
}

func isUnused(g *group.State) bool { return g.IsEmpty() && g.LastSerial == 0 && g.Own.Number == 0 }

// SaveGroups stores g.
func SaveGroups(t *Tx, g *group.State) error {
	if isUnused(g) {
		return deleteFact(t, groupsFact)
	}
	if err := t.saveJSON(groupsFact, g); err != nil {
		return err
	}
	return t.Exec("INSERT INTO facts (name, value) VALUES (?, 1) ON CONFLICT (name) DO UPDATE SET value = value + 1", groupChangesFact)
}

// RecheckGroups makes the next session compare the lists with every member and introducer. Call
// it on any sign that this home or the relay was restored.
func RecheckGroups(t *Tx) error {
	g, err := LoadGroups(t)
	if err != nil || g.IsEmpty() {
		return err
	}
	g.Enrolment = ""
	return SaveGroups(t, g)
}

// PeersDigest returns a string that changes when a peer is added or removed, or rotates its key.
func PeersDigest(t *Tx) (string, error) {
	keys, err := t.Value[[]byte]("SELECT coalesce(group_concat(hex(key) ORDER BY fold), '') FROM peers")
	return wire.HashHex(keys), err
}

// PeerOf returns the peer that has a member's name and one of its keys, or nil.
func PeerOf(t *Tx, m group.Member) (*Peer, error) {
	p, err := FindPeer(t, m.HostID())
	if err != nil || p == nil {
		return nil, err
	}
	keys, err := KeysOf(t, p)
	if err != nil || !slices.ContainsFunc(m.Keys(), func(k wire.PublicKey) bool { return slices.Contains(keys, k) }) {
		return nil, err
	}
	return p, nil
}

// AddFormerKeys gives a new peer the former keys in its entry, except those of other peers. Unless
// this host has verified their rotations, they get negative times. They then serve to verify mail,
// but PeerWithKey ignores them, so that an introducer cannot divert a later direct pairing.
func AddFormerKeys(t *Tx, m group.Member, verified bool) error {
	newest := int64(-1)
	if verified {
		newest = t.Now
	}
	for i, key := range m.Former {
		err := t.Exec("INSERT OR IGNORE INTO retired_keys (key, fold, retired_at) SELECT ?1, ?2, ?3 WHERE NOT EXISTS (SELECT 1 FROM peers WHERE key = ?1)",
			key[:], m.HostID(), newest-int64(i))
		if err != nil {
			return err
		}
	}
	return nil
}

// Origin records how a host became a peer. The zero value means a direct pairing.
type Origin struct {
	Introducer string `json:"introducer,omitempty"`
	Serial     int64  `json:"serial,omitzero"`   // in the introducer's list
	Since      int64  `json:"since"`             // when the peer last paired or joined
	PairedAt   int64  `json:"paired_at"`         // the peer's, because older versions remove a peer without its origin
	Deadline   int64  `json:"deadline,omitzero"` // when the pairing of a job ends
	Malformed  bool   `json:"-"`                 // the other fields are unknown
}

// OriginOf returns a peer's origin.
func OriginOf(t *Tx, p *Peer) (Origin, error) {
	o, err := t.loadJSON(originFact+p.HostID, func(o Origin) bool { return o.PairedAt != 0 })
	if errors.Is(err, errMalformedFact) {
		return Origin{Malformed: true}, nil
	}
	if err != nil || o.PairedAt != p.PairedAt {
		return Origin{}, err
	}
	return o, nil
}

// Save stores o as the origin of p.
func (o Origin) Save(t *Tx, p *Peer) error {
	o.PairedAt = p.PairedAt
	return t.saveJSON(originFact+p.HostID, o)
}

// MarkDirect records that the owner paired with a peer at the given time, so that no list removes it.
// It drops the former keys that only an introducer has vouched for.
func MarkDirect(t *Tx, hostID string, at int64) error {
	p, err := PeerOrGone(t, hostID)
	if err != nil {
		return err
	}
	if err := t.Exec("DELETE FROM retired_keys WHERE fold = ? AND retired_at < 0", hostID); err != nil {
		return err
	}
	return Origin{Since: at}.Save(t, p)
}

// Exclude records that the owner removed the host with these keys at the given time, so that no
// list adds it.
func Exclude(t *Tx, keys []wire.PublicKey, at int64) error {
	for _, key := range keys {
		if err := SetFact(t, excludedFact+key.String(), at); err != nil {
			return err
		}
	}
	return nil
}

// ExcludedAt returns when the owner last removed a member, or 0. A malformed time counts as the latest.
func ExcludedAt(t *Tx, m group.Member) (last int64, err error) {
	for _, key := range m.Keys() {
		at, err := t.Value[int64]("SELECT iif("+holdsInteger+" AND CAST(value AS INTEGER) > 0, CAST(value AS INTEGER), ?) FROM facts WHERE name = ?",
			AnyTime, excludedFact+key.String())
		if err != nil {
			return 0, err
		}
		last = max(last, at)
	}
	return last, nil
}

// FormerPeer is what a host keeps of a removed peer, so that another machine can replace it.
type FormerPeer struct {
	Name      string `json:"name"`
	WasMember bool   `json:"was_member,omitzero"` // of this host's group

	// These fields describe the membership of a host that left by itself, until it is also removed.
	Introducer string `json:"introducer,omitempty"` // empty in this host's group
	Serial     int64  `json:"serial,omitzero"`
	LeftAt     int64  `json:"left_at,omitzero"`

	Malformed bool `json:"-"` // Name is the host ID, and the other fields are unknown
}

// LoadFormerPeer returns the last removed peer with an ID, or the zero value.
func LoadFormerPeer(t *Tx, hostID string) (FormerPeer, error) {
	f, err := t.loadJSON(formerPeerFact+hostID, func(f FormerPeer) bool { return wire.FoldName(f.Name) == hostID })
	if errors.Is(err, errMalformedFact) {
		return FormerPeer{Name: hostID, Malformed: true}, nil
	}
	return f, err
}

// FormerPeers returns the last removed peer of each name.
func FormerPeers(t *Tx) ([]FormerPeer, error) {
	hostIDs, err := factSuffixes(t, formerPeerFact)
	if err != nil {
		return nil, err
	}
	list := make([]FormerPeer, len(hostIDs))
	for i, hostID := range hostIDs {
		if list[i], err = LoadFormerPeer(t, hostID); err != nil {
			return nil, err
		}
	}
	return list, nil
}

// Save stores f.
func (f FormerPeer) Save(t *Tx) error { return t.saveJSON(formerPeerFact+wire.FoldName(f.Name), f) }

// MaxDeparted is how many members that left by themselves a host remembers. Each CI job is one.
const MaxDeparted = 1000

// ForgetOldDepartures deletes the records of all but the last MaxDeparted members that left by
// themselves. It keeps a record while the host has open mail here, which a removal must withhold.
func ForgetOldDepartures(t *Tx) error {
	const leftAt = "iif(json_valid(value), json_extract(value, '$.left_at'), NULL)"
	return t.Exec(`DELETE FROM facts WHERE name IN (
		SELECT name FROM facts WHERE name GLOB '`+formerPeerFact+`*' AND `+leftAt+` > 0 ORDER BY `+leftAt+` DESC LIMIT -1 OFFSET ?)
		AND name NOT IN (SELECT '`+formerPeerFact+`' || m.origin`+fromOpenMail+`)`, MaxDeparted)
}
