package hostdb

import (
	"errors"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// isRevoked is true of a row of peers that MarkRevoked has marked. The mark belongs to the
// pairing, not to a key, so a rotation does not end it. It holds the time of the pairing,
// because older versions remove a peer without its mark.
const isRevoked = "EXISTS (SELECT 1 FROM facts f WHERE f.name = '" + revokedFact + "' || fold AND (f.value = CAST(paired_at AS TEXT) OR NOT " + holdsInteger + "))"

// MarkRevoked records that a relay has revoked p.
func MarkRevoked(t *Tx, p *Peer) error {
	return errors.Join(SetFact(t, revokedFact+p.HostID, p.PairedAt), SetFact(t, newlyRevokedFact+p.HostID, p.HostID))
}

const fromNewlyRevoked = " FROM facts WHERE name GLOB '" + newlyRevokedFact + "*'"

// AnyNewlyRevoked reports whether MarkRevoked was called since TakeNewlyRevoked.
func AnyNewlyRevoked(t *Tx) (bool, error) { return t.Exists("SELECT 1" + fromNewlyRevoked) }

// TakeNewlyRevoked returns the peers that were marked since its last call, are still paired, and are not paused.
func TakeNewlyRevoked(t *Tx) ([]Peer, error) {
	peers, err := t.Collect((*Peer).columns, "SELECT "+peerColumns+" FROM peers WHERE "+isRevoked+" AND NOT "+isPaused+" AND fold IN (SELECT value"+fromNewlyRevoked+")")
	if err != nil {
		return nil, err
	}
	return peers, t.Exec("DELETE" + fromNewlyRevoked)
}

// maxFormerKeys limits the retired keys of one peer that a host asks a relay about.
const maxFormerKeys = 16

// LookupKeys returns the peers' current keys, and the former keys to ask a relay about: those of
// departedHosts, and the peers' retired ones. A thief who rotates only over the LAN leaves the revoked
// key among the retired ones. A peer's oldest are returned, because further rotations cannot displace those.
func LookupKeys(t *Tx) (keys, former []wire.PublicKey, err error) {
	keys, errKeys := keyList(t, "SELECT key FROM peers ORDER BY fold")
	former, errFormer := keyList(t, `SELECT key FROM (SELECT key, fold, row_number() OVER (PARTITION BY fold ORDER BY retired_at, key) n FROM retired_keys)
		WHERE n <= ? ORDER BY fold, n`, maxFormerKeys)
	departed, errDeparted := departedHosts(t)
	for _, k := range departed {
		former = append(former, k.Keys...)
	}
	return keys, former, errors.Join(errKeys, errFormer, errDeparted)
}

// PageOf returns the keys on one page of a lookup.
func PageOf(keys []wire.PublicKey, page, size int) []wire.PublicKey {
	return keys[min(page*size, len(keys)):min((page+1)*size, len(keys))]
}

// PeerWithKey returns the peer that has or had key, or nil. See also AddFormerKeys.
func PeerWithKey(t *Tx, key wire.PublicKey) (*Peer, error) {
	hostID, err := t.Value[string]("SELECT fold FROM peers WHERE key = ?1 UNION ALL SELECT fold FROM retired_keys WHERE key = ?1 AND retired_at >= 0", key[:])
	if err != nil {
		return nil, err
	}
	return FindPeer(t, hostID)
}
