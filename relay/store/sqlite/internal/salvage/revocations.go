package salvage

import (
	"cmp"
	"encoding/json"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/pagefile"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// The positions and numbers of columns. A row that is read from a raw page has no column names.
const (
	enrolmentKey         = 0
	enrolmentRevokedAt   = 7
	enrolmentFingerprint = 8 // since schema 3; older rows end before it

	denialID       = 0
	denialHostFP   = 1
	denialClientID = 2
	denialColumns  = 7

	rotationColumns = 5
)

// index describes an index of the schema. Its entries end with the table's primary key.
type index struct {
	name    string
	columns int
}

var (
	allEnrolments  = index{"enrolments_fp", 2}    // fingerprint, key
	liveEnrolments = index{"enrolments_name", 2}  // name, key
	hostDenials    = index{"deny_host_ends", 4}   // fingerprint, client ID, end, id
	clientDenials  = index{"deny_client_ends", 3} // client ID, end, id
)

// recoverRevocationRecord searches for the revocations, denials and rotations that their
// tables did not yield: on pages that no b-tree leads to, in the log and in indexes.
func (s *DB) recoverRevocationRecord(p *pagefile.File, schemaIntact bool, now time.Time) {
	if !schemaIntact { // a root from a free page may have led to another table
		s.recordLoss("enrolments")
		s.recordLoss("deny")
	}
	if s.Lost("enrolments", "deny", "rotations") {
		s.recoverOrphans(p)
	}
	s.recoverLoggedRevocations()
	if schemaIntact {
		s.recoverRevocations(p, now)
		s.recoverDenials(p, now)
	}
}

// recoverOrphans recognises rows by their columns. An old row from a free page does
// no harm: revocations and rotations are permanent, and a denial errs on the safe side.
func (s *DB) recoverOrphans(p *pagefile.File) {
	enrolment, denial, rotation := s.newInserter("enrolments"), s.newInserter("deny"), s.newInserter("rotations")
	p.Scan(func(r pagefile.Row) {
		switch {
		case looksLikeRevocation(r) && s.Lost("enrolments"):
			enrolment(r)
		case looksLikeDenial(r) && s.Lost("deny"):
			denial(r)
		case looksLikeRotation(r) && s.Lost("rotations"):
			rotation(r)
		}
	})
}

// looksLikeRevocation reports whether r has the shape of a revoked enrolment. It requires the
// fingerprint, by which isConsistentRow rules out the rows of other tables.
func looksLikeRevocation(r pagefile.Row) bool {
	return r.Keyed && len(r.Values) > enrolmentFingerprint && r.Values[enrolmentRevokedAt] != nil
}

// looksLikeDenial reports whether r has the shape of a denial. SQLite stores its id as the rowid,
// and NULL in the column.
func looksLikeDenial(r pagefile.Row) bool {
	return !r.Keyed && len(r.Values) == denialColumns && r.Values[denialID] == nil
}

// looksLikeRotation reports whether r has the shape of a rotation.
func looksLikeRotation(r pagefile.Row) bool {
	return r.Keyed && len(r.Values) == rotationColumns
}

// walkIndex calls each for the entries of an index and reports whether it read them all.
func (s *DB) walkIndex(p *pagefile.File, index index, each func(tables.Row)) (intact bool) {
	intact = true
	damaged := p.Walk(s.roots[index.name], func(r pagefile.Row) {
		if r.Keyed && len(r.Values) == index.columns {
			each(r.Values)
		} else {
			intact = false
		}
	})
	return intact && len(damaged) == 0
}

func (s *DB) hasRow(query string, args ...any) (found bool) {
	if s.err == nil {
		found, s.err = s.Conn.Exists(query, args...)
	}
	return found
}

// recoverRevocations rebuilds the revoked enrolments that are missing: one index
// lists every key, and another only the live ones.
func (s *DB) recoverRevocations(p *pagefile.File, now time.Time) {
	missing := map[wire.PublicKey]bool{}
	knowsAllKeys := s.walkIndex(p, allEnrolments, func(v tables.Row) {
		fingerprint, key := v.Text(0), v.Key(1)
		if fingerprint == key.Fingerprint() && !s.hasRow("SELECT 1 FROM enrolments WHERE host_pubkey = ?", key) {
			missing[key] = true
		}
	})
	if len(missing) == 0 && !s.Lost("enrolments") {
		return
	}
	loss := s.recordLoss("enrolments")
	knowsLiveKeys := s.walkIndex(p, liveEnrolments, func(v tables.Row) {
		key := v.Key(1)
		delete(missing, key)
	})
	if !knowsLiveKeys {
		return // a revocation is permanent, so never guess one
	}
	for key := range missing {
		s.rebuildRevocation(key, "unknown", now)
	}
	loss.complete = knowsAllKeys
}

// recoverLoggedRevocations repeats the logged revocations that the table lacks. The
// table and its indexes are neighbours in the file, so one fault can destroy them all.
func (s *DB) recoverLoggedRevocations() {
	entries, err := tables.Reader{Conn: s.Conn}.WholeLog()
	s.err = cmp.Or(s.err, err)
	for _, l := range entries {
		host, ok := revokedHostOf(l)
		if ok && !s.hasRow("SELECT 1 FROM enrolments WHERE host_pubkey = ? AND revoked_at IS NOT NULL", host.Key) {
			s.rebuildRevocation(host.Key, host.Name, l.At)
		}
	}
}

// loggedHost is a host as the log describes it.
type loggedHost struct {
	Key         wire.PublicKey `json:"key"`
	Fingerprint string         `json:"fingerprint"`
	Name        string         `json:"name"`
}

// revokedHostOf returns the host that a log entry revoked. ok is false for any other entry, and
// for a damaged one.
func revokedHostOf(l store.Op) (host loggedHost, ok bool) {
	var receipt struct {
		Host loggedHost `json:"host"`
	}
	if l.Op != "revoke" || json.Unmarshal(l.Receipt, &receipt) != nil {
		return loggedHost{}, false
	}
	return receipt.Host, receipt.Host.Fingerprint == receipt.Host.Key.Fingerprint()
}

// rebuildRevocation rebuilds a revoked enrolment. A rotated key gets the time of its rotation,
// by which a merge distinguishes a rotation from a revocation.
func (s *DB) rebuildRevocation(key wire.PublicKey, name string, at time.Time) {
	s.exec(`INSERT INTO enrolments (host_pubkey, host_name, owner_fp, authorized_by, enrolled_at, revoked_at, host_fp)
		VALUES (?1, ?2, '', 'unknown', ?3, coalesce((SELECT at FROM rotations WHERE old_pubkey = ?1), ?3), ?4)
		ON CONFLICT (host_pubkey) DO UPDATE SET revoked_at = excluded.revoked_at`, key, name, at, key.Fingerprint())
	s.rowCount++
	s.recordLoss("enrolments").recovered++
}

// recoverDenials rebuilds the denials that are missing. Their indexes have the id,
// the subject and the end, but not the reason or the source.
func (s *DB) recoverDenials(p *pagefile.File, now time.Time) {
	knowsHosts := s.walkIndex(p, hostDenials, func(v tables.Row) {
		s.rebuildDenial(indexedDenial{hostFP: v.Text(0), clientID: v.Text(1), end: v.Int(2), id: v.Int(3)}, now)
	})
	knowsClients := s.walkIndex(p, clientDenials, func(v tables.Row) {
		s.rebuildDenial(indexedDenial{clientID: v.Text(0), end: v.Int(1), id: v.Int(2)}, now)
	})
	if s.Lost("deny") {
		s.losses["deny"].complete = knowsHosts && knowsClients
	}
}

// indexedDenial is the part of a denial that its index entry holds.
type indexedDenial struct {
	id               int64
	hostFP, clientID string
	end              int64 // as tables.DenialEnd computes it
}

// rebuildDenial inserts d, unless it has neither a fingerprint nor a client ID, or the table has it
// already. It gets a new id if its own is invalid or taken, and never ends if its end is out of range.
func (s *DB) rebuildDenial(d indexedDenial, now time.Time) {
	if d.hostFP == "" && d.clientID == "" {
		return
	}
	hostFP, clientID := tables.Optional(d.hostFP), tables.Optional(d.clientID)
	if s.hasRow("SELECT 1 FROM deny WHERE id = ? AND host_fp IS ? AND client_id IS ? AND "+tables.DenialEnd+" = ?", d.id, hostFP, clientID, d.end) {
		return
	}
	var id, until any = d.id, d.end // nil is NULL
	if d.id < 1 || d.id > tables.MaxDenialID || s.hasRow("SELECT 1 FROM deny WHERE id = ?", d.id) {
		id = nil
	}
	if !tables.TimeInRange(d.end) {
		until = nil
	}
	s.exec("INSERT INTO deny ("+tables.DenialColumns+") VALUES (?, ?, ?, 'recovered from a damaged store', ?, ?, ?)",
		id, hostFP, clientID, tables.SourceRebuilt, now, until)
	s.rowCount++
	s.recordLoss("deny").recovered++
}
