package revocation

import (
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// recordTable reads one table of a Record.
type recordTable struct {
	since   int    // the schema that added the table
	query   string // ends with a condition
	order   string
	subject string // the column by which ReadChanges selects rows, or "" for all rows
	add     func(tables.Row)
}

// listTables returns the tables to read into rec.
func (rec *Record) listTables(c *tables.Conn) []recordTable {
	return []recordTable{
		{1, c.EnrolmentQuery("SELECT " + tables.EnrolmentColumns + " FROM enrolments WHERE revoked_at IS NOT NULL"), "host_pubkey", "host_pubkey",
			func(row tables.Row) { rec.Revoked = append(rec.Revoked, Enrolment(tables.EnrolmentOf(row))) }},
		{1, "SELECT " + tables.RotationColumns + " FROM rotations WHERE true", "at, old_pubkey", "old_pubkey",
			func(row tables.Row) { rec.Rotations = append(rec.Rotations, Rotation(tables.RotationOf(row))) }},
		{7, "SELECT " + tables.RotationColumns + ", publisher, (SELECT count(*) FROM enrolments WHERE host_pubkey = old_pubkey) FROM published_rotations WHERE true", "at, rowid", "publisher",
			func(row tables.Row) {
				rec.Published = append(rec.Published, PublishedLink{Rotation(tables.RotationOf(row)), row.Key(5), row.Int(6) == 1})
			}},
		{1, "SELECT " + tables.DenialColumns + " FROM deny WHERE true", "id", "id",
			func(row tables.Row) { rec.Denials = append(rec.Denials, Denial(tables.DenialOf(row))) }},
		{4, "SELECT " + tables.DenyListColumns + " FROM deny_lists WHERE true", "jti", "",
			func(row tables.Row) { rec.DenyLists = append(rec.DenyLists, DenyList(tables.DenyListOf(row))) }},
		{8, "SELECT " + tables.PolicyColumns + " FROM policies WHERE true", "subject, kind", "subject",
			func(row tables.Row) {
				rec.Policies = append(rec.Policies, Policy{row.Text(0), row.Text(1), row.Text(2), row.Time(3)})
			}},
	}
}

// read runs the table's query with a further condition.
func (t recordTable) read(c *tables.Conn, condition string, args ...any) error {
	return c.Query(func(row tables.Row) error { t.add(row); return nil }, t.query+condition+" ORDER BY "+t.order, args...)
}

// Read reads the record of a store of any schema.
func Read(r tables.Reader) (Record, error) {
	return readTables(r, func(t recordTable) error { return t.read(r.Conn, "") })
}

// subjectsPerQuery is fixed, so that a connection prepares one statement for each table.
const subjectsPerQuery = 50

// ReadChanges returns a part of a store's record: the entries about the subjects, which are host
// keys or subjects of policies, and the denials whose ID exceeds afterDenial. Its cost does not
// depend on the size of the record.
func ReadChanges(r store.Reader, subjects []string, afterDenial int64) (Record, error) {
	var texts, keys []any
	for _, subject := range subjects {
		texts = append(texts, subject)
		if key, err := wire.ParsePublicKey(subject); err == nil {
			keys = append(keys, key)
		}
	}
	reader := tables.ReaderOf(r)
	return readTables(reader, func(t recordTable) error {
		values := keys
		switch t.subject {
		case "":
			return t.read(reader.Conn, "")
		case "id":
			return t.read(reader.Conn, " AND id > ?", afterDenial)
		case "subject":
			values = texts
		}
		for some := range slices.Chunk(values, subjectsPerQuery) {
			padded := slices.Concat(some, slices.Repeat(some[:1], subjectsPerQuery-len(some)))
			if err := t.read(reader.Conn, " AND "+t.subject+" IN (?"+strings.Repeat(", ?", subjectsPerQuery-1)+")", padded...); err != nil {
				return err
			}
		}
		return nil
	})
}

func readTables(r tables.Reader, read func(recordTable) error) (Record, error) {
	in, err := r.Info()
	if err != nil {
		return Record{}, err
	}
	rec := Record{V: Version, StoreCreated: in.CreatedAt}
	for _, table := range rec.listTables(r.Conn) {
		if in.Schema < table.since {
			continue
		}
		if err := read(table); err != nil {
			return Record{}, err
		}
	}
	if in.Schema >= 2 {
		if rec.Lifted, err = r.LiftedDenials(); err != nil {
			return Record{}, err
		}
	}
	if rec.FormerKeys, err = FormerKeys(r, in.RelayKey); err != nil {
		return Record{}, err
	}
	rec.LastDenial, err = r.LastDenialID()
	return rec, err
}
