package hostdb

import (
	"fmt"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// IsRotationDue reports whether a rotation should be announced to a peer now.
func IsRotationDue(t *Tx, hostID string) (bool, error) {
	return t.Exists("SELECT 1 FROM rotation_peers WHERE fold = ?2 AND "+rotationDue, t.Now, hostID)
}

// AnnounceAgainTo queues all of this host's rotations for a peer.
func AnnounceAgainTo(t *Tx, hostID string) error {
	return announceAgain(t, "fold = ?2", hostID)
}

// HasRotation reports whether this host's rotation to key is queued in the database.
func HasRotation(t *Tx, key wire.PublicKey) (bool, error) {
	return t.Exists("SELECT 1 FROM rotations WHERE new_key = ?", key[:])
}

// announceAgain queues all of this host's rotations for the peers that match
// where. ?1 is the current time, and args start at ?2.
func announceAgain(t *Tx, where string, args ...any) error {
	return t.Exec("INSERT OR IGNORE INTO rotation_peers (fold, new_key, next_at) SELECT fold, new_key, ?1 FROM peers, rotations WHERE "+where,
		append([]any{t.Now}, args...)...)
}

// AnnounceToRecentPeers queues all of this host's rotations for the peers seen in the last minute.
func AnnounceToRecentPeers(t *Tx) error {
	return announceAgain(t, "seen_at >= ?1 - 60000")
}

// CountUnawarePeers returns how many peers have yet to learn of the rotation to key.
func CountUnawarePeers(t *Tx, key wire.PublicKey) (int, error) {
	return t.Value[int]("SELECT count(*) FROM rotation_peers WHERE new_key = ?", key[:])
}

// RotationRefusals returns, for each rotation that a relay has not accepted, its reason or "".
func RotationRefusals(t *Tx, url string) ([]string, error) {
	return t.Column[string]("SELECT refused FROM rotations WHERE relay NOT IN (?, 'assumed') ORDER BY at", url)
}

// CountRecentRotations returns the number of this host's rotations in the last 24 hours.
func CountRecentRotations(t *Tx) (int64, error) {
	return t.Value[int64]("SELECT count(*) FROM rotations WHERE at > ?", t.Now-(24*time.Hour).Milliseconds())
}

// QueuedRotations returns the set of this host's rotation records.
func QueuedRotations(t *Tx) (map[string]bool, error) {
	records, err := t.Column[[]byte]("SELECT record FROM rotations")
	set := make(map[string]bool, len(records))
	for _, record := range records {
		set[string(record)] = true
	}
	return set, err
}

// QueueRotations stores rotations of this host, and queues them for every peer. chain holds all
// records in keys.json.
func QueueRotations(t *Tx, rotations []wire.Rotation, chain [][]byte) error {
	last, err := t.Value[int64]("SELECT coalesce(max(at), 0) FROM rotations")
	if err != nil {
		return err
	}
	added := false
	for _, r := range rotations {
		last = max(r.IAT.UnixMilli(), last+1) // keep them in order even if the clock went back between them
		n, err := t.ExecCount("INSERT INTO rotations (new_key, at, record) VALUES (?, ?, ?) ON CONFLICT DO NOTHING", r.NewPub[:], last, r.Doc)
		if err != nil {
			return err
		}
		if n == 0 { // another process has queued it
			continue
		}
		added = true
		if err := t.Exec("INSERT INTO rotation_peers (fold, new_key, next_at) SELECT fold, ?, ? FROM peers", r.NewPub[:], t.Now); err != nil {
			return err
		}
		if err := Audit(t, "keys.rotated", r.OldPub.Fingerprint()+" to "+r.NewPub.Fingerprint()); err != nil {
			return err
		}
	}
	if !added {
		return nil
	}
	return dropAbandonedRotations(t, chain)
}

// dropAbandonedRotations deletes the rotations that keys.json no longer has. They are either its
// oldest, or keys.json was replaced with that of another copy, and no peer or relay may follow them.
func dropAbandonedRotations(t *Tx, chain [][]byte) error {
	abandoned, err := QueuedRotations(t)
	if err != nil {
		return err
	}
	for _, record := range chain {
		delete(abandoned, string(record))
	}
	for record := range abandoned {
		err := t.execAll([]string{
			"DELETE FROM rotation_peers WHERE new_key IN (SELECT new_key FROM rotations WHERE record = ?)",
			"DELETE FROM rotations WHERE record = ?",
		}, []byte(record))
		if err != nil {
			return err
		}
	}
	return nil
}

// The column rotations.relay has the URL of the relay that has the rotation, or one of these:
//
//   - "": the relay lacks it.
//   - "unchecked", or another relay's URL: the relay may lack it.
//   - "assumed": the relay knows a later key, so it probably has it.
//
// Older releases send the rotation in all three cases.
const rotationUnchecked = "relay NOT IN ('', 'assumed', ?1)"

func rotationsWhere(t *Tx, where string, args ...any) ([][]byte, error) {
	return t.Column[[]byte]("SELECT record FROM rotations WHERE "+where+" ORDER BY at, new_key", args...)
}

// UnsentRotations returns the records that the relay lacks, oldest first.
func UnsentRotations(t *Tx) ([][]byte, error) { return rotationsWhere(t, "relay = ''") }

// UncheckedRotations returns the records that a relay may lack, oldest first.
func UncheckedRotations(t *Tx, url string) ([][]byte, error) {
	return rotationsWhere(t, rotationUnchecked, url)
}

// AssumedRotations returns the records that the relay is assumed to have, oldest first.
func AssumedRotations(t *Tx) ([][]byte, error) { return rotationsWhere(t, "relay = 'assumed'") }

func uncheckRotations(t *Tx) error {
	return t.Exec("UPDATE rotations SET relay = 'unchecked' WHERE relay <> ''")
}

// AssumeRotations assumes that a relay has all unchecked rotations.
func AssumeRotations(t *Tx, url string) error {
	return t.Exec("UPDATE rotations SET relay = 'assumed' WHERE "+rotationUnchecked, url)
}

// EndRotationSearch records that a relay knows the old key of the rotation to key, if that is
// unchecked. The relay is then assumed to have the earlier rotations, and to lack the later ones.
func EndRotationSearch(t *Tx, url string, key wire.PublicKey) error {
	var at int64
	unchecked, err := t.Get("SELECT at FROM rotations WHERE new_key = ?2 AND "+rotationUnchecked, []any{url, key[:]}, &at)
	if err != nil || !unchecked {
		return err
	}
	if err := t.Exec("UPDATE rotations SET relay = '' WHERE at >= ?", at); err != nil {
		return err
	}
	return AssumeRotations(t, url)
}

// MarkRotationsStored records that a relay has the rotations that it was assumed to have, up to
// and including last.
func MarkRotationsStored(t *Tx, url string, last []byte) error {
	return t.Exec("UPDATE rotations SET relay = ? WHERE relay = 'assumed' AND at <= (SELECT at FROM rotations WHERE record = ?)", url, last)
}

// MarkRotationSent records that a relay has the rotation to key. It returns 0 if that was known.
func MarkRotationSent(t *Tx, url string, key wire.PublicKey) (int64, error) {
	return t.ExecCount("UPDATE rotations SET relay = ?1, refused = '' WHERE new_key = ?2 AND relay <> ?1", url, key[:])
}

// MarkRotationRefused stores why a relay refused the rotation to key. It returns 0 if that was
// known.
func MarkRotationRefused(t *Tx, key wire.PublicKey, reason string) (int64, error) {
	return t.ExecCount("UPDATE rotations SET relay = '', refused = ?1 WHERE new_key = ?2 AND refused <> ?1", reason, key[:])
}

// rotationDue is the SQL condition for a due row of rotation_peers. ?1 is the current time.
var rotationDue = fmt.Sprintf("(next_at <= ?1 OR next_at > ?1 + %d)", MaxBackoff.Milliseconds())

// PeersWithRotationsDue returns the IDs of the peers for which IsRotationDue is true.
func PeersWithRotationsDue(t *Tx) ([]string, error) {
	return t.Column[string]("SELECT DISTINCT fold FROM rotation_peers WHERE "+rotationDue, t.Now)
}

// RotationsFor returns the new keys and the records that a peer lacks, oldest first, and the
// number of attempts for the newest.
func RotationsFor(t *Tx, hostID string) (keys, records [][]byte, attempts int, err error) {
	err = t.Each(`SELECT r.new_key, r.record, q.attempts FROM rotation_peers q JOIN rotations r ON r.new_key = q.new_key
			WHERE q.fold = ? ORDER BY r.at, r.new_key`, []any{hostID}, func(scan func(...any) error) error {
		var k, r []byte
		err := scan(&k, &r, &attempts)
		keys, records = append(keys, k), append(records, r)
		return err
	})
	return keys, records, attempts, err
}

// RecordAnnouncement stores a peer's result for the rotation to key. A peer that refuses
// it may have been paired with other keys. It is asked again later, and doctor reports it.
func RecordAnnouncement(t *Tx, p *Peer, key []byte, result string, attempts int) error {
	const where = " WHERE fold = ?1 AND new_key = ?2"
	if result == "rotated" {
		return t.Exec("DELETE FROM rotation_peers"+where, p.HostID, key)
	}
	reason, refused := strings.CutPrefix(result, "rejected:")
	if !refused {
		return t.Exec("UPDATE rotation_peers SET attempts = attempts + 1, next_at = ?3"+where, p.HostID, key, t.Now+RetryDelay(attempts).Milliseconds())
	}
	if err := t.Exec("UPDATE rotation_peers SET next_at = ?3"+where, p.HostID, key, t.Now+MaxBackoff.Milliseconds()); err != nil {
		return err
	}
	n, err := t.ExecCount("UPDATE rotation_peers SET refused = ?3, attempts = attempts + 1"+where+" AND refused <> ?3", p.HostID, key, reason[:min(len(reason), 200)])
	if err != nil || n == 0 {
		return err
	}
	return Audit(t, "rotation.refused", p.Name+": "+reason)
}

// ConfirmRotations records that a peer knows key, which is this host's, and so needs no earlier one.
func ConfirmRotations(t *Tx, hostID string, key wire.PublicKey) error {
	return t.Exec(`DELETE FROM rotation_peers WHERE fold = ? AND new_key IN
		(SELECT new_key FROM rotations WHERE at <= (SELECT at FROM rotations WHERE new_key = ?))`, hostID, key[:])
}
