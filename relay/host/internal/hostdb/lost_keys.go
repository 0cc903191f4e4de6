package hostdb

import (
	"slices"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// Loss is why a relay no longer accepts a key. A higher value replaces a lower one. The
// values are stored.
type Loss int

// The causes of a lost key.
const (
	LossUnexplained Loss = iota + 1 // the relay is too old to say
	LossRevoked                     // the operator revoked the host, or a new host replaced it
	LossRotated                     // another copy of the home rotated the key
)

// LostKey is a key of this home that a relay has retired without passing the host's queue
// and peers on to this home's next key.
type LostKey struct {
	Key      wire.PublicKey
	Next     wire.PublicKey `json:",omitzero"` // what this home rotated Key to, if it has
	RelayKey wire.PublicKey
	Loss     Loss
	Hosted   bool `json:",omitzero"` // the relay lets a new host replace a denied one
	At       int64
	Cleared  bool // the owner has dealt with it
}

// Save stores l, replacing any earlier record of its key.
func (l LostKey) Save(t *Tx) error { return t.saveJSON(lostKeyFact+l.Key.String(), l) }

// Delete removes the record of l's key.
func (l LostKey) Delete(t *Tx) error { return deleteFact(t, lostKeyFact+l.Key.String()) }

// concerns reports whether l applies to a home with the given keys, oldest first. It stops
// applying when keys.json is replaced with that of the copy that rotated first.
func (l LostKey) concerns(keys []wire.PublicKey) bool {
	if l.Next.IsZero() {
		return l.Key == keys[len(keys)-1]
	}
	return slices.Contains(keys, l.Next)
}

// LostKeys returns the records, cleared or not, that concern a home with the given keys and
// the relay at url. A rotation by another copy counts at every relay, because peers follow it.
func LostKeys(t *Tx, keys []wire.PublicKey, url string) (list []LostKey, err error) {
	r, err := LoadRelay(t, url)
	if err != nil {
		return nil, err
	}
	lost, err := factSuffixes(t, lostKeyFact)
	if err != nil {
		return nil, err
	}
	for _, key := range lost {
		l, err := t.loadJSON(lostKeyFact+key, func(l LostKey) bool { return l.Key.String() == key })
		if err != nil {
			return nil, err
		}
		applies := l.Loss == LossRotated || l.RelayKey == r.Key
		if applies && l.concerns(keys) {
			list = append(list, l)
		}
	}
	return list, nil
}
