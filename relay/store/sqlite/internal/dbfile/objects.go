package dbfile

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
)

// object is a table, index, view or trigger.
type object struct{ kind, name string }

// maxNamedObjects limits the length of an error about an untrusted file.
const maxNamedObjects = 10

// checkSchemaObjects compares a file's tables, indexes and views with those that the
// migrations create. An unknown view or trigger could run its own SQL when the file is
// used.
func checkSchemaObjects(c *tables.Conn, version int) error {
	want, err := expectedSchema(version)
	if err != nil {
		return err
	}
	have, err := readSchema(c)
	if err != nil {
		return err
	}
	maps.DeleteFunc(have, isStatistics)
	if !maps.Equal(have, want) {
		return fmt.Errorf("%w: its tables do not match schema %d: %s: the file was damaged or modified", store.ErrNotAStore, version, describeDifferences(have, want))
	}
	return nil
}

// describeDifferences names the objects that differ. Indexes come last, because they are often
// only a consequence of a table that differs.
func describeDifferences(have, want map[object]string) string {
	all := maps.Clone(want)
	maps.Copy(all, have)
	byKindDescending := func(a, b object) int { return cmp.Or(cmp.Compare(b.kind, a.kind), cmp.Compare(a.name, b.name)) }
	var list []string
	for _, o := range slices.SortedFunc(maps.Keys(all), byKindDescending) {
		actual, present := have[o]
		expected, known := want[o]
		name := fmt.Sprintf("%.10s %.64q", o.kind, o.name)
		switch {
		case !known:
			list = append(list, "unexpected "+name)
		case !present:
			list = append(list, "missing "+name)
		case actual != expected:
			list = append(list, "changed "+name)
		}
	}
	if more := len(list) - maxNamedObjects; more > 0 {
		list = append(list[:maxNamedObjects], fmt.Sprintf("and %d more", more))
	}
	return strings.Join(list, ", ")
}

// schemaByVersion caches expectedSchema: running the migrations costs far more than
// opening a file.
var schemaByVersion sync.Map

// expectedSchema returns the result of readSchema for a new database. Callers must not
// change the map.
func expectedSchema(version int) (map[object]string, error) {
	if schema, ok := schemaByVersion.Load(version); ok {
		return schema.(map[object]string), nil
	}
	var schema map[object]string
	if err := InMemory(version, func(c *tables.Conn) (err error) { schema, err = readSchema(c); return err }); err != nil {
		return nil, err
	}
	schemaByVersion.Store(version, schema)
	return schema, nil
}

func readSchema(c *tables.Conn) (map[object]string, error) {
	schema := map[object]string{}
	err := c.Query(func(r tables.Row) error {
		schema[object{kind: r.Text(0), name: r.Text(1)}] = r.Text(2)
		return nil
	}, "SELECT type, name, coalesce(sql, '') FROM sqlite_schema")
	return schema, err
}

// statisticsColumns describes the tables in which ANALYZE and PRAGMA optimize store their
// results. Which ones they create depends on SQLite's version and build options.
var statisticsColumns = map[string]string{
	"sqlite_stat1": "tbl,idx,stat",
	"sqlite_stat2": "tbl,idx,sampleno,sample",
	"sqlite_stat3": "tbl,idx,neq,nlt,ndlt,sample",
	"sqlite_stat4": "tbl,idx,neq,nlt,ndlt,sample",
}

// isStatistics reports whether o is one of SQLite's statistics tables. The name is not enough,
// because another definition could run its own SQL.
func isStatistics(o object, definition string) bool {
	columns, ok := statisticsColumns[o.name]
	if !ok || o.kind != "table" {
		return false
	}
	return strings.EqualFold(strings.ReplaceAll(definition, ", ", ","), "CREATE TABLE "+o.name+"("+columns+")")
}

// DropStatistics removes SQLite's statistics tables, and reports whether there were any. They
// hold samples of rows that may since have been deleted, and earlier releases refuse to restore
// a file that has them.
func DropStatistics(c *tables.Conn) (dropped bool, err error) {
	schema, err := readSchema(c)
	if err != nil {
		return false, err
	}
	for o, definition := range schema {
		if !isStatistics(o, definition) {
			continue
		}
		if err := c.Run("DROP TABLE " + o.name); err != nil {
			return false, err
		}
		dropped = true
	}
	return dropped, nil
}
