package tsimport

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	sqlite3 "modernc.org/sqlite/lib"

	"github.com/agentmbx/agentmbx/relay/internal/sqlitefile"
	"github.com/agentmbx/agentmbx/relay/internal/sqliteos"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
	"github.com/agentmbx/agentmbx/relay/util/input"
)

// newestTSSchema is the newest TypeScript relay schema that can be imported.
const newestTSSchema = 2

// tsStore reads a TypeScript relay's store row by row. Its contents are untrusted, because
// its tables do not enforce types and any program may have written them.
type tsStore struct {
	conn    *tables.Conn
	path    string // as the operator gave it
	schema  int
	columns map[string]map[string]bool // tables and their columns
}

// A tsColumn is a column of a source table.
type tsColumn struct {
	name     string
	maxBytes int64
	since    int // the first schema that has it
}

// Limits on the size of a value, which no valid row exceeds. maxWire is far above max_item_bytes.
const (
	maxShortValue = 1 << 12
	maxLongValue  = 1 << 20
	maxWire       = 64 << 20
)

// A tsTable describes a source table: its columns in the order in which they are read, and
// its primary key, which orders the rows.
type tsTable struct {
	name    string
	since   int
	columns []tsColumn
	key     string
}

var tsTables = map[string]tsTable{
	"meta": {"meta", 1, []tsColumn{{"k", maxShortValue, 1}, {"v", maxLongValue, 1}}, "k"},
	"enrolments": {"enrolments", 1, []tsColumn{{"host_pubkey", maxShortValue, 1}, {"host_name", maxShortValue, 1}, {"owner_fp", maxShortValue, 1},
		{"enrolled_at", maxShortValue, 1}, {"revoked_at", maxShortValue, 1}, {"account", maxShortValue, 2}, {"org", maxShortValue, 3}, {"authorized_by", maxShortValue, 2}}, "host_pubkey"},
	"enc_ads": {"enc_ads", 1, []tsColumn{{"host_pubkey", maxShortValue, 1}, {"enc_pub", maxShortValue, 1}, {"sig", maxShortValue, 1}, {"at", maxShortValue, 1},
		{"host_name", maxShortValue, 2}}, "host_pubkey"},
	"enc_ad_records": {"enc_ad_records", 2, []tsColumn{{"host_pubkey", maxShortValue, 1}, {"record", maxLongValue, 1}, {"sig", maxShortValue, 1}, {"at", maxShortValue, 1}}, "host_pubkey"},
	"items": {"items", 1, []tsColumn{{"target_pubkey", maxShortValue, 1}, {"seq", maxShortValue, 1}, {"kind", maxShortValue, 1}, {"item_id", maxShortValue, 1},
		{"sender_pubkey", maxShortValue, 1}, {"wire_hash", maxShortValue, 1}, {"bytes", maxShortValue, 1}, {"accepted_at", maxShortValue, 1}, {"wire", maxWire, 1},
		{"expires_at", maxShortValue, 2}, {"sender_host", maxShortValue, 2}}, "target_pubkey,seq"},
	"dedup": {"dedup", 1, []tsColumn{{"sender_pubkey", maxShortValue, 1}, {"item_id", maxShortValue, 1}, {"target_pubkey", maxShortValue, 1}, {"wire_hash", maxShortValue, 1},
		{"seq", maxShortValue, 1}, {"accepted_at", maxShortValue, 1}}, "sender_pubkey,item_id,target_pubkey"},
	"seqs":  {"seqs", 1, []tsColumn{{"target_pubkey", maxShortValue, 1}, {"next_seq", maxShortValue, 1}}, "target_pubkey"},
	"acked": {"acked", 1, []tsColumn{{"target_pubkey", maxShortValue, 1}, {"acked_through", maxShortValue, 1}}, "target_pubkey"},
	"sender_lists": {"sender_lists", 2, []tsColumn{{"target_pubkey", maxShortValue, 1}, {"senders", maxLongValue, 1}, {"iat", maxShortValue, 1},
		{"record", maxLongValue, 1}, {"sig", maxShortValue, 1}}, "target_pubkey"},
	"ops": {"ops", 2, []tsColumn{{"id", maxShortValue, 1}, {"at", maxShortValue, 1}, {"op", maxShortValue, 1}, {"receipt", maxLongValue, 1}}, "id"},
}

