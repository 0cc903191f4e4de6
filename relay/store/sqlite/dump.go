package sqlite

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/relay/store/internal/dump"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
)

// Tables returns the tables of the newest schema, with [dump.Sequences] last. It and the
// other functions that use package dump are for backends that mirror these tables.
func Tables() ([]dump.Table, error) {
	list, err := newestTables()
	return slices.Clone(list), err
}

var newestTables = sync.OnceValues(func() (list []dump.Table, err error) {
	err = dbfile.InMemory(len(dbfile.Migrations), func(c *conn) error {
		return c.Query(func(r row) error {
			t := dump.Table{Name: r.Text(0), Columns: strings.Fields(r.Text(1)), Key: strings.Fields(r.Text(2))}
			if t.Name == "published_rotations" { // its queries order by the hidden column
				t.Columns = append(t.Columns, "rowid")
			}
			list = append(list, t)
			return nil
		}, `SELECT t.name, group_concat(c.name, ' ' ORDER BY c.cid), group_concat(c.name, ' ' ORDER BY c.pk) FILTER (WHERE c.pk > 0)
			FROM sqlite_schema t, pragma_table_info(t.name) c WHERE t.type = 'table' AND t.name NOT LIKE 'sqlite_%' GROUP BY 1 ORDER BY 1`)
	})
	return append(list, dump.Table{Name: dump.Sequences, Columns: []string{"name", "seq"}, Key: []string{"name"}, Where: "seq > 0"}), err
})

// Dump is the file's [dump.Source]. The file must have the newest schema; see [Upgrade].
func (f *File) Dump(ctx context.Context, t dump.Table, each func(dump.Row) error) error {
	if f.db.Info.Schema != len(dbfile.Migrations) {
		return fmt.Errorf("%s has schema %d, not %d", f.db.Path, f.db.Info.Schema, len(dbfile.Migrations))
	}
	f.db.Conn.Failed = nil
	err := tableSource(f.db.Conn)(ctx, t, each)
	if f.db.Conn.Failed != nil {
		return dbfile.TranslateError(err, f.db.Path)
	}
	return err
}

// tableSource returns the rows of c's database.
func tableSource(c *conn) dump.Source {
	return func(ctx context.Context, t dump.Table, each func(dump.Row) error) error {
		return c.During(ctx, func() error {
			return c.Query(func(r row) error {
				for i, v := range r {
					if b, ok := v.([]byte); ok && b == nil { // the driver's empty blob
						r[i] = []byte{}
					}
				}
				return each(r)
			}, t.Query())
		})
	}
}

// Upgrade gives a private copy of a store the newest schema and checkpoints its WAL.
func Upgrade(path string) (err error) {
	if err := Checkpoint(path); err != nil {
		return err
	}
	return dbfile.With(path, dbfile.PrivatePragmas, func(c *conn) error { return dbfile.Migrate(c, dbfile.MigrateOptions{Now: time.Now}) })
}
