package postgres

import (
	"context"
	"embed"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/internal/migration"
)

// The schema is a row of numbered files, each a step from the one before it.
//
//go:embed schema/*.sql
var schemaFiles embed.FS

//go:embed roles.sql
var roles string

// lock is the advisory lock that migrations take turns by: "MBXE".
const lock = 0x4d425845

// Migrate makes the roles, and brings the database to the newest schema, whose version
// it answers. The login role has to be a superuser, or may create roles, and schemas in
// that database. Several may migrate at once: each step is one transaction, and one of
// them makes it. Its errors repeat nothing of the DSN.
func Migrate(ctx context.Context, dsn string) (version int, err error) {
	c, err := pgx.ParseConfig(dsn)
	if err != nil {
		return 0, errDSN
	}
	steps, err := migration.Load(schemaFiles)
	if err != nil {
		return 0, err
	}
	conn, err := pgx.ConnectConfig(ctx, c)
	if err != nil {
		return 0, plain(err)
	}
	defer conn.Close(context.WithoutCancel(ctx))
	if _, err := conn.Exec(ctx, readCommitted); err != nil {
		return 0, plain(err)
	}
	for done := false; !done; {
		if err := pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
			version, done, err = step(ctx, tx, steps)
			return err
		}); err != nil {
			err = plain(err)
			if e := (*Error)(nil); errors.As(err, &e) && e.Code == "42501" {
				e.What = "the role may not migrate: use a superuser, or one with CREATEROLE that was granted CREATE ON DATABASE"
			}
			return version, fmt.Errorf("migrate to schema %d: %w", version+1, err)
		}
	}
	return version, nil
}

// step makes the next step there is, or, after the last, sees to it that the types of
// events are known.
func step(ctx context.Context, tx pgx.Tx, steps []string) (version int, done bool, err error) {
	if _, err := tx.Exec(ctx, "SELECT pg_advisory_xact_lock($1)", lock); err != nil {
		return 0, false, err
	}
	ours, encoding := false, ""
	if err := tx.QueryRow(ctx, `SELECT EXISTS (SELECT FROM pg_tables WHERE schemaname = 'evidence' AND tablename = 'migrations'),
		current_setting('server_encoding')`).Scan(&ours, &encoding); err != nil {
		return 0, false, err
	}
	if encoding != "UTF8" {
		return 0, false, &Error{What: "the database is not in UTF8: make one with ENCODING 'UTF8'"}
	}
	if _, err := tx.Exec(ctx, roles); err != nil {
		return 0, false, err
	}
	if !ours {
		if _, err := tx.Exec(ctx, "CREATE SCHEMA evidence AUTHORIZATION ibex_evidence_owner"); err != nil {
			return 0, false, err
		}
	}
	if _, err := tx.Exec(ctx, "SET LOCAL ROLE ibex_evidence_owner; SET LOCAL search_path = evidence"); err != nil {
		return 0, false, err
	}
	if ours {
		if err := tx.QueryRow(ctx, "SELECT max(version) FROM migrations").Scan(&version); err != nil {
			return 0, false, err
		}
	}
	if version >= len(steps) {
		_, err := tx.Exec(ctx, "INSERT INTO event_types SELECT unnest($1::text[]) ON CONFLICT DO NOTHING", evidence.Types)
		return version, true, err
	}
	if _, err := tx.Exec(ctx, steps[version]); err != nil {
		return version, false, err
	}
	_, err = tx.Exec(ctx, "INSERT INTO migrations (version) VALUES ($1)", version+1)
	return version + 1, false, err
}
