package hostdb

import (
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// Peer is a row of the peers table.
type Peer struct {
	HostID, Name string
	Key          wire.PublicKey
	Addr         string
	PairedAt     int64
	SeenAt       int64
	LANFailures  int
	LANFailed    bool
	SeenAddr     string
	EncKey       wire.EncPublicKey // zero if none is pinned
	AdKey        wire.EncPublicKey
	AdIAT        int64
	AdRefused    string
	Confirms     bool
	Revoked      bool // a relay has reported its revocation
}

// LANDown reports whether the peer has no LAN address, or was unreachable at it.
func (p *Peer) LANDown() bool { return p.Addr == "" || p.LANFailures > 0 }

// AnyOnLAN reports whether any of peers has a LAN address.
func AnyOnLAN(peers []*Peer) bool {
	return slices.ContainsFunc(peers, func(p *Peer) bool { return p.Addr != "" })
}

// HasEncKey reports whether mail can be sealed for the peer, with a pinned or an advertised key.
func (p *Peer) HasEncKey() bool {
	advertised := !p.AdKey.IsZero() && p.AdRefused == ""
	return advertised || !p.EncKey.IsZero()
}

// MarkSeen records that a peer was active at a time that it has signed. Mail may wait at a
// relay for days, so its arrival says nothing about the peer.
func MarkSeen(t *Tx, p *Peer, signed time.Time) error {
	at := min(signed.UnixMilli(), t.Now)
	if at <= p.SeenAt {
		return nil
	}
	return t.Exec("UPDATE peers SET seen_at = ? WHERE fold = ?", at, p.HostID)
}

const peerColumns = "fold, name, key, addr, paired_at, seen_at, lan_failures, lan_bad, seen_addr, enc_key, ad_key, ad_iat, ad_refused, confirms, " + isRevoked

func (p *Peer) columns() []any {
	return []any{&p.HostID, &p.Name, KeyColumn(p.Key[:]), &p.Addr, &p.PairedAt, &p.SeenAt, &p.LANFailures, &p.LANFailed, &p.SeenAddr,
		KeyColumn(p.EncKey[:]), KeyColumn(p.AdKey[:]), &p.AdIAT, &p.AdRefused, &p.Confirms, &p.Revoked}
}

// FindPeer returns the peer with this ID, or nil if it is not paired.
func FindPeer(t *Tx, hostID string) (*Peer, error) {
	p := &Peer{}
	found, err := t.Get("SELECT "+peerColumns+" FROM peers WHERE fold = ?", []any{hostID}, p.columns()...)
	if err != nil || !found {
		return nil, err
	}
	return p, nil
}

// AllPeers returns the paired hosts, ordered by ID.
func AllPeers(t *Tx) (peers []*Peer, err error) {
	err = t.Each("SELECT "+peerColumns+" FROM peers ORDER BY fold", nil, func(scan func(...any) error) error {
		p := &Peer{}
		peers = append(peers, p)
		return scan(p.columns()...)
	})
	return peers, err
}

// PeerOrGone is like FindPeer, but returns a placeholder for a peer that was removed.
func PeerOrGone(t *Tx, hostID string) (*Peer, error) {
	p, err := FindPeer(t, hostID)
	if err == nil && p == nil {
		p = &Peer{HostID: hostID, Name: hostID}
	}
	return p, err
}

// KeysOf returns the keys that may have signed a peer's mail: its current key, then its
// retired keys, newest first.
func KeysOf(t *Tx, p *Peer) ([]wire.PublicKey, error) {
	retired, err := KeyList(t, "SELECT key FROM retired_keys WHERE fold = ? ORDER BY retired_at DESC", p.HostID)
	return append([]wire.PublicKey{p.Key}, retired...), err
}

// KeyList returns the results of a query for host keys.
func KeyList(t *Tx, query string, args ...any) ([]wire.PublicKey, error) {
	return Collect(t, func(k *wire.PublicKey) []any { return []any{KeyColumn(k[:])} }, query, args...)
}

// TryOtherAddr switches a peer to the address that it was last seen at, if its current
// address is missing or failing.
func TryOtherAddr(t *Tx, hostID string) error {
	return t.Exec(`UPDATE peers SET addr = seen_addr, seen_addr = '', lan_failures = 0, lan_bad = 0
		WHERE fold = ? AND (addr = '' OR lan_bad) AND seen_addr NOT IN ('', addr)`, hostID)
}

// HasRotation reports whether this host's rotation to key is queued in the database.
func HasRotation(t *Tx, key wire.PublicKey) (bool, error) {
	return t.Exists("SELECT 1 FROM rotations WHERE new_key = ?", key[:])
}

// AnnounceAgain queues all of this host's rotations for the peers that match
// where. ?1 is the current time, and args start at ?2.
func AnnounceAgain(t *Tx, where string, args ...any) error {
	return t.Exec("INSERT OR IGNORE INTO rotation_peers (fold, new_key, next_at) SELECT fold, new_key, ?1 FROM peers, rotations WHERE "+where,
		append([]any{t.Now}, args...)...)
}

// Limits on a pairing token.
const (
	MaxTokenLife     = time.Hour
	MaxTokenFailures = 5 // failed attempts after which the token is void
)

// DeleteExpiredTokens deletes pairing tokens that have expired or failed too often. It also
// deletes those that expire more than MaxTokenLife from now, which happens if the clock was
// set back.
func DeleteExpiredTokens(t *Tx) error {
	return t.Exec("DELETE FROM pair_tokens WHERE expires_at <= ?1 OR expires_at > ?1 + ?2 OR failures >= ?3", t.Now, MaxTokenLife.Milliseconds(), MaxTokenFailures)
}
