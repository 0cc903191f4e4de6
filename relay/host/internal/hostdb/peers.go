package hostdb

import (
	"time"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// Peer is a row of peers.
type Peer struct {
	HostID, Name string
	Key          wire.PublicKey
	Addr         string
	PairedAt     int64
	SeenAt       int64
	LANFailures  int
	LANFailed    bool
	SeenAddr     string
	EncKey       wire.EncPublicKey // zero for none
	AdKey        wire.EncPublicKey
	AdIAT        int64
	AdRefused    string
	Confirms     bool
}

// LANDown reports whether the peer's last address is known to reach nobody.
func (p *Peer) LANDown() bool { return p.Addr == "" || p.LANFailures > 0 }

const peerColumns = "fold, name, key, addr, paired_at, seen_at, lan_failures, lan_bad, seen_addr, enc_key, ad_key, ad_iat, ad_refused, confirms"

func (p *Peer) columns() []any {
	return []any{&p.HostID, &p.Name, KeyColumn(p.Key[:]), &p.Addr, &p.PairedAt, &p.SeenAt, &p.LANFailures, &p.LANFailed, &p.SeenAddr,
		KeyColumn(p.EncKey[:]), KeyColumn(p.AdKey[:]), &p.AdIAT, &p.AdRefused, &p.Confirms}
}

// FindPeer returns nil for a name that is not paired.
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

// PeerOrGone stands in for a peer that was removed.
func PeerOrGone(t *Tx, hostID string) (*Peer, error) {
	p, err := FindPeer(t, hostID)
	if err == nil && p == nil {
		p = &Peer{HostID: hostID, Name: hostID}
	}
	return p, err
}

// KeysOf are the keys that a peer's signature may be of: its own, then those
// it has rotated away from.
func KeysOf(t *Tx, p *Peer) ([]wire.PublicKey, error) {
	retired, err := KeyList(t, "SELECT key FROM retired_keys WHERE fold = ? ORDER BY retired_at DESC", p.HostID)
	return append([]wire.PublicKey{p.Key}, retired...), err
}

// KeyList returns the results of a query for host keys.
func KeyList(t *Tx, query string, args ...any) ([]wire.PublicKey, error) {
	return Collect(t, func(k *wire.PublicKey) []any { return []any{KeyColumn(k[:])} }, query, args...)
}

// TryOtherAddr lets the address that a peer was seen at take the place of one
// that fails, or of none.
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

// Limits of a pairing token.
const (
	MaxTokenLife     = time.Hour
	MaxTokenFailures = 5 // failed attempts after which the token is void
)

// DeleteExpiredTokens drops tokens that are over, also after the clock was set back by
// more than a token's life.
func DeleteExpiredTokens(t *Tx) error {
	return t.Exec("DELETE FROM pair_tokens WHERE expires_at <= ?1 OR expires_at > ?1 + ?2 OR failures >= ?3", t.Now, MaxTokenLife.Milliseconds(), MaxTokenFailures)
}
