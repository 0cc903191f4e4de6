package sqlite

import (
	"embed"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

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

// migrations holds the script that leads to schema n at index n-1.
var migrations = migration.MustLoad(schemaFiles)

// applicationID stands in the header of every store of ours: "MBXR".
const applicationID = 0x4d425852

// refuseForeign refuses what is not a database, or is another program's, by
// the header alone: to open it for writing would turn it to a write-ahead log.
// A header without our id may still be ours: that of a store whose first
// commit stands in its log only. migrate looks at what SQLite sees.
func refuseForeign(path string) error {
	_, err := readHeader(path)
	return err
}

// readHeader returns the header of a file that passes refuseForeign. It is zero for an empty file.
func readHeader(path string) (h [100]byte, err error) {
	f, err := os.Open(path) // the lock is ours and no connection is open yet
	if err != nil {
		return h, owner.Explain(err)
	}
	defer f.Close()
	n, err := io.ReadFull(f, h[:])
	switch {
	case err == io.EOF: // empty: a store that never began
		return h, nil
	case err != nil && err != io.ErrUnexpectedEOF:
		return h, err
	case n < len(h) || string(h[:16]) != "SQLite format 3\x00":
		return h, fmt.Errorf("%s: %w: not an SQLite database", path, ErrNotAStore)
	}
	cookie, id := binary.BigEndian.Uint32(h[40:]), binary.BigEndian.Uint32(h[68:])
	if id != applicationID && (id != 0 || cookie != 0) {
		return h, fmt.Errorf("%s: %w: it is another program's database", path, ErrNotAStore)
	}
	return h, nil
}

// NewestSchema is the schema that a store has once this version opened it.
func NewestSchema() (int, error) { return len(migrations), nil }

// checkStore refuses a database that is not a store of this key, or that has a newer
// schema. It returns the store's Info, which is zero for a new one.
func checkStore(c *conn, key wire.PublicKey) (in store.Info, err error) {
	r := reader{Conn: c}
	cookie, err := readPragma(r, "schema_version") // SQLite's own: 0 while nothing was ever created
	if err != nil {
		return in, err
	}
	id, err := readPragma(r, "application_id")
	if err != nil {
		return in, err
	}
	switch {
	case cookie == 0 && key.IsZero():
		return in, ErrNoStore
	case cookie != 0 && id != applicationID:
		return in, fmt.Errorf("%w: it is another program's database", ErrNotAStore)
	case cookie != 0:
		if in, err = r.Info(); err != nil {
			return in, err
		}
		if !key.IsZero() && in.RelayKey != key {
			return in, fmt.Errorf("%w: it belongs to %s, but the configured key is %s", ErrOtherKey, in.RelayKey.Fingerprint(), key.Fingerprint())
		}
	}
	return in, refuseNewer(in.Schema)
}

// migrate brings the database to the newest schema in one transaction, and binds a new
// one to its relay key. The epoch is kept. Unless the file is itself a temporary copy,
// saveBeforeUpgrade must run first.
func migrate(c *conn, o Options) (err error) {
	in, err := checkStore(c, o.Key)
	if err != nil || in.Schema == len(migrations) {
		return err
	}
	if in.Schema > 0 && o.Migrating != nil {
		o.Migrating(in.Schema, len(migrations))
	}
	defer func() {
		if err != nil {
			c.Failed = nil
			_, e := c.Exec("ROLLBACK")
			err = fmt.Errorf("migrate to schema %d: %w", len(migrations), errors.Join(err, e))
		}
	}()
	if err := c.Run("BEGIN IMMEDIATE"); err != nil {
		return err
	}
	for version := in.Schema; version < len(migrations); version++ {
		if err := step(c, version+1, o); err != nil {
			return err
		}
	}
	return c.Run("COMMIT")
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

func refuseNewer(schema int) error {
	if schema > len(migrations) {
		return fmt.Errorf("%w: it has schema %d, but this binary supports up to %d; run the newer binary", ErrNewerSchema, schema, len(migrations))
	}
	return nil
}

// step runs one schema file and what belongs to its version, in the caller's transaction.
func step(c *conn, version int, o Options) error {
	if err := c.Run(migrations[version-1]); err != nil {
		return err
	}
	t := tables.NewTx(c, nil, nil)
	var err error
	switch version {
	case 1:
		err = initMeta(t, o.Key, o.Now())
	case 3:
		err = fingerprints(t)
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
func initMeta(t *tx, key wire.PublicKey, now time.Time) error {
	return inOrder(
		func() error { return t.Conn.Run(fmt.Sprintf("PRAGMA application_id = %d", applicationID)) },
		func() error { return t.SetMeta("relay_pubkey", key) },
		func() error { return t.SetEpoch(uuid.NewString()) },
		func() error { return t.SetHeartbeat(now) },
		func() error { return t.SetMeta("expiry_from", now) },
		func() error { return t.SetMeta("created_at", now) })
}

// inOrder calls each step until one fails.
func inOrder(steps ...func() error) error {
	for _, step := range steps {
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}