// openSource opens and validates the store at path, which no other process may write to.
// Errors refer to it as name.
func openSource(path, name string) (_ *tsStore, err error) {
	st, err := os.Stat(path)
	switch {
	case err != nil:
		return nil, err
	case !st.Mode().IsRegular():
		return nil, notImportable(name, "it is not a regular file")
	case st.Size() == 0:
		return nil, notImportable(name, "it is empty")
	}
	addr, err := dbfile.URI(path, "ro", dbfile.ReaderPragmas())
	if err != nil {
		return nil, err
	}
	c, err := dbfile.OpenURI(addr+"&immutable=1", path) // takes no locks and creates no files
	if err != nil {
		return nil, translateSourceError(name, err)
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, c.Close())
		}
	}()
	f := &tsStore{conn: c, path: name}
	id, err := dbfile.ReadPragma(tables.Reader{Conn: c}, "application_id")
	if err != nil {
		return nil, translateSourceError(name, err)
	}
	if id == dbfile.ApplicationID {
		return nil, notImportable(name, "it is already in this relay's format; to restore it, run agentmbx relay restore %s", input.ShellQuote(name))
	}
	if err := f.readSchema(); err != nil {
		return nil, translateSourceError(name, err)
	}
	return f, nil
}

// notImportable returns an ErrNotImportable that names the file and the reason.
func notImportable(name, format string, args ...any) error {
	return fmt.Errorf("%s: %w: %s", name, store.ErrNotImportable, fmt.Sprintf(format, args...))
}

// translateSourceError explains a driver error from the source. It leaves errors that are
// already translated unchanged.
func translateSourceError(name string, err error) error {
	switch {
	case err == nil, errors.Is(err, store.ErrNotImportable), errors.Is(err, store.ErrNewerSchema):
		return err
	case errors.Is(err, store.ErrNotAStore):
		return fmt.Errorf("%s: %w: it is not an SQLite database", name, store.ErrNotImportable)
	case sqlitefile.Code(err) == 0:
		return err
	case dbfile.Unwritable(err), sqlitefile.Code(err) == sqlite3.SQLITE_NOMEM:
		return dbfile.TranslateError(err, name)
	}
	return fmt.Errorf("%s: %w: it is damaged: %w", name, store.ErrNotImportable, err)
}

// readSchema reads and validates the source's tables, columns and schema version.
func (f *tsStore) readSchema() error {
	f.columns = map[string]map[string]bool{}
	keys := map[string][]string{}
	if err := f.conn.Query(func(r tables.Row) error {
		table := r.Text(0)
		if f.columns[table] == nil {
			f.columns[table] = map[string]bool{}
		}
		f.columns[table][r.Text(1)] = true
		if r.Int(2) > 0 {
			keys[table] = append(keys[table], r.Text(1))
		}
		return nil
	}, `SELECT s.name, c.name, c.pk FROM sqlite_schema s JOIN pragma_table_xinfo(s.name) c
		WHERE s.type = 'table' AND s.name NOT LIKE 'sqlite!_%' ESCAPE '!' ORDER BY s.name, c.pk LIMIT 10000`); err != nil {
		return err
	}
	if !f.columns["meta"]["k"] || !f.columns["meta"]["v"] {
		return notImportable(f.path, "it has no table meta; use the relay.db of a TypeScript AgentMBX relay")
	}
	version := ""
	if _, err := f.conn.One(func(r tables.Row) { version = r.Text(0) }, "SELECT substr(v, 1, 20) FROM meta WHERE k = 'schema_version'"); err != nil {
		return err
	}
	if _, err := fmt.Sscanf(version, "%d", &f.schema); err != nil || f.schema < 1 || fmt.Sprint(f.schema) != version {
		return notImportable(f.path, "its schema_version is %.20q; expected 1 or 2", version)
	}
	if f.schema > newestTSSchema {
		return fmt.Errorf("%s: %w: it has schema %d of the TypeScript relay, but this binary supports up to %d; use a newer agentmbx", f.path, store.ErrNewerSchema, f.schema, newestTSSchema)
	}
	for _, t := range tsTables {
		if f.columns[t.name] == nil {
			if t.since <= f.schema {
				return notImportable(f.path, "it has no table %s", t.name)
			}
			continue
		}
		for _, c := range t.columns {
			if c.since <= f.schema && !f.columns[t.name][c.name] {
				return notImportable(f.path, "table %s has no column %s", t.name, c.name)
			}
		}
		if strings.Join(keys[t.name], ",") != t.key {
			return notImportable(f.path, "table %s has the primary key (%.100s); expected (%s)", t.name, strings.Join(keys[t.name], ","), t.key)
		}
	}
	return nil
}

