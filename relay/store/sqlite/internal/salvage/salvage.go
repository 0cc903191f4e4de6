// Package salvage copies the readable rows of a damaged store into a temporary database, so
// that a restore can merge them as it would those of an intact store. Queued mail is read in place.
package salvage

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	sqlite3 "modernc.org/sqlite/lib"

	"github.com/agentmbx/agentmbx/relay/internal/sqlitefile"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/pagefile"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// DB holds the readable rows of a damaged store. Fields of its Info that could not be read are
// zero, except Schema, which is then the newest.
type DB struct {
	dbfile.File // the temporary database, with the Path and Info of the damaged store

	roots    map[string]int64      // of tables and indexes, by name
	losses   map[string]*tableLoss // by table
	rowCount int
	err      error // the first error of the temporary database
}

// Close deletes the temporary database.
func (s *DB) Close() error { return s.Conn.Close() }

// tableLoss is what could not be read of one table.
type tableLoss struct {
	pages     []int64 // none if the damage could not be located
	recovered int     // rows rebuilt from indexes or the log
	complete  bool    // the indexes account for every row that a merge requires
}

// salvagedTables are the tables that a merge reads, the schema that added each, and
// the consequence of losing rows. meta is first because it names the schema.
var salvagedTables = []struct {
	name   string
	since  int
	effect string
}{
	{"meta", 1, "items discarded since the backup may be queued again"},
	{"enrolments", 1, "hosts revoked since the backup may be admitted again: check agentmbx relay admin hosts"},
	{"deny", 1, "hosts blocked since the backup may be admitted again: check agentmbx relay admin deny"},
	{"sqlite_sequence", 3, "the ID of a removed denial may be used again"},
	{"deny_lists", 4, "a deny list may be applied again"},
	{"policies", 8, "changes since the backup to approvals, quotas, accounts and maintenance mode may be lost"},
	{"rotations", 1, "mail queued for a rotated key may not follow the rotation"},
	{"published_rotations", 7, "hosts may have to publish their rotations again"},
	{"sender_lists", 1, "the backup's sender lists apply until hosts publish theirs again"},
	{"enc_ads", 1, "the backup's v1 encryption keys apply until hosts publish theirs again"},
	{"enc_ad_records", 1, "the backup's encryption keys apply until hosts publish theirs again"},
	{"seqs", 1, "sequence numbers may be used again, under the new epoch"},
	{"quarantine", 2, "items held since the backup may be delivered"},
	{"items", 1, "unreadable mail is not counted, and senders must resend it unless a bucket has a copy"},
	{"alerts", 5, "pending alerts may be lost"},
	{"deliveries", 5, "alert deliveries may be lost"},
	{"totals", 1, "evidence numbers may be used again"},
	{"evidence_new", 6, "undelivered evidence may be lost"},
	{"evidence_outbox", 6, "undelivered evidence may be lost"},
	{"rollups", 8, "stats since the backup may be lost"},
	{"job_runs", 2, "job history may be lost"},
	{"state", 2, "MBX_RELAY_RESTORE_FROM may restore its backup again: unset it"},
	{"ops", 1, "log entries may be lost, and items discarded since the backup may be queued again"},
}

// Open copies the readable rows of the store at path, as sqlite.OpenSalvage describes.
func Open(ctx context.Context, path string, now time.Time, verify func(store.Signed) error) (_ *DB, err error) {
	// An empty file name is a database that SQLite keeps in its cache, spills to a
	// temporary file and deletes on close.
	c, err := dbfile.OpenURI("file:?_pragma=temp_store(file)&_pragma=cache_size(-16384)"+dbfile.ScratchOption(filepath.Dir(path)), "a temporary database")
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(fmt.Errorf("salvage %s: %w", path, err), c.Close())
		}
	}()
	if err := dbfile.Migrate(c, dbfile.MigrateOptions{Key: wire.PublicKey{1}, Now: time.Now}); err != nil {
		return nil, err
	}
	s := &DB{File: dbfile.File{Conn: c, Path: path}, losses: map[string]*tableLoss{}}
	s.exec("BEGIN; DELETE FROM meta; DELETE FROM totals; DELETE FROM sqlite_sequence")
	if err := pagefile.Read(ctx, path, func(p *pagefile.File) error { return s.copyTables(p, now) }); err != nil {
		return nil, err
	}
	if s.rowCount == 0 {
		return nil, fmt.Errorf("%w: no row can be read", store.ErrNotAStore)
	}
	if err := s.dropUnverified(ctx, verify); err != nil {
		return nil, err
	}
	s.exec(`INSERT OR REPLACE INTO totals SELECT ?1, max(n) FROM (SELECT 0 n UNION ALL SELECT value FROM totals WHERE name = ?1
		UNION ALL SELECT id FROM evidence_new UNION ALL SELECT id FROM evidence_outbox)`, tables.TotalEvidenceIDs)
	s.exec("COMMIT")
	if s.err != nil {
		return nil, s.err
	}
	return s, nil
}

