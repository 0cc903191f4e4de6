package postgres

import (
	"context"
	"embed"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/agentmbx/agentmbx/relay/internal/migration"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Each numbered file is one step of the schema.
//
//go:embed schema/*.sql
var schemaFiles embed.FS

var migrations = migration.MustLoad(schemaFiles)

// migrationLock is the advisory lock that serialises changes to the schema: "MBXR".
const migrationLock = 0x4d425852

const minServerVersion = 15

// Exists reports whether a database has a store.
func Exists(ctx context.Context, url string) (found bool, err error) {
	err = withConn(ctx, url, func(c *pgx.Conn) (err error) { found, err = storeExists(ctx, c); return err })
	return found, err
}

// storeExists reads the catalog's tables, because its cache may predate a wait for a lock.
func storeExists(ctx context.Context, c *pgx.Conn) (found bool, err error) {
	err = c.QueryRow(ctx, `SELECT EXISTS (SELECT FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = relnamespace
		WHERE nspname = $1 AND relname = 'writer')`, schema).Scan(&found)
	return found, err
}

func schemaExists(ctx context.Context, c *pgx.Conn, name string) (found bool, err error) {
	err = c.QueryRow(ctx, "SELECT EXISTS (SELECT FROM pg_catalog.pg_namespace WHERE nspname = $1)", name).Scan(&found)
	return found, err
}

// lockMigration takes migrationLock until the transaction ends.
func lockMigration(ctx context.Context, c *pgx.Conn) error {
	_, err := c.Exec(ctx, "SELECT pg_advisory_xact_lock($1::bigint)", migrationLock)
	return err
}

// prepareStore checks the server and the store, and creates or upgrades the store.
func prepareStore(ctx context.Context, c *pgx.Conn, o Options) error {
	var version int
	checking, cancel := context.WithTimeout(ctx, roundTripTimeout)
	defer cancel()
	err := inTransaction(checking, c, beginSnapshot, func() (err error) {
		if err := checkServer(checking, c, o); err != nil {
			return err
		}
		version, err = checkStore(checking, c, o)
		return err
	})
	if err != nil || version == len(migrations) {
		return err
	}
	return withLocks(ctx, c, o.Log, func() error { return lockMigration(ctx, c) }, func() error {
		version, err := checkStore(ctx, c, o)
		switch {
		case err != nil || version == len(migrations):
			return err
		case version > 0:
			if o.Migrating != nil {
				o.Migrating(version, len(migrations))
			}
			return upgradeStore(ctx, c, version, o.UpgradeLog)
		}
		if err := createSchema(ctx, c); err != nil {
			return err
		}
		return initMeta(ctx, c, o)
	})
}

// upgradeStore upgrades an existing store, and first logs the backup to roll back to: the
// newest numbered one, which is also in the bucket, or else the newest of any kind.
func upgradeStore(ctx context.Context, c *pgx.Conn, version int, log *slog.Logger) error {
	if version < len(migrations) {
		log = migration.Log(log).With("from_schema", version, "to_schema", len(migrations))
		var manifest []byte
		var backup struct{ File, At string }
		err := c.QueryRow(ctx, `SELECT receipt FROM `+schema+`.ops WHERE op = 'backup' ORDER BY receipt LIKE '%"n":0,%', id DESC LIMIT 1`).Scan(&manifest)
		switch {
		case err != nil && !errors.Is(err, pgx.ErrNoRows):
			return err
		case json.Unmarshal(manifest, &backup) != nil:
			log.Warn("migrating the database, which the previous release cannot undo; the relay log lists no backup to roll back to")
		default:
			log.Warn("migrating the database, which the previous release cannot undo; to roll back, restore this backup into an empty database, so copy it before it is pruned (see docs/deploy/upgrade.md)",
				"backup", backup.File, "taken_at", backup.At)
		}
	}
	return applyMigrations(ctx, c, version)
}

func checkServer(ctx context.Context, c *pgx.Conn, o Options) error {
	var major int
	var encoding, fsync string
	var standby, neon bool
	err := c.QueryRow(ctx, "SELECT current_setting('server_version_num')::int / 10000, current_setting('server_encoding'), current_setting('fsync'), pg_is_in_recovery(), "+neonBranch+" IS NOT NULL").
		Scan(&major, &encoding, &fsync, &standby, &neon)
	switch {
	case err != nil:
		return err
	case major < minServerVersion:
		return fmt.Errorf("%w: it is PostgreSQL %d: upgrade it to %d or later", ErrRejected, major, minServerVersion)
	case encoding != "UTF8" && encoding != "SQL_ASCII":
		return fmt.Errorf("%w: its encoding is %s: create a database with ENCODING 'UTF8'", ErrRejected, encoding)
	case standby:
		return errStandby
	case o.Log == nil:
		return nil
	case fsync == "off" && !neon: // Neon syncs in its storage service instead
		o.Log.Warn("the database server has fsync off, so a power cut can lose or corrupt mail")
	}
	server, err := identifyServer(ctx, c)
	for _, part := range server.withheld {
		o.Log.Warn("the database server withholds " + part.functions + ", so the relay may not detect " + part.detects + "; after one that loses commits, run agentmbx relay rotate-epoch")
	}
	return err
}

// checkStore returns the version of the schema, or 0 if the store is to be created.
func checkStore(ctx context.Context, c *pgx.Conn, o Options) (version int, err error) {
	found, err := storeExists(ctx, c)
	switch {
	case err != nil:
		return 0, err
	case !found && o.Create && !o.Key.IsZero():
		return 0, nil
	case !found:
		return 0, fmt.Errorf("%w in the database", store.ErrNoStore)
	}
	if err := c.QueryRow(ctx, "SELECT version FROM "+schema+".writer").Scan(&version); err != nil {
		return 0, err
	}
	if version > len(migrations) {
		return 0, newerSchemaError(version)
	}
	var key []byte
	if err := c.QueryRow(ctx, "SELECT v FROM "+schema+".meta WHERE k = 'relay_pubkey'").Scan(&key); err != nil {
		return 0, err
	}
	return version, checkKey(tables.Row{key}.Key(0), o.Key)
}

// checkKey refuses a store that is bound to another key than the given one, if there is one.
func checkKey(stored, given wire.PublicKey) error {
	if given.IsZero() || stored == given {
		return nil
	}
	return fmt.Errorf("%w: it belongs to %s, but the configured key is %s", store.ErrOtherKey, stored.Fingerprint(), given.Fingerprint())
}

func newerSchemaError(version int) error {
	return fmt.Errorf("%w: it has PostgreSQL schema %d, but this binary supports up to %d: run the newer binary", store.ErrNewerSchema, version, len(migrations))
}

// createSchema makes the schema in the current transaction. The table meta is left empty.
func createSchema(ctx context.Context, c *pgx.Conn) error {
	if err := lockMigration(ctx, c); err != nil {
		return err
	}
	// The operator may have created the schema for a role that cannot.
	found, err := schemaExists(ctx, c, schema)
	if err != nil {
		return err
	}
	if !found {
		if _, err := c.Exec(ctx, "CREATE SCHEMA "+schema); err != nil {
			return err
		}
	}
	if err := c.PgConn().Exec(ctx, migrations[0]).Close(); err != nil {
		return err
	}
	server, err := identifyServer(ctx, c)
	if err != nil {
		return err
	}
	_, err = c.Exec(ctx, "INSERT INTO writer (version, commits, stamp, hosts_stamp, server) VALUES (1, 0, $1, $2, $3)", rand.Int64(), rand.Int64(), server.id)
	if err != nil {
		return err
	}
	return applyMigrations(ctx, c, 1)
}

// applyMigrations runs the steps after a version. Its first statement takes the write lock.
func applyMigrations(ctx context.Context, c *pgx.Conn, version int) error {
	if _, err := c.Exec(ctx, "UPDATE writer SET version = $1", len(migrations)); err != nil {
		return err
	}
	for ; version < len(migrations); version++ {
		if err := c.PgConn().Exec(ctx, migrations[version]).Close(); err != nil {
			return err
		}
	}
	return nil
}

// initMeta binds a new store to its key. schema_version is that of its backups.
func initMeta(ctx context.Context, c *pgx.Conn, o Options) error {
	now := tables.MetaBytes(o.Now().UnixMilli())
	_, err := c.Exec(ctx, `INSERT INTO meta VALUES ('relay_pubkey', $1), ('epoch', $2), ('schema_version', $3),
		('heartbeat', $4), ('expiry_from', $4), ('created_at', $4)`, o.Key[:], []byte(uuid.NewString()), tables.MetaBytes(int64(sqlite.MirroredSchema)), now)
	return err
}
