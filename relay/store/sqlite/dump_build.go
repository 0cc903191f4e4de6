package sqlite

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	sqlite3 "modernc.org/sqlite/lib"

	"github.com/agentmbx/agentmbx/relay/internal/sqlitefile"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/dump"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/revocation"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
	"github.com/agentmbx/agentmbx/relay/store/state"
)

// Build writes every row of src to a new store file of the newest schema at path, and syncs it.
// After an error the file is gone. After a crash, [OpenFile] refuses it.
func Build(ctx context.Context, path string, src dump.Source) error {
	return buildFile(ctx, path, src, MirroredSchema, nil, func(c *tables.Conn) error {
		for version := MirroredSchema + 1; version <= len(dbfile.Migrations); version++ {
			if err := dbfile.ApplyMigration(c, version, dbfile.MigrateOptions{}); err != nil {
				return err
			}
		}
		return nil
	})
}

// BuildCopy is like [Build], but writes the backup that [Store.Copy] would. The backup has
// [MirroredSchema], so that every replica of src can read it. It ignores o.Progress.
func BuildCopy(ctx context.Context, path string, src dump.Source, o CopyOptions) error {
	return buildCopy(ctx, path, src, MirroredSchema, o)
}

// buildCopy is BuildCopy for a source with the given schema.
func buildCopy(ctx context.Context, path string, src dump.Source, schema int, o CopyOptions) error {
	where := map[string]string{"alerts": "false", "deliveries": "state IN " + dbfile.KeptDeliveryStates, "evidence_outbox": "state <> 'delivered'"}
	if o.Redact {
		maps.Copy(where, redactedRows)
		o.Config = nil
	}
	return buildFile(ctx, path, src, schema, where, func(c *tables.Conn) error {
		if o.Redact {
			if err := forgetRedacted(ctx, c, src); err != nil {
				return err
			}
		}
		if err := c.Run(`UPDATE totals SET value = (SELECT count(*) FROM deliveries WHERE state || ' deliveries' = name)
			WHERE name LIKE '% deliveries' OR name = 'delivered evidence'`); err != nil {
			return err
		}
		return putConfig(tables.NewTx(c, nil, nil), o.Config)
	})
}

// buildFile limits the tables named in where to those conditions, and calls finish last.
func buildFile(ctx context.Context, path string, src dump.Source, schema int, where map[string]string, finish func(*tables.Conn) error) error {
	list, err := tablesOf(schema)
	if err != nil {
		return err
	}
	return writeWithChecksum(ctx, path, func(*os.File) (err error) {
		c, err := dbfile.Open(path, "rw", nil)
		if err != nil {
			return err
		}
		defer func() {
			if c.Failed != nil { // otherwise the error is that of src
				err = dbfile.TranslateError(err, path)
			}
			err = errors.Join(err, c.Close())
		}()
		setup := append(slices.Clone(dbfile.NewFilePragmas), "PRAGMA journal_mode = off", "PRAGMA synchronous = off", "PRAGMA cache_size = -8192", "BEGIN")
		if err := c.Drain(setup...); err != nil {
			return err
		}
		if err := dbfile.CreateTables(c, schema); err != nil {
			return err
		}
		if err := fillTables(ctx, c, src, list, where); err != nil {
			return err
		}
		if err := errors.Join(finish(c), vacuumFreePages(c, 0)); err != nil {
			return err
		}
		return c.Run("COMMIT")
	})
}

// fillTables inserts the rows of the listed tables into an empty database.
func fillTables(ctx context.Context, c *tables.Conn, src dump.Source, list []dump.Table, where map[string]string) error {
	var args []any
	for _, t := range list {
		if condition, ok := where[t.Name]; ok {
			t.Where = condition
		}
		insert := "INSERT INTO " + t.Name + " (" + strings.Join(t.Columns, ", ") + ") VALUES (?" + strings.Repeat(", ?", len(t.Columns)-1) + ")"
		err := src(ctx, t, func(r dump.Row) error {
			if t.Name == dump.Sequences { // it has no key, and the inserts before it added rows
				if err := c.Run("DELETE FROM sqlite_sequence WHERE name = ?", r[0]); err != nil {
					return err
				}
			}
			args = args[:0]
			for _, v := range r {
				args = append(args, v)
			}
			return c.Run(insert, args...)
		})
		if sqlitefile.Code(err) == sqlite3.SQLITE_CONSTRAINT {
			return fmt.Errorf("table %s of the store %w: %w", t.Name, store.ErrDamaged, err)
		} else if err != nil {
			return err
		}
	}
	return nil
}

// RevocationRecordOf returns the revocation record of src. It reads no mail and no live enrolments.
func RevocationRecordOf(ctx context.Context, src dump.Source) (rec revocation.Record, err error) {
	err = readPart(ctx, src, map[string]string{
		"meta": "", "rotations": "", "published_rotations": "", "deny": "", "deny_lists": "", "policies": "", dump.Sequences: "",
		"enrolments": "revoked_at IS NOT NULL OR host_pubkey IN (SELECT old_pubkey FROM published_rotations)",
		"state":      "name = '" + state.LiftedDenials + "'",
		"ops":        "op = 'rekey'",
	}, func(r tables.Reader) (err error) { rec, err = revocation.Read(r); return err })
	return rec, err
}

// InfoOf returns the key, epoch and heartbeat of src.
func InfoOf(ctx context.Context, src dump.Source) (in store.Info, err error) {
	err = readPart(ctx, src, map[string]string{"meta": ""}, func(r tables.Reader) (err error) { in, err = r.Info(); return err })
	return in, err
}

// RestoredPathsOf is [RestoredPaths] for src.
func RestoredPathsOf(ctx context.Context, src dump.Source) (paths map[string]time.Time, err error) {
	err = readPart(ctx, src, map[string]string{"state": "name = '" + state.RestoredPaths + "'"},
		func(r tables.Reader) (err error) { paths, err = dbfile.RestoredPaths(r); return err })
	return paths, err
}

// readPart runs fn on a copy in memory of the tables named in where.
func readPart(ctx context.Context, src dump.Source, where map[string]string, fn func(tables.Reader) error) error {
	list, err := Tables()
	if err != nil {
		return err
	}
	list = slices.DeleteFunc(list, func(t dump.Table) bool { _, ok := where[t.Name]; return !ok })
	return dbfile.InMemory(len(dbfile.Migrations), func(c *tables.Conn) error {
		if err := fillTables(ctx, c, src, list, where); err != nil {
			return err
		}
		return fn(tables.Reader{Conn: c})
	})
}

// StateOf is StateAtRest for a store in another backend.
func StateOf(ctx context.Context, src dump.Source, name string) (value []byte, err error) {
	err = readPart(ctx, src, map[string]string{"state": "name = '" + strings.ReplaceAll(name, "'", "''") + "'"},
		func(r tables.Reader) (err error) { value, err = r.State(name); return err })
	return value, err
}