func (s *DB) exec(query string, args ...any) {
	if s.err == nil {
		_, s.err = s.Conn.Exec(query, args...)
	}
}

func (s *DB) copyTables(p *pagefile.File, now time.Time) (err error) {
	newest := len(dbfile.Migrations)
	var schemaIntact bool
	s.roots, schemaIntact = p.Roots()
	for _, table := range salvagedTables {
		inSchema := table.name == "meta" || s.Info.Schema >= table.since // the schema is read from meta
		if table.name == "items" || !inSchema {
			continue
		}
		insert := s.newInserter(table.name)
		s.walkTable(p, table.name, func(r pagefile.Row) {
			if !insert(r) {
				s.recordLoss(table.name, r.Page)
			}
		})
		if table.name != "meta" {
			continue
		}
		if s.Info, err = (tables.Reader{Conn: s.Conn}).Info(); err != nil {
			return err
		}
		if s.Info.Schema < 1 || s.Info.Schema > newest {
			s.Info.Schema = newest
		}
		s.exec("INSERT OR REPLACE INTO meta VALUES ('schema_version', ?)", newest)
	}
	s.recoverRevocationRecord(p, schemaIntact, now)
	return s.err
}

// walkTable calls each for the readable rows of a table, and records what it cannot read.
func (s *DB) walkTable(p *pagefile.File, table string, each func(pagefile.Row)) {
	if s.roots[table] == 0 {
		s.recordLoss(table)
	} else if pages := p.Walk(s.roots[table], each); len(pages) > 0 {
		s.recordLoss(table, pages...)
	}
}

func (s *DB) recordLoss(table string, pages ...int64) *tableLoss {
	if s.losses[table] == nil {
		s.losses[table] = &tableLoss{}
	}
	loss := s.losses[table]
	loss.pages = append(loss.pages, pages...)
	return loss
}

// newInserter returns a function that copies a row into a table. The function reports
// false for a row that breaks the table's constraints or contradicts itself.
func (s *DB) newInserter(table string) func(pagefile.Row) bool {
	columns, err := s.Conn.Collect(tables.TextOf, "SELECT name FROM pragma_table_info(?)", table)
	s.err = errors.Join(s.err, err)
	return func(r pagefile.Row) bool {
		v := r.Values // shorter than columns if a migration added some later
		if s.err != nil || len(v) > len(columns) || !isConsistentRow(table, v) {
			return false
		}
		for i := range v {
			if isTimeColumn(columns[i]) && !tables.TimeInRange(v.Int(i)) {
				return false
			}
		}
		switch {
		case table == "seqs":
			v = tables.Row{v[0], v[1], 0, 0}
		case table == "sqlite_sequence": // inserting denials has created its row
			s.exec("DELETE FROM sqlite_sequence WHERE name = ?", v[0])
		case v[0] == nil && !r.Keyed: // an INTEGER PRIMARY KEY
			v[0] = r.RowID
		}
		args := make([]any, len(v))
		for i := range v {
			args[i] = v[i]
		}
		_, err := s.Conn.Exec("INSERT INTO "+table+" ("+strings.Join(columns[:len(v)], ", ")+") VALUES (?"+strings.Repeat(", ?", len(v)-1)+")", args...)
		switch sqlitefile.Code(err) {
		case sqlite3.SQLITE_CONSTRAINT, sqlite3.SQLITE_MISMATCH:
			s.Conn.Failed = nil
			return false
		}
		s.err = err
		s.rowCount++
		return true
	}
}

