// Package tsimport builds a store from the database of a TypeScript relay. It validates
// every value and never writes to the source.
package tsimport

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/agentmbx/agentmbx/relay/internal/sqlitefile"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Job is one import. sqlite.ImportOptions documents the fields of the same names, and all
// functions but Fault must be set. Call Open, Build and Close in that order.
type Job struct {
	File, Dir string
	Key       wire.PublicKey
	Force     bool
	Actor     string
	Now       func() time.Time
	Free      func(string) (free, size int64, _ error)
	Progress  func(stage string, done, total int64)
	Step      func(name string)                   // for tests: reports each finished step
	Fault     func(query string, done bool) error // for tests: fails a statement

	source     *tsStore
	scratch    string      // the folder with a copy of the source, if one was made
	sourceInfo os.FileInfo // realPath's state when it was opened
	realPath   string      // File without symbolic links, because SQLite looks for the WAL there
}

// minHeartbeatAge is the heartbeat age at which the source's relay must have stopped. It is
// three times that relay's heartbeat interval.
const minHeartbeatAge = 90 * time.Second

// Build writes the new store to path in one transaction, checks it and syncs it. It fails
// if the source has changed since Open.
func (o *Job) Build(ctx context.Context, path string) (result store.Imported, err error) {
	file, err := safefile.OpenOwned(path, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return result, err
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	o.Step("begun")
	// No journal is needed, because an unfinished file is discarded.
	c, err := dbfile.Open(path, "rw", []string{"page_size(" + fmt.Sprint(dbfile.PageSize) + ")", "auto_vacuum(incremental)", "journal_mode(off)",
		"synchronous(off)", "trusted_schema(off)", "temp_store(file)", "cache_size(-32768)", "locking_mode(exclusive)"})
	if err != nil {
		return result, err
	}
	c.Fault = o.Fault
	err = c.During(ctx, func() error {
		return o.source.conn.During(ctx, func() (err error) {
			result, err = o.fillStore(ctx, o.source, c)
			if err != nil {
				return err
			}
			o.Step("committed")
			o.Progress("checking", 0, 1)
			if err := dbfile.Check(c, 0); err != nil {
				return fmt.Errorf("the imported store failed its integrity check: %w", err)
			}
			// Do this last, so that a relay started soon afterwards sees a fresh heartbeat and
			// does not rotate the epoch again.
			return store.AdvanceHeartbeat(tables.NewTx(c, nil, nil), o.Now().UTC().Truncate(time.Millisecond))
		})
	})
	if sqlitefile.Code(err) != 0 && !errors.Is(err, store.ErrNotImportable) { // errors from the source are already translated
		err = dbfile.TranslateError(err, path)
	}
	if err := errors.Join(err, c.Close()); err != nil {
		return result, err
	}
	o.Step("checked")
	err = file.Sync()
	o.Step("synced")
	if err != nil {
		return result, err
	}
	return result, o.checkUnchanged()
}

// fillStore creates the schema and copies all rows.
func (o *Job) fillStore(ctx context.Context, f *tsStore, c *tables.Conn) (result store.Imported, err error) {
	m, err := f.readMeta(ctx)
	if err != nil {
		return result, err
	}
	now := o.Now().UTC().Truncate(time.Millisecond)
	if m.key != o.Key {
		return result, fmt.Errorf("%s: %w: it belongs to %s, but the given key is %s", f.path, store.ErrOtherKey, m.key.Fingerprint(), o.Key.Fingerprint())
	}
	if age := now.Sub(m.heartbeat); !m.heartbeat.IsZero() && age < minHeartbeatAge && !o.Force {
		if age < 0 { // a short wait will not help
			return result, fmt.Errorf("%s: %w: its last heartbeat is %s in the future; stop that relay and check both clocks, then use --force",
				f.path, store.ErrInUse, (-age).Round(time.Second))
		}
		return result, fmt.Errorf("%s: %w: its last heartbeat was %s ago; stop that relay first and wait %s, or use --force if it has already stopped",
			f.path, store.ErrInUse, age.Round(time.Second), minHeartbeatAge)
	}
	o.Progress("checking the source", 0, 1)
	if err := f.checkIntegrity(); err != nil {
		return result, err
	}
	if err := dbfile.Migrate(c, dbfile.MigrateOptions{Key: o.Key, Now: func() time.Time { return now }}); err != nil {
		return result, err
	}
	created, err := tables.Reader{Conn: c}.Info()
	if err != nil {
		return result, err
	}
	total, err := f.countRows()
	if err != nil {
		return result, err
	}
	result = store.Imported{V: 1, Type: "relay-import", At: now, Actor: o.Actor, Source: f.path, Schema: f.schema, RelayKey: m.key.String(),
		Fingerprint: m.key.Fingerprint(), Epoch: created.Epoch, SourceEpoch: m.epoch, LastSign: m.heartbeat,
		RestoredPaths: int64(len(m.paths)), Warnings: m.listWarnings(f)}
	if err := c.Run("BEGIN IMMEDIATE"); err != nil {
		return result, err
	}
	i := importer{ctx: ctx, source: f, tx: tables.NewTx(c, func() int64 { return 1 << 62 }, nil), result: &result, now: now, step: o.Step,
		progress: func(done int64) { o.Progress("importing", done, total) }}
	if err := i.copyAll(m); err != nil {
		return result, err
	}
	receipt, err := json.Marshal(result)
	if err != nil {
		return result, err
	}
	if err := i.tx.AppendLog(now, "import", receipt); err != nil {
		return result, err
	}
	return result, c.Run("COMMIT")
}
