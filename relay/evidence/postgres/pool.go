package postgres

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/agentmbx/agentmbx/relay/internal/migration"
	"github.com/agentmbx/agentmbx/relay/internal/pgdriver"
)

// unnamedStatement parses and runs a statement in one round trip and leaves no prepared statement
// on the server connection.
const unnamedStatement = pgx.QueryExecModeExec

// beginSQL overrides the database's default isolation level. At a stricter level, a claim
// that loses a race would fail, and a migration that waited for another would repeat its steps.
const beginSQL = "BEGIN ISOLATION LEVEL READ COMMITTED"

// localSettings is a select list that sets, until the transaction ends, what the driver
// and the schema depend on. The database's defaults, or an earlier client of a pooled
// connection, may have left other values. It also sets application_name if that is empty.
const localSettings = `set_config('client_encoding', 'UTF8', true), set_config('DateStyle', 'ISO', true), set_config('row_security', 'on', true),
	set_config('application_name', coalesce(nullif(current_setting('application_name'), ''), 'agentmbx evidence'), true)`

// rolePool runs each call in its own transaction under one role.
type rolePool struct {
	conns *pgxpool.Pool
	role  string
}

func connect(ctx context.Context, dsn func() string, role string) (*rolePool, error) {
	c, err := pgdriver.ParseDSN(dsn())
	if err != nil {
		return nil, err
	}
	c.BeforeConnect = func(_ context.Context, next *pgx.ConnConfig) error {
		current, err := pgdriver.ParseDSN(dsn())
		if err == nil {
			next.User, next.Password = current.ConnConfig.User, current.ConnConfig.Password
		}
		return err
	}
	conns, err := pgxpool.NewWithConfig(ctx, c)
	if err != nil {
		return nil, translateError(err)
	}
	p := &rolePool{conns, role}
	if err := p.checkReady(ctx); err != nil {
		conns.Close()
		return nil, err
	}
	return p, nil
}

// checkReady checks the role, that producers cannot act as the relay, and the schema version.
// A newer schema is accepted: migrations keep the functions that older programs call.
func (p *rolePool) checkReady(ctx context.Context) error {
	var both bool
	var version int
	if err := p.queryRow(ctx, "SELECT pg_has_role($1, $2, 'MEMBER'), evidence.migrated()", []any{AppRole, RelayRole}, &both, &version); err != nil {
		return err
	}
	if both {
		return fmt.Errorf("producers can act as the relay: run REVOKE %s FROM %s, and revoke it from every role that %[2]s is a member of", RelayRole, AppRole)
	}
	steps, err := migration.Load(schemaFiles)
	if err == nil && version < len(steps) {
		err = fmt.Errorf("the outbox has schema %d and this program requires %d: run agentmbx evidence migrate", version, len(steps))
	}
	return err
}

// runTransaction runs the statements that queue adds, and their callbacks. The whole
// transaction takes one round trip, so an error from a callback does not undo it.
func (p *rolePool) runTransaction(ctx context.Context, queue func(*pgx.Batch)) error {
	conn, err := p.conns.Acquire(ctx)
	if err != nil {
		return translateError(err)
	}
	defer conn.Release()

	var b pgx.Batch
	var hasRole bool
	b.Queue(beginSQL)
	b.Queue("SET LOCAL ROLE " + p.role)
	// The server asserts the role: under any other, it divides by zero and skips the rest.
	b.Queue("SELECT 1 / (current_user = $1)::int, "+localSettings, p.role).Exec(func(pgconn.CommandTag) error {
		hasRole = true
		return nil
	})
	queue(&b)
	b.Queue("COMMIT")
	err = conn.SendBatch(ctx, &b).Close()
	if conn.Conn().PgConn().TxStatus() == 'E' {
		_, _ = conn.Exec(ctx, "ROLLBACK") // if this fails, Release closes the connection
	}
	if !hasRole {
		return roleError(err, p.role)
	}
	return translateError(err)
}

// queryRow runs a query that returns one row.
func (p *rolePool) queryRow(ctx context.Context, query string, args []any, dest ...any) error {
	return p.runTransaction(ctx, func(b *pgx.Batch) {
		b.Queue(query, args...).QueryRow(func(row pgx.Row) error { return row.Scan(dest...) })
	})
}

// queryValue runs a query that returns one value.
func (p *rolePool) queryValue[T any](ctx context.Context, query string, args ...any) (v T, err error) {
	err = p.queryRow(ctx, query, args, &v)
	return v, err
}

// queryList runs a query and converts each row.
func (p *rolePool) queryList[T any](ctx context.Context, convert pgx.RowToFunc[T], query string, args ...any) (list []T, err error) {
	if err := p.runTransaction(ctx, func(b *pgx.Batch) {
		b.Queue(query, args...).Query(func(rows pgx.Rows) (err error) {
			list, err = pgx.CollectRows(rows, convert)
			return err
		})
	}); err != nil {
		return nil, err
	}
	return list, nil
}
