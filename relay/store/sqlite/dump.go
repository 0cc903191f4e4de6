package sqlite

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/relay/store/internal/dump"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
)

// MirroredSchema is the schema whose tables other backends have, and that of their backups.
// Later schemas change only how SQLite finds the same rows.
const MirroredSchema = 8

// Tables returns the tables of [MirroredSchema], with [dump.Sequences] last. It and the
// other functions that use package dump are for backends that mirror these tables.
func Tables() ([]dump.Table, error) {
	list, err := mirroredTables()
	return slices.Clone(list), err
}

var mirroredTables = sync.OnceValues(func() ([]dump.Table, error) { return tablesOf(MirroredSchema) })

func tablesOf(schema int) (list []dump.Table, err error) {
	err = dbfile.InMemory(schema, func(c *tables.Conn) error {
		return c.Query(func(r tables.Row) error {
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
}

// Dump is the file's [dump.Source], with the rows of [MirroredSchema]. The file must have that
// schema or a later one; see [Upgrade].
func (f *File) Dump(ctx context.Context, t dump.Table, each func(dump.Row) error) error {
	if f.db.Info.Schema < MirroredSchema {
		return fmt.Errorf("%s has schema %d, not %d", f.db.Path, f.db.Info.Schema, MirroredSchema)
	}
	f.db.Conn.Failed = nil
	err := tableSource(f.db.Conn)(ctx, t, func(r dump.Row) error {
		if t.Name == "meta" && r[0] == "schema_version" {
			r[1] = int64(MirroredSchema)
		}
		return each(r)
	})
	if f.db.Conn.Failed != nil {
		return dbfile.TranslateError(err, f.db.Path)
	}
	return err
}

// tableSource returns the rows of c's database.
func tableSource(c *tables.Conn) dump.Source {
	return func(ctx context.Context, t dump.Table, each func(dump.Row) error) error {
		return c.During(ctx, func() error {
			return c.Query(func(r tables.Row) error { return each(dump.Row(r)) }, t.Query())
		})
	}
}

// Upgrade gives a private copy of a store the newest schema and checkpoints its WAL.
func Upgrade(path string) (err error) {
	if err := Checkpoint(path); err != nil {
		return err
	}
	return dbfile.With(path, dbfile.PrivatePragmas, func(c *tables.Conn) error { return dbfile.Migrate(c, dbfile.MigrateOptions{Now: time.Now}) })
}
