// Package postgres implements the evidence outbox in PostgreSQL. An application writes
// events in the transaction that changes its own data (see [Write]), and any number of
// relays deliver them (see [Open]).
//
// Producers use the role ibex_app and relays use ibex_evidence_relay. Each may call
// certain functions in the schema evidence, and neither has privileges on a table.
// [Migrate] creates the schema and the roles.
//
// The package keeps no session state: roles, settings and locks last for one transaction,
// and statements are unnamed. It therefore works through PgBouncer in transaction mode.
//
// # Schema
//
// The tables of the schema evidence are:
//
//   - outbox: one row for each event. Delivered events stay until they are pruned, and
//     their IDs are forgotten with them.
//   - sessions: each session's version and when it was deleted. Deleted sessions stay.
//   - tallies: each statement's change to the number of events in each state. Relays sum
//     them. A single counter would make producers wait for each other's transactions.
//   - event_types: the types that put accepts, as of the latest migration run.
//   - migrations: the schema steps that were applied, and when.
//
// Producers may call put, touch and tombstone. These run as ibex_evidence_writer, which
// row-level security limits to the organization in app.org_id. Relays may call claim,
// fence, finish, recover, counts, poisoned, requeue, discard, replay and prune. These run
// as ibex_evidence_owner, which owns the tables.
package postgres

import (
	"context"
	"time"

	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/internal/pgdriver"
)

// Roles to grant to login roles. Migrate creates them without LOGIN.
const (
	RelayRole = "ibex_evidence_relay"
	AppRole   = "ibex_app"
)

// Outbox is a relay's view of the outbox. It is safe for concurrent use.
type Outbox struct {
	Now func() time.Time // nil means time.Now; set before the first call

	pool *rolePool
}

var (
	_ evidence.Outbox     = (*Outbox)(nil)
	_ evidence.Maintainer = (*Outbox)(nil)
	_ evidence.Replayer   = (*Outbox)(nil)
)

// Open connects to the outbox. The login role must be a member of [RelayRole].
// Errors contain no part of the DSN.
func Open(ctx context.Context, dsn string) (*Outbox, error) {
	return OpenRotating(ctx, func() string { return dsn })
}

// OpenRotating is like [Open], but takes the user and password from dsn before each new
// connection. dsn must be safe for concurrent use.
func OpenRotating(ctx context.Context, dsn func() string) (*Outbox, error) {
	pool, err := connect(ctx, dsn, RelayRole)
	if err != nil {
		return nil, err
	}
	return &Outbox{pool: pool}, nil
}

// CheckDSN returns an error if dsn is invalid. It does not connect.
func CheckDSN(dsn string) error {
	_, err := pgdriver.ParseDSN(dsn)
	return err
}

// Ready checks the connection, the roles and the schema version.
func (o *Outbox) Ready(ctx context.Context) error { return o.pool.checkReady(ctx) }

// Close closes the connections.
func (o *Outbox) Close() error {
	o.pool.conns.Close()
	return nil
}
