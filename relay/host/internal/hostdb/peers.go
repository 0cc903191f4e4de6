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
	Paused       bool // a relay has reported its theft; see Pause
}

// LANDown reports whether the peer has no LAN address, or was unreachable at it.
func (p *Peer) LANDown() bool { return p.Addr == "" || p.LANFailures > 0 }

// AnyOnLAN reports whether any of peers has a LAN address.
func AnyOnLAN(peers []*Peer) bool {
	return slices.ContainsFunc(peers, func(p *Peer) bool { return p.Addr != "" })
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

const peerColumns = "fold, name, key, addr, paired_at, seen_at, lan_failures, lan_bad, seen_addr, enc_key, ad_key, ad_iat, ad_refused, confirms, " + isRevoked + ", " + isPaused

func (p *Peer) columns() []any {
	return []any{&p.HostID, &p.Name, keyColumn(p.Key[:]), &p.Addr, &p.PairedAt, &p.SeenAt, &p.LANFailures, &p.LANFailed, &p.SeenAddr,
		keyColumn(p.EncKey[:]), keyColumn(p.AdKey[:]), &p.AdIAT, &p.AdRefused, &p.Confirms, &p.Revoked, &p.Paused}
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
	retired, err := keyList(t, "SELECT key FROM retired_keys WHERE fold = ? ORDER BY retired_at DESC", p.HostID)
	return append([]wire.PublicKey{p.Key}, retired...), err
}

// keyList returns the results of a query for host keys.
func keyList(t *Tx, query string, args ...any) ([]wire.PublicKey, error) {
	return t.Collect(func(k *wire.PublicKey) []any { return []any{keyColumn(k[:])} }, query, args...)
}

// TryOtherAddr switches a peer to the address that it was last seen at, if its current
// address is missing or failing.
func TryOtherAddr(t *Tx, hostID string) error {
	return t.Exec(`UPDATE peers SET addr = seen_addr, seen_addr = '', lan_failures = 0, lan_bad = 0
		WHERE fold = ? AND (addr = '' OR lan_bad) AND seen_addr NOT IN ('', addr)`, hostID)
}

// PinEncKey pins a peer's encryption key. It returns 0 if the peer's host key has changed.
func PinEncKey(t *Tx, p *Peer, enc wire.EncPublicKey) (int64, error) {
	return t.ExecCount("UPDATE peers SET enc_key = ? WHERE fold = ? AND key = ?", enc[:], p.HostID, p.Key[:])
}

// RecordLANContact records a request to a peer that succeeded.
func RecordLANContact(t *Tx, hostID string) error {
	return t.Exec("UPDATE peers SET lan_failures = 0, lan_bad = 0, seen_at = ? WHERE fold = ?", t.Now, hostID)
}

// RecordLANFailure records a failed request to a peer. down means that it got no response.
func RecordLANFailure(t *Tx, hostID string, down bool) error {
	return t.Exec("UPDATE peers SET lan_failures = lan_failures + ?, lan_bad = 1 WHERE fold = ?", down, hostID)
}

// SetSeenAddr stores the address of a peer's request, if the peer still has this key.
func SetSeenAddr(t *Tx, hostID string, key wire.PublicKey, addr string) error {
	return t.Exec("UPDATE peers SET seen_addr = ? WHERE fold = ? AND key = ?", addr, hostID, key[:])
}

// MarkSeenNow records a request from a peer.
func MarkSeenNow(t *Tx, hostID string) error {
	return t.Exec("UPDATE peers SET seen_at = ? WHERE fold = ?", t.Now, hostID)
}

// UpdatePeer stores the details of a peer that has paired again.
func UpdatePeer(t *Tx, hostID, name, ownerKey, addr string) error {
	return t.Exec("UPDATE peers SET name = ?, owner_key = ?, addr = ?, lan_failures = 0, lan_bad = 0, seen_addr = '' WHERE fold = ?", name, ownerKey, addr, hostID)
}

// InsertPeer stores a new peer.
func InsertPeer(t *Tx, name string, key wire.PublicKey, ownerKey, addr string) (err error) {
	hostID := wire.FoldName(name)
	left, err := LoadLeft(t)
	if left.Unpaired {
		err = ClearLeft(t)
	}
	if err != nil {
		return err
	}
	err = t.Exec("INSERT INTO peers (fold, name, key, owner_key, addr, paired_at) VALUES (?, ?, ?, ?, ?, ?)", hostID, name, key[:], ownerKey, addr, t.Now)
	if err != nil {
		return err
	}
	// Another process may have just rotated the keys that signed this pairing, so
	// announce a recent rotation to the new peer too.
	err = t.Exec(`INSERT INTO rotation_peers (fold, new_key, next_at) SELECT ?1, new_key, ?2 FROM rotations
			WHERE abs(at - ?2) < ?3 ORDER BY at DESC LIMIT 1`, hostID, t.Now, time.Hour.Milliseconds())
	if err != nil {
		return err
	}
	return Audit(t, "peer.paired", name+" "+key.Fingerprint())
}

// IsKeyTaken reports whether a key is retired, or belongs to a peer other than hostID.
func IsKeyTaken(t *Tx, key wire.PublicKey, hostID string) (bool, error) {
	return t.Exists("SELECT 1 FROM peers WHERE key = ?1 AND fold <> ?2 UNION ALL SELECT 1 FROM retired_keys WHERE key = ?1", key[:], hostID)
}

// DeletePeer deletes a peer with everything that is queued for it, and ends its routes.
func DeletePeer(t *Tx, hostID string) error {
	return t.execAll([]string{
		"UPDATE routes SET state = 'undelivered', at = ?2, error = 'the host is no longer paired' WHERE fold = ?1 AND state = 'queued'",
		"UPDATE routes SET state = 'unconfirmed', at = ?2, error = 'the host is no longer paired' WHERE fold = ?1 AND state = 'relay-accepted'",
		"UPDATE routes AS r SET error = 'the host is no longer paired, and had not acked it' WHERE fold = ?1 AND " + awaitsAck,
		"UPDATE routes SET resend_at = 0, at = ?2 WHERE fold = ?1 AND state = 'handed-over' AND resend_at > 0", // another machine may get the name
		"UPDATE relay_sent SET state = 'rejected', state_at = ?2 WHERE fold = ?1 AND state = 'repush'",
		"UPDATE relay_sent SET state = 'unconfirmed', state_at = ?2 WHERE fold = ?1 AND state = 'relay-accepted'",
		"DELETE FROM outbox WHERE fold = ?",
		"DELETE FROM wires WHERE fold = ?",
		"DELETE FROM receipts_out WHERE fold = ?",
		"DELETE FROM receipts_sent WHERE fold = ?",
		"DELETE FROM rotation_peers WHERE fold = ?",
		"DELETE FROM retired_keys WHERE fold = ?",
		"DELETE FROM facts WHERE name IN ('" + revokedFact + "' || ?1, '" + originFact + "' || ?1)",
		"DELETE FROM peers WHERE fold = ?",
	}, hostID, t.Now)
}

// PeerKeys returns the peers' current host keys.
func PeerKeys(t *Tx) ([]wire.PublicKey, error) {
	return keyList(t, "SELECT key FROM peers")
}

// RefuseAd stores why a peer's encryption key advertisement was rejected.
func RefuseAd(t *Tx, p *Peer, reason string) error {
	return t.Exec("UPDATE peers SET ad_refused = ? WHERE fold = ? AND key = ?", reason, p.HostID, p.Key[:])
}

// AcceptAd stores a peer's verified encryption key advertisement.
func AcceptAd(t *Tx, p *Peer, ad wire.EncAd) error {
	return t.Exec("UPDATE peers SET ad_refused = '', ad_key = ?, ad_iat = max(ad_iat, ?) WHERE fold = ? AND key = ?",
		ad.EncPub[:], ad.IAT.UnixMilli(), p.HostID, p.Key[:])
}

// RotatePeer pins the keys in a peer's verified rotation, and retires its former key.
func RotatePeer(t *Tx, p *Peer, r wire.Rotation) (err error) {
	// A peer's times always increase, because LookupKeys relies on their order.
	err = t.Exec("INSERT INTO retired_keys (key, fold, retired_at) SELECT ?1, ?2, max(?3, coalesce(max(retired_at) + 1, 0)) FROM retired_keys WHERE fold = ?2",
		p.Key[:], p.HostID, t.Now)
	if err != nil {
		return err
	}
	err = t.Exec("UPDATE peers SET key = ?, enc_key = ?, ad_key = NULL, ad_iat = 0, ad_refused = '' WHERE fold = ?", r.NewPub[:], r.NewEncPub[:], p.HostID)
	if err != nil {
		return err
	}
	// Retry the outgoing mail that waited for the new key, and the quarantined
	// mail that arrived before this record.
	if err := RetryPeer(t, p.HostID); err != nil {
		return err
	}
	if err := t.Exec("UPDATE quarantine SET retried_at = 0 WHERE claims = ? AND retried_at > 0", p.HostID); err != nil {
		return err
	}
	return nil
}

// AnyPeers reports whether a host is paired.
func AnyPeers(t *Tx) (bool, error) { return t.Exists("SELECT 1 FROM peers") }
