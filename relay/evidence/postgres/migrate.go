package postgres

import (
	"context"
	"embed"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/internal/migration"
	"github.com/agentmbx/agentmbx/relay/internal/pgdriver"
)

// Each numbered file is one step of the schema.
//
//go:embed schema/*.sql
var schemaFiles embed.FS

//go:embed roles.sql
var rolesSQL string

// migrationLock is the advisory lock that serializes migrations: "MBXE".
const migrationLock = 0x4d425845

// migrationTx also undoes, until the transaction ends, a role or a setting that another
// client left on a pooled connection. Unless pg_temp is listed last, that client's
// temporary tables hide ours.
var migrationTx = pgx.TxOptions{BeginQuery: beginSQL + `; SET LOCAL role TO DEFAULT; SET LOCAL search_path = pg_catalog, pg_temp;
	SET LOCAL standard_conforming_strings = on; SELECT ` + localSettings}

// Migrate creates the roles, upgrades the schema and returns its version. Concurrent
// calls are safe: each step is one transaction, and only one caller applies it.
//
// The login role must be a superuser, or have CREATEROLE and CREATE on the database. From
// PostgreSQL 16, it must also be granted ibex_evidence_owner if someone else created that
// role. When a privilege is missing, the error lists the statements that grant it. These
// name the role and the database; errors contain no other part of the DSN.
func Migrate(ctx context.Context, dsn string) (version int, err error) {
	c, err := pgdriver.ParseDSN(dsn)
	if err != nil {
		return 0, err
	}
	steps, err := migration.Load(schemaFiles)
	if err != nil {
		return 0, err
	}
	conn, err := pgx.ConnectConfig(ctx, c.ConnConfig)
	if err != nil {
		return 0, translateError(err)
	}
	defer conn.Close(context.WithoutCancel(ctx))
	for done := false; !done && err == nil; {
		err = pgx.BeginTxFunc(ctx, conn, migrationTx, func(tx pgx.Tx) (err error) {
			version, done, err = applyNextStep(ctx, tx, steps)
			return err
		})
	}
	if pg := (*pgconn.PgError)(nil); errors.As(err, &pg) && pg.Code == insufficientPrivilege {
		err = privilegeError(ctx, conn)
	}
	if err != nil {
		return version, fmt.Errorf("migrate the outbox: %w", translateError(err))
	}
	return version, nil
}

// privilegeError returns an error with the statements that let conn's role migrate.
func privilegeError(ctx context.Context, conn *pgx.Conn) error {
	var role, database string
	var createRole, owner, ownerWithSet, writer, createSchema bool
	err := pgx.BeginTxFunc(ctx, conn, migrationTx, func(tx pgx.Tx) error {
		// pg_has_role returns null for a role that does not exist yet.
		return tx.QueryRow(ctx, `SELECT current_user, current_database(),
			NOT rolcreaterole AND num_nulls(owner, writer, to_regrole($1), to_regrole($2)) > 0,
			pg_has_role(owner, 'MEMBER') IS FALSE,
			pg_has_role(owner, 'MEMBER') IS TRUE AND NOT pg_has_role(owner, CASE WHEN current_setting('server_version_num')::int < 160000 THEN 'MEMBER' ELSE 'SET' END),
			pg_has_role(owner, writer, 'MEMBER') IS FALSE,
			to_regnamespace('evidence') IS NULL AND NOT has_database_privilege(current_database(), 'CREATE')
			FROM pg_roles, to_regrole('ibex_evidence_owner') owner, to_regrole('ibex_evidence_writer') writer
			WHERE rolname = current_user`, RelayRole, AppRole).Scan(&role, &database, &createRole, &owner, &ownerWithSet, &writer, &createSchema)
	})
	if err != nil {
		return err
	}
	role, database = pgx.Identifier{role}.Sanitize(), pgx.Identifier{database}.Sanitize()
	var fixes []string
	for _, fix := range []struct {
		needed    bool
		statement string
	}{
		{createRole, "ALTER ROLE " + role + " CREATEROLE;"},
		{owner, "GRANT ibex_evidence_owner TO " + role + ";"},
		{ownerWithSet, "GRANT ibex_evidence_owner TO " + role + " WITH SET TRUE;"},
		{writer, "GRANT ibex_evidence_writer TO ibex_evidence_owner;"},
		{createSchema, "GRANT CREATE ON DATABASE " + database + " TO " + role + ";"},
	} {
		if fix.needed {
			fixes = append(fixes, fix.statement)
		}
	}
	what := "the login role lacks a privilege: use a superuser"
	if len(fixes) > 0 {
		what += ", or have one run: " + strings.Join(fixes, " ")
	}
	return &Error{what, insufficientPrivilege}
}

// applyNextStep applies the next step. After the last one, it registers the event types.
func applyNextStep(ctx context.Context, tx pgx.Tx, steps []string) (version int, done bool, err error) {
	if _, err := tx.Exec(ctx, "SELECT pg_advisory_xact_lock($1)", migrationLock); err != nil {
		return 0, false, err
	}
	exists, encoding := false, ""
	if err := tx.QueryRow(ctx, `SELECT EXISTS (SELECT FROM pg_tables WHERE schemaname = 'evidence' AND tablename = 'migrations'),
		current_setting('server_encoding')`).Scan(&exists, &encoding); err != nil {
		return 0, false, err
	}
	if encoding != "UTF8" {
		return 0, false, &Error{What: "the database encoding is not UTF8: create a database with ENCODING 'UTF8'"}
	}
	if _, err := tx.Exec(ctx, rolesSQL); err != nil {
		return 0, false, err
	}
	if !exists {
		if _, err := tx.Exec(ctx, "CREATE SCHEMA evidence AUTHORIZATION ibex_evidence_owner"); err != nil {
			return 0, false, err
		}
	}
	if _, err := tx.Exec(ctx, "SET LOCAL ROLE ibex_evidence_owner; SET LOCAL search_path = evidence, pg_temp"); err != nil {
		return 0, false, err
	}
	if exists {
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
