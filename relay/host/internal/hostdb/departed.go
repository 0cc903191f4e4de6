package hostdb

import (
	"errors"
	"fmt"
	"slices"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// KnownHost is one pairing of a host whose theft would matter here. It is a peer, or a former one that
// has open mail, because a thief can send tasks and then leave.
type KnownHost struct {
	Name     string           `json:"name"`
	PairedAt int64            `json:"paired_at"`
	Keys     []wire.PublicKey `json:"keys"`
	Until    int64            `json:"until"` // its mail was stored up to this time; AnyTime for a peer
}

// HostID returns the ID of the host's name.
func (k KnownHost) HostID() string { return wire.FoldName(k.Name) }

// IsPeer reports whether the pairing still exists.
func (k KnownHost) IsPeer() bool { return k.Until == AnyTime }

func (k KnownHost) pairingID() string { return fmt.Sprint(k.HostID(), " ", k.PairedAt) }

// Known returns p as a KnownHost, without its keys.
func (p *Peer) Known() KnownHost {
	return KnownHost{Name: p.Name, PairedAt: p.PairedAt, Until: AnyTime}
}

// KnownHosts returns the peers, followed by the former peers that have open mail.
func KnownHosts(t *Tx) (hosts []KnownHost, err error) {
	peers, errPeers := AllPeers(t)
	departed, errDeparted := departedHosts(t)
	if err := errors.Join(errPeers, errDeparted); err != nil {
		return nil, err
	}
	for _, p := range peers {
		k := p.Known()
		if k.Keys, err = KeysOf(t, p); err != nil {
			return nil, err
		}
		hosts = append(hosts, k)
	}
	return append(hosts, departed...), nil
}

// fromUnsettledMail selects the open messages m that a pause or its end would change. An alert, such as
// the notice of a departure, is no reason to keep asking a relay about its sender.
const fromUnsettledMail = fromDeliveries + "d.state <> 'acked' AND coalesce((SELECT value <> '' FROM facts WHERE name = " + withheldName + "), " +
	"m.kind <> 'alert' OR json_extract(" + envelopeJSON + ", '$.needs_reply'))"

// departedHosts returns the former peers that have open mail.
func departedHosts(t *Tx) (hosts []KnownHost, err error) {
	pairingIDs, err := factSuffixes(t, departedFact)
	if err != nil || len(pairingIDs) == 0 {
		return nil, err
	}
	oldest := map[string]int64{}
	err = t.Each("SELECT m.origin, min(m.at)"+fromUnsettledMail+" GROUP BY m.origin", nil, func(scan func(...any) error) error {
		var hostID string
		var at int64
		err := scan(&hostID, &at)
		oldest[hostID] = at
		return err
	})
	if err != nil {
		return nil, err
	}
	for _, id := range pairingIDs {
		k, err := t.loadJSON(departedFact+id, func(k KnownHost) bool { return k.pairingID() == id && len(k.Keys) > 0 && !k.IsPeer() })
		if errors.Is(err, errMalformedFact) {
			continue
		}
		if err != nil {
			return nil, err
		}
		if at, found := oldest[k.HostID()]; found && at <= k.Until {
			hosts = append(hosts, k)
		}
	}
	return hosts, nil
}

// RecordDeparture keeps the keys of a peer that is about to be deleted, if it has open mail. It then
// also deletes the records and pauses of the former peers that no longer have any.
func RecordDeparture(t *Tx, p *Peer) error {
	keys, errKeys := KeysOf(t, p)
	newest, errMail := t.Value[int64]("SELECT coalesce(max(m.at), 0)"+fromUnsettledMail+" AND m.origin = ?", p.HostID)
	if err := errors.Join(errKeys, errMail); err != nil {
		return err
	}
	k := p.Known()
	if newest == 0 {
		return deleteFact(t, pausedFact+k.pairingID())
	}
	oldest := keys[max(1, len(keys)-maxFormerKeys):] // as in LookupKeys
	k.Keys, k.Until = append([]wire.PublicKey{p.Key}, oldest...), newest
	if err := t.saveJSON(departedFact+k.pairingID(), k); err != nil {
		return err
	}
	current, errCurrent := departedHosts(t)
	recorded, errRecorded := factSuffixes(t, departedFact)
	err := errors.Join(errCurrent, errRecorded)
	for _, id := range recorded {
		if err == nil && !slices.ContainsFunc(current, func(k KnownHost) bool { return k.pairingID() == id }) {
			err = errors.Join(deleteFact(t, departedFact+id), deleteFact(t, pausedFact+id))
		}
	}
	return err
}

// maxUnpairedKeys bounds the keys that a host with many CI jobs remembers.
const maxUnpairedKeys = 10_000

// RememberKeys keeps the keys of a peer that is about to be deleted, and forgets the oldest of very many. It
// keeps a job's for as long as its request could be replayed.
func RememberKeys(t *Tx, p *Peer) error {
	keys, err := KeysOf(t, p)
	for _, key := range keys {
		err = errors.Join(err, SetFact(t, unpairedKeyFact+p.HostID+" "+key.String(), t.Now))
	}
	if err != nil {
		return err
	}
	return t.Exec("DELETE FROM facts WHERE name IN (SELECT name FROM facts WHERE name GLOB '"+unpairedKeyFact+
		"*' ORDER BY CAST(value AS INTEGER) DESC LIMIT -1 OFFSET ?) AND (name NOT GLOB '"+unpairedKeyFact+wire.JobPrefix+"*' OR CAST(value AS INTEGER) < ?)",
		maxUnpairedKeys, t.Now-2*wire.MaxJobLife.Milliseconds())
}

// UnpairedKeys returns the keys of the former peers with a host ID, newest first. They grant nothing.
func UnpairedKeys(t *Tx, hostID string) (keys []wire.PublicKey, err error) {
	// "!" follows the space in ASCII.
	texts, err := t.Column[string]("SELECT substr(name, length(?1) + 2) FROM facts WHERE name > ?1 || ' ' AND name < ?1 || '!' ORDER BY CAST(value AS INTEGER) DESC",
		unpairedKeyFact+hostID)
	for _, text := range texts {
		if key, malformed := wire.ParsePublicKey(text); malformed == nil {
			keys = append(keys, key)
		}
	}
	return keys, err
}
