// Package postgres is an outbox in PostgreSQL, for applications that have their data
// there: an event is written in the transaction of what it is about (Write), and
// several relays may work on it side by side.
//
// Nobody needs rights on its tables. Producers act as ibex_app and relays as
// ibex_evidence_relay, two roles that may each call some functions of the schema
// evidence, and nothing else there. Migrate makes all of it.
package postgres

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/internal/migration"
)

// Roles that login roles act as. None of them can log in.
const (
	RelayRole = "ibex_evidence_relay"
	AppRole   = "ibex_app"
)

// Outbox is the outbox as a relay has it. Safe for concurrent use.
type Outbox struct {
	Now func() time.Time // nil means time.Now; set before the first call

	pool *pgxpool.Pool
}

var (
	_ evidence.Outbox   = (*Outbox)(nil)
	_ evidence.Keeper   = (*Outbox)(nil)
	_ evidence.Replayer = (*Outbox)(nil)
)

// Open connects to the outbox as a login role that ibex_evidence_relay is granted to,
// and makes sure that it acts as that. Its errors repeat nothing of the DSN.
func Open(ctx context.Context, dsn string) (*Outbox, error) {
	pool, err := connect(ctx, dsn, RelayRole)
	if err != nil {
		return nil, err
	}
	return &Outbox{pool: pool}, nil
}

// CheckDSN refuses what is no DSN, and connects to nothing.
func CheckDSN(dsn string) error {
	if _, err := pgxpool.ParseConfig(dsn); err != nil {
		return errDSN // the driver's own error repeats it
	}
	return nil
}

// readCommitted lets each statement see what was committed before it, whatever the
// database's default is: a claim that another relay was faster with would fail else, and
// a migration that waited for another one make its steps again.
const readCommitted = "SET default_transaction_isolation = 'read committed'"

// connect opens connections each of which acts as a role, whatever else its login role
// may do.
func connect(ctx context.Context, dsn, role string) (*pgxpool.Pool, error) {
	c, err := pgxpool.ParseConfig(dsn)
	if err != nil {
		return nil, errDSN
	}
	if c.ConnConfig.RuntimeParams["application_name"] == "" {
		c.ConnConfig.RuntimeParams["application_name"] = "agentmbx evidence"
	}
	c.AfterConnect = func(ctx context.Context, conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, "SET ROLE "+role+"; "+readCommitted)
		return err
	}
	pool, err := pgxpool.NewWithConfig(ctx, c)
	if err != nil {
		return nil, plain(err)
	}
	if err := ready(ctx, pool, role); err != nil {
		pool.Close()
		return nil, err
	}
	return pool, nil
}

// ready makes sure of who we are, that producers could not be the same, and of the
// schema. A newer one will do: migrations keep what older programs call.
func ready(ctx context.Context, pool *pgxpool.Pool, role string) error {
	var user string
	var both bool
	if err := pool.QueryRow(ctx, "SELECT current_user, pg_has_role($1, $2, 'MEMBER')", AppRole, RelayRole).Scan(&user, &both); err != nil {
		return plain(err)
	}
	switch {
	case user != role:
		return fmt.Errorf("the connection does not act as %s: connect to the server itself, or to a pooler that keeps sessions", role)
	case both:
		return fmt.Errorf("producers could act as the relay: REVOKE %s FROM %s, and from what that is a member of", RelayRole, AppRole)
	}
	var version int
	if err := pool.QueryRow(ctx, "SELECT evidence.migrated()").Scan(&version); err != nil {
		return plain(err)
	}
	if steps, err := migration.Load(schemaFiles); err != nil || version < len(steps) {
		return errors.Join(err, fmt.Errorf("the outbox has schema %d, this program wants %d: run agentmbx evidence migrate", version, len(steps)))
	}
	return nil
}

// Ready makes sure that the outbox answers, and of the role.
func (o *Outbox) Ready(ctx context.Context) error { return ready(ctx, o.pool, RelayRole) }

// Close closes the connections.
func (o *Outbox) Close() error {
	o.pool.Close()
	return nil
}

func (o *Outbox) now() time.Time {
	if o.Now != nil {
		return o.Now()
	}
	return time.Now()
}

// one is the answer of a function to one value.
func one[T any](ctx context.Context, q interface {
	QueryRow(ctx context.Context, sql string, args ...any) pgx.Row
}, query string, args ...any) (v T, err error) {
	err = q.QueryRow(ctx, query, args...).Scan(&v)
	return v, plain(err)
}

// ms is a time as outboxes have it.
func ms(t time.Time) time.Time { return t.UTC().Truncate(time.Millisecond) }
