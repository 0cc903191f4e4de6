package salvage

import (
	"cmp"
	"encoding/json"
	"time"

	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/pagefile"
	"github.com/agentmbx/agentmbx/relay/wire"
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
		switch v := r.Values; {
		case r.Keyed && len(v) > 8 && v[7] != nil && s.Lost("enrolments"):
			enrolment(r)
		case !r.Keyed && len(v) == 7 && v[0] == nil && s.Lost("deny"):
			denial(r)
		case r.Keyed && len(v) == 5 && s.Lost("rotations"):
			rotation(r)
		}
	})
}

// walkIndex calls each for the entries of an index and reports whether it read them all.
func (s *DB) walkIndex(p *pagefile.File, name string, columns int, each func(tables.Row)) (intact bool) {
	intact = true
	damaged := p.Walk(s.roots[name], func(r pagefile.Row) {
		if r.Keyed && len(r.Values) == columns {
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
	all := s.walkIndex(p, "enrolments_fp", 2, func(v tables.Row) {
		if key := v.Key(1); v.Text(0) == key.Fingerprint() && !s.hasRow("SELECT 1 FROM enrolments WHERE host_pubkey = ?", key) {
			missing[key] = true
		}
	})
	if len(missing) == 0 && !s.Lost("enrolments") {
		return
	}
	loss := s.recordLoss("enrolments")
	if !s.walkIndex(p, "enrolments_name", 2, func(v tables.Row) { delete(missing, v.Key(1)) }) {
		return // a revocation is permanent, so never guess one
	}
	for key := range missing {
		s.rebuildRevocation(key, "unknown", now)
	}
	loss.complete = all
}

// recoverLoggedRevocations repeats the logged revocations that the table lacks. The
// table and its indexes are neighbours in the file, so one fault can destroy them all.
func (s *DB) recoverLoggedRevocations() {
	entries, err := tables.Reader{Conn: s.Conn}.WholeLog()
	s.err = cmp.Or(s.err, err)
	for _, l := range entries {
		var receipt struct {
			Host struct {
				Key         wire.PublicKey `json:"key"`
				Fingerprint string         `json:"fingerprint"`
				Name        string         `json:"name"`
			} `json:"host"`
		}
		if h := &receipt.Host; l.Op == "revoke" && json.Unmarshal(l.Receipt, &receipt) == nil && h.Fingerprint == h.Key.Fingerprint() &&
			!s.hasRow("SELECT 1 FROM enrolments WHERE host_pubkey = ? AND revoked_at IS NOT NULL", h.Key) {
			s.rebuildRevocation(h.Key, h.Name, l.At)
		}
	}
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
	add := func(hostFP, clientID string, end, id int64) {
		if hostFP+clientID == "" || s.hasRow("SELECT 1 FROM deny WHERE id = ? AND host_fp IS ? AND client_id IS ? AND "+tables.DenialEnd+" = ?",
			id, tables.Optional(hostFP), tables.Optional(clientID), end) {
			return
		}
		var newID, until any = id, end
		if id < 1 || id > tables.MaxDenialID || s.hasRow("SELECT 1 FROM deny WHERE id = ?", id) {
			newID = nil
		}
		if !tables.TimeInRange(end) {
			until = nil
		}
		s.exec("INSERT INTO deny ("+tables.DenialColumns+") VALUES (?, ?, ?, 'recovered from a damaged store', ?, ?, ?)",
			newID, tables.Optional(hostFP), tables.Optional(clientID), tables.SourceRebuilt, now, until)
		s.rowCount++
		s.recordLoss("deny").recovered++
	}
	hosts := s.walkIndex(p, "deny_host_ends", 4, func(v tables.Row) { add(v.Text(0), v.Text(1), v.Int(2), v.Int(3)) })
	clients := s.walkIndex(p, "deny_client_ends", 3, func(v tables.Row) { add("", v.Text(0), v.Int(1), v.Int(2)) })
	if s.Lost("deny") {
		s.losses["deny"].complete = hosts && clients
	}
}