// unknownObjects lists the unknown tables and columns, which are not imported.
func (f *tsStore) unknownObjects() (list []string) {
	for table, columns := range f.columns {
		t, ok := tsTables[table]
		if !ok {
			list = append(list, fmt.Sprintf("table %.60q", table))
			continue
		}
		for name := range columns {
			if !slices.ContainsFunc(t.columns, func(c tsColumn) bool { return c.name == name }) {
				list = append(list, fmt.Sprintf("column %.60q of table %s", name, table))
			}
		}
	}
	return list
}

// checkIntegrity runs SQLite's integrity check.
func (f *tsStore) checkIntegrity() error {
	var faults []string
	failedReads := sqliteos.FailedReads()
	if err := f.conn.Query(func(r tables.Row) error {
		if r.Text(0) != "ok" {
			faults = append(faults, r.Text(0))
		}
		return nil
	}, "PRAGMA integrity_check(3)"); err != nil {
		return translateSourceError(f.path, err)
	}
	if len(faults) > 0 && sqliteos.FailedReads() != failedReads {
		return dbfile.ErrUnreadPages
	} else if len(faults) > 0 {
		return fmt.Errorf("%s: %w: it is damaged: %.300s", f.path, store.ErrNotImportable, strings.Join(faults, "; "))
	}
	return nil
}

// countRows counts the rows of all tables that will be imported.
func (f *tsStore) countRows() (total int64, err error) {
	for name := range tsTables {
		if f.columns[name] == nil {
			continue
		}
		if _, err := f.conn.One(func(r tables.Row) { total += r.Int(0) }, "SELECT count(*) FROM "+name); err != nil {
			return 0, translateSourceError(f.path, err)
		}
	}
	return total, nil
}

// eachRow calls each for every row of a table, in primary key order. It never loads a value
// that exceeds its column's limit. A missing table counts as empty.
func (f *tsStore) eachRow(ctx context.Context, table string, each func(r *tsRow) error) error {
	t := tsTables[table]
	if f.columns[table] == nil {
		return nil
	}
	r := &tsRow{source: f, table: &t}
	var columns, tooLarge []string
	for _, c := range t.columns {
		if !f.columns[table][c.name] {
			columns = append(columns, "NULL")
			continue
		}
		// CASE also hides the column's declared type, so the driver does not convert the value.
		columns = append(columns, fmt.Sprintf("CASE WHEN octet_length(%s) > %d THEN NULL ELSE %[1]s END", c.name, c.maxBytes))
		tooLarge = append(tooLarge, fmt.Sprintf("WHEN octet_length(%s) > %d THEN '%[1]s'", c.name, c.maxBytes))
	}
	columns = append(columns, "CASE "+strings.Join(tooLarge, " ")+" END")
	err := f.conn.Query(func(v tables.Row) error {
		if err := ctx.Err(); err != nil {
			return err
		}
		r.index, r.values, r.err = r.index+1, v, nil
		if big, ok := v[len(t.columns)].(string); ok {
			return r.reject(big, "too large")
		}
		return each(r)
	}, "SELECT "+strings.Join(columns, ", ")+" FROM "+table+" ORDER BY "+t.key)
	return translateSourceError(f.path, err)
}
