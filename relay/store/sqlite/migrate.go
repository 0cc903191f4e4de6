package sqlite

import (
	"embed"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/google/uuid"

	"github.com/agentmbx/agentmbx/relay/internal/migration"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/owner"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// The schema is a row of numbered files, each a step from the one before it.
//
//go:embed schema/*.sql
var schemaFiles embed.FS

// applicationID stands in the header of every store of ours: "MBXR".
const applicationID = 0x4d425852

// refuseForeign refuses what is not a database, or is another program's, by
// the header alone: to open it for writing would turn it to a write-ahead log.
// A header without our id may still be ours: that of a store whose first
// commit stands in its log only. migrate looks at what SQLite sees.
func refuseForeign(path string) error {
	f, err := os.Open(path) // the lock is ours and no connection is open yet
	if err != nil {
		return owner.Explain(err)
	}
	defer f.Close()
	var h [100]byte
	n, err := io.ReadFull(f, h[:])
	switch {
	case err == io.EOF: // empty: a store that never began
		return nil
	case err != nil && err != io.ErrUnexpectedEOF:
		return err
	case n < len(h) || string(h[:16]) != "SQLite format 3\x00":
		return fmt.Errorf("%s: %w: not an SQLite database", path, ErrNotAStore)
	}
	cookie, id := binary.BigEndian.Uint32(h[40:]), binary.BigEndian.Uint32(h[68:])
	if id != applicationID && (id != 0 || cookie != 0) {
		return fmt.Errorf("%s: %w: it is another program's database", path, ErrNotAStore)
	}
	return nil
}

// NewestSchema is the schema that a store has once this version opened it.
func NewestSchema() (int, error) {
	steps, err := migration.Load(schemaFiles)
	return len(steps), err
}

// checkStore refuses a database that is not a store of this key, or that has a newer
// schema. It returns the store's Info, which is zero for a new one, and all schema steps.
func checkStore(c *conn, key wire.PublicKey) (in store.Info, steps []string, err error) {
	r := reader{Conn: c}
	tables, err := readPragma(r, "schema_version") // SQLite's own: 0 while nothing was ever created
	if err != nil {
		return in, nil, err
	}
	id, err := readPragma(r, "application_id")
	if err != nil {
		return in, nil, err
	}
	switch {
	case tables == 0 && key.IsZero():
		return in, nil, ErrNoStore
	case tables != 0 && id != applicationID:
		return in, nil, fmt.Errorf("%w: it is another program's database", ErrNotAStore)
	case tables != 0:
		if in, err = r.Info(); err != nil {
			return in, nil, err
		}
		if !key.IsZero() && in.RelayKey != key {
			return in, nil, fmt.Errorf("%w: it belongs to %s, but the configured key is %s", ErrOtherKey, in.RelayKey.Fingerprint(), key.Fingerprint())
		}
	}
	if steps, err = migration.Load(schemaFiles); err != nil {
		return in, nil, err
	}
	return in, steps, refuseNewer(in.Schema, len(steps))
}

// migrate brings the database to the newest schema in one transaction, and binds a new
// one to its relay key. The epoch is kept. Unless the file is itself a temporary copy,
// saveBeforeUpgrade must run first.
func migrate(c *conn, isNew bool, o Options) (err error) {
	in, steps, err := checkStore(c, o.Key)
	if err != nil || in.Schema == len(steps) {
		return err
	}
	if in.Schema > 0 && o.Migrating != nil {
		o.Migrating(in.Schema, len(steps))
	}
	defer func() {
		if err != nil {
			c.Failed = nil
			_, e := c.Exec("ROLLBACK")
			err = fmt.Errorf("migrate to schema %d: %w", len(steps), errors.Join(err, e))
		}
	}()
	if _, err := c.Exec("BEGIN IMMEDIATE"); err != nil {
		return err
	}
	for version := in.Schema; version < len(steps); version++ {
		if err := step(c, steps[version], version+1, o); err != nil {
			return err
		}
	}
	_, err = c.Exec("COMMIT")
	return err
}

// dedupRewriteBytes is the disk space that schema 8 requires for each dedup row: the
// new row and its index entry, in the WAL and then in the database.
const dedupRewriteBytes = 550

// RenewSpace estimates the disk space that [Renew] requires to upgrade a file with this
// schema and these [File.Rows].
func RenewSpace(schema int, rows map[string]int64) int64 {
	if schema >= 8 {
		return 0
	}
	return rows["dedup"] * dedupRewriteBytes / 2 // Renew writes no WAL
}

func refuseNewer(schema, known int) error {
	if schema > known {
		return fmt.Errorf("%w: it has schema %d, but this binary supports up to %d; run the newer binary", ErrNewerSchema, schema, known)
	}
	return nil
}

// step runs one schema file and what belongs to its version, in the caller's transaction.
func step(c *conn, sql string, version int, o Options) error {
	if _, err := c.Exec(sql); err != nil {
		return err
	}
	t := tables.NewTx(c, nil, nil)
	if version == 1 {
		now := o.Now()
		for _, set := range []func() error{
			func() error { _, err := c.Exec(fmt.Sprintf("PRAGMA application_id = %d", applicationID)); return err },
			func() error { return t.SetMeta("relay_pubkey", o.Key) },
			func() error { return t.SetEpoch(uuid.NewString()) },
			func() error { return t.SetHeartbeat(now) },
			func() error { return t.SetMeta("expiry_from", now) },
			func() error { return t.SetMeta("created_at", now) },
		} {
			if err := set(); err != nil {
				return err
			}
		}
	}
	if version == 3 {
		if err := fingerprints(t); err != nil {
			return err
		}
	}
	if version == 7 {
		if err := buildLineages(t); err != nil {
			return err
		}
	}
	if version == 8 {
		if err := markLoggedDiscards(t); err != nil {
			return err
		}
	}
	return t.SetMeta("schema_version", version)
}

var _ store.Tx = (*tx)(nil)