func isTimeColumn(name string) bool {
	return strings.HasSuffix(name, "_at") || slices.Contains([]string{"at", "iat", "until", "expires", "session_ends"}, name)
}

// isConsistentRow checks what the schema's constraints do not. v is in the order of
// the table's columns.
func isConsistentRow(table string, v tables.Row) bool {
	switch table {
	case "enrolments":
		if len(v) > enrolmentFingerprint {
			return v.Text(enrolmentFingerprint) == v.Key(enrolmentKey).Fingerprint()
		}
		return len(v) == enrolmentRevokedAt+1
	case "deny":
		return len(v) == denialColumns && v.Text(denialHostFP)+v.Text(denialClientID) != ""
	case "quarantine":
		return len(v) == 14 && wire.Hash(v.Bytes(13)) == v.Hash(6) && int64(len(v.Bytes(13))) == v.Int(7)
	case "sqlite_sequence":
		return len(v) == 2 && v.Int(1) <= tables.MaxDenialID
	case "state":
		if len(v) == 2 && v.Text(0) == state.RestoredPaths {
			_, err := dbfile.DecodeRestoredPaths([]byte(v.Text(1)))
			return err == nil
		}
	}
	return len(v) >= 2
}

// dropUnverified deletes damaged signed records, which would fail every later backup.
func (s *DB) dropUnverified(ctx context.Context, verify func(store.Signed) error) error {
	var bad []store.Signed
	if err := s.EachSigned(ctx, func(r store.Signed) error {
		if verify(r) != nil {
			bad = append(bad, r)
		}
		return nil
	}); err != nil {
		return err
	}
	for _, r := range bad {
		for _, t := range []struct{ what, table, where string }{
			{store.SignedSenders, "sender_lists", "target_pubkey = ?1 AND record = ?2"},
			{store.SignedEncKey, "enc_ads", "host_pubkey = ?1 AND CAST(enc_pub AS BLOB) = ?2"},
			{store.SignedEncAd, "enc_ad_records", "host_pubkey = ?1 AND record = ?2"},
			{store.SignedRotation, "rotations", "old_pubkey = ?1 AND record = ?2"},
			{store.SignedRotation, "published_rotations", "old_pubkey = ?1 AND record = ?2"},
		} {
			if t.what != r.What {
				continue
			}
			n, err := s.Conn.Exec("DELETE FROM "+t.table+" WHERE "+t.where, r.Host, r.Record)
			if err != nil {
				return err
			}
			if n > 0 {
				s.recordLoss(t.table)
			}
		}
	}
	return nil
}

// Lost reports whether rows of any of the tables are missing. A nil DB has lost nothing.
func (s *DB) Lost(tables ...string) bool {
	return s != nil && slices.ContainsFunc(tables, func(table string) bool { return s.losses[table] != nil })
}

// Warnings describe each table that could not be read in full.
func (s *DB) Warnings() (list []string) {
	for _, table := range salvagedTables {
		loss := s.losses[table.name]
		if loss == nil {
			continue
		}
		what := fmt.Sprintf("table %s of the replaced store could not be read in full", table.name)
		if pages := slices.Compact(slices.Sorted(slices.Values(loss.pages))); len(pages) > 5 {
			what += fmt.Sprintf(" (%s, the first is %d)", display.Plural(len(pages), "page"), pages[0])
		} else if len(pages) > 0 {
			what += fmt.Sprintf(" (page %s)", strings.ReplaceAll(strings.Trim(fmt.Sprint(pages), "[]"), " ", ", "))
		}
		if loss.complete {
			list = append(list, fmt.Sprintf("%s: its indexes show that no revocation or denial was lost; rows rebuilt: %d", what, loss.recovered))
		} else {
			list = append(list, what+": "+table.effect)
		}
	}
	// Only its row in enrolments says that a revoked key was purged.
	if s.Lost("enrolments") && s.hasRow("SELECT 1 FROM ops WHERE op = 'purge-account'") {
		list = append(list, "accounts purged since the backup may have their data again: repeat agentmbx relay admin accounts purge ACCOUNT --reason TEXT")
	}
	return list
}
