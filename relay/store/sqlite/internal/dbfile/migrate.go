package dbfile

import (
	"embed"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/agentmbx/agentmbx/relay/internal/holdlog"
	"github.com/agentmbx/agentmbx/relay/internal/migration"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// schemaFiles holds the migrations, which are numbered in the order in which they run.
//
//go:embed schema/*.sql
var schemaFiles embed.FS

// Migrations holds the script that leads to schema n at index n-1.
var Migrations = migration.MustLoad(schemaFiles)

// CheckStore refuses a database that is not a store of this key, or that has a newer
// schema. It returns the store's Info, which is zero for a new one.
func CheckStore(c *tables.Conn, key wire.PublicKey) (in store.Info, err error) {
	r := tables.Reader{Conn: c}
	cookie, err := ReadPragma(r, "schema_version") // SQLite's counter: 0 until a table is created
	if err != nil {
		return in, err
	}
	id, err := ReadPragma(r, "application_id")
	if err != nil {
		return in, err
	}
	switch {
	case cookie == 0 && key.IsZero():
		return in, store.ErrNoStore
	case cookie != 0 && id != ApplicationID:
		return in, store.ErrOtherProgram
	case cookie != 0:
		if in, err = r.Info(); err != nil {
			return in, err
		}
		if !key.IsZero() && in.RelayKey != key {
			return in, fmt.Errorf("%w: it belongs to %s, but the configured key is %s", store.ErrOtherKey, in.RelayKey.Fingerprint(), key.Fingerprint())
		}
	}
	return in, CheckSchema(in.Schema)
}

// MigrateOptions configures [Migrate]. Only a new database requires Key and Now.
type MigrateOptions struct {
	Key       wire.PublicKey // if set, a store with another key is refused
	Now       func() time.Time
	Migrating func(from, to int) // called before an existing store is changed; may be nil
}

// Migrate brings the database to the newest schema in one transaction, and binds a new
// one to its relay key. The epoch is kept. Unless the file is itself a temporary copy,
// the caller must save a copy first.
func Migrate(c *tables.Conn, o MigrateOptions) (err error) {
	in, err := CheckStore(c, o.Key)
	if err != nil || in.Schema == len(Migrations) {
		return err
	}
	if in.Schema > 0 && o.Migrating != nil {
		o.Migrating(in.Schema, len(Migrations))
	}
	defer func() {
		if err != nil {
			c.Failed = nil
			err = fmt.Errorf("migrate to schema %d: %w", len(Migrations), errors.Join(err, c.Run("ROLLBACK")))
		}
	}()
	if err := c.Run("BEGIN IMMEDIATE"); err != nil {
		return err
	}
	for version := in.Schema; version < len(Migrations); version++ {
		if err := ApplyMigration(c, version+1, o); err != nil {
			return err
		}
	}
	return c.Run("COMMIT")
}

func CheckSchema(schema int) error {
	if schema > len(Migrations) {
		return fmt.Errorf("%w: it has schema %d, but this binary supports up to %d; run the newer binary", store.ErrNewerSchema, schema, len(Migrations))
	}
	return nil
}

// ApplyMigration runs one schema file and any Go code for its version, in the caller's
// transaction.
func ApplyMigration(c *tables.Conn, version int, o MigrateOptions) error {
	if err := c.Run(Migrations[version-1]); err != nil {
		return err
	}
	t := tables.NewTx(c, nil, nil)
	var err error
	switch version {
	case 1:
		err = initMeta(t, o.Key, o.Now())
	case 3:
		err = fillFingerprints(t)
	case 7:
		err = buildLineages(t)
	case 8:
		err = markLoggedDiscards(t)
	}
	if err != nil {
		return err
	}
	return t.SetMeta("schema_version", version)
}

// initMeta marks a new database as a store, and binds it to key.
func initMeta(t *tables.Tx, key wire.PublicKey, now time.Time) error {
	return tables.InOrder(
		func() error { return t.Conn.Run(fmt.Sprintf("PRAGMA application_id = %d", ApplicationID)) },
		func() error { return t.SetMeta("relay_pubkey", key) },
		func() error { return t.SetEpoch(uuid.NewString()) },
		func() error { return t.SetHeartbeat(now) },
		func() error { return t.SetMeta("expiry_from", now) },
		func() error { return t.SetMeta("created_at", now) })
}

// CreateTables creates the tables of a schema without any rows.
func CreateTables(c *tables.Conn, version int) error {
	return c.Run(strings.Join(Migrations[:version], "\n") + "\nDELETE FROM totals")
}

// markLoggedDiscards marks the items discarded before schema 8, which only the relay
// log records as such.
func markLoggedDiscards(t *tables.Tx) error {
	return t.Conn.Query(func(r tables.Row) error {
		entry, err := holdlog.Parse(store.Op{Op: holdlog.Discard, Receipt: []byte(r.Text(0))})
		if err != nil || entry.Validate() != nil {
			return nil // An unreadable log line must not keep the store from opening.
		}
		for _, g := range entry.Groups {
			for _, it := range g.Items {
				// A row with a different seq is another copy, such as one released after a restore.
				if err := t.Conn.Run(`UPDATE dedup AS d SET dropped = 1, outcome = 'discarded', dropped_at = ?`+
					tables.ByDedupKey+" AND seq = ? AND "+tables.ItemGone, r.Time(1), g.Sender, it.ID, g.Target, it.Seq); err != nil {
					return err
				}
			}
		}
		return nil
	}, "SELECT receipt, at FROM ops WHERE op = 'discard'")
}

// buildLineages indexes the rotations recorded before schema 7.
func buildLineages(t *tables.Tx) error {
	if err := t.Conn.Query(func(r tables.Row) error { return t.JoinLineages(tables.RotationOf(r)) }, "SELECT "+tables.RotationColumns+" FROM rotations"); err != nil {
		return err
	}
	return t.Conn.Run(tables.ClearIdleSenders)
}

// fillFingerprints sets the fingerprints of keys that were enrolled before schema 3. The
// SQL migration cannot, because SQLite does not compute hashes.
func fillFingerprints(t *tables.Tx) error {
	keys, err := t.Conn.Collect(tables.KeyOf, "SELECT host_pubkey FROM enrolments")
	if err != nil {
		return err
	}
	for _, k := range keys {
		if err := t.Conn.Run("UPDATE enrolments SET host_fp = ? WHERE host_pubkey = ?", k.Fingerprint(), k); err != nil {
			return err
		}
	}
	return nil
}
