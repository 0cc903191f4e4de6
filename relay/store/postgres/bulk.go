package postgres

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/agentmbx/agentmbx/relay/store"
)

// withConn runs fn on a new connection. It converts the driver's errors.
func withConn(ctx context.Context, url string, fn func(c *pgx.Conn) error) error {
	config, _, err := parseURL(url)
	if err != nil {
		return err
	}
	c, err := pgx.ConnectConfig(ctx, config)
	if err == nil {
		defer closeConn(c.PgConn())
		err = fn(c)
		if lost := c.IsClosed() || errors.As(err, new(*net.OpError)); !lost && !errors.As(err, new(*pgconn.PgError)) || isOutage(err) {
			return err
		}
	}
	if err != nil && ctx.Err() != nil {
		return ctx.Err()
	}
	return translateError(err)
}

// inTransaction runs fn in a transaction without time limits, and commits it.
func inTransaction(ctx context.Context, c *pgx.Conn, begin string, fn func() error) error {
	if _, err := c.Exec(ctx, begin); err != nil {
		return err
	}
	_, err := c.Exec(ctx, bulkSettings, true)
	if err == nil {
		err = fn()
	}
	if err != nil {
		_, _ = c.Exec(ctx, "ROLLBACK") // if this fails, the connection is closed
		return err
	}
	if _, err = c.Exec(ctx, "COMMIT"); err != nil && begin == beginWrite {
		return fmt.Errorf("%w: %v", store.ErrUnknownOutcome, translateError(err))
	}
	return err
}

const beginWrite = "BEGIN ISOLATION LEVEL READ COMMITTED"

// withSnapshot runs fn on one snapshot of the store, with its own connection.
func (s *Store) withSnapshot(ctx context.Context, fn func(c *pgx.Conn) error) error {
	return s.limitedSnapshot(ctx, idleCopy, fn)
}

// limitedSnapshot has the server end the snapshot if the process neither sends nor reads
// for the given time. Every commit gets slower while an old snapshot is open.
func (s *Store) limitedSnapshot(ctx context.Context, idle time.Duration, fn func(c *pgx.Conn) error) error {
	return withConn(ctx, s.url, func(c *pgx.Conn) error {
		return inTransaction(ctx, c, beginSnapshot, func() error {
			if _, err := c.Exec(ctx, fmt.Sprintf("SELECT set_config('idle_in_transaction_session_timeout', '%d', true), set_config('tcp_user_timeout', '%[1]d', true)",
				idle.Milliseconds())); err != nil {
				return err
			}
			return fn(c)
		})
	})
}

// excludeReplicas takes the write lock until the transaction ends, and outdates all caches.
// It returns ErrLive while a replica is running.
func excludeReplicas(ctx context.Context, c *pgx.Conn) error {
	if _, err := c.Exec(ctx, "UPDATE writer SET commits = commits + 1, stamp = $1, hosts_stamp = $2", rand.Int64(), rand.Int64()); err != nil {
		return err
	}
	var live int
	if err := c.QueryRow(ctx, "SELECT count(*) FROM entries WHERE kind = $1 AND expires > "+nowMillis, store.EntryReplica).Scan(&live); err != nil {
		return err
	}
	if live > 0 {
		return fmt.Errorf("%w: stop all replicas (%d running) and try again; after killing one, wait a few seconds", ErrLive, live)
	}
	return nil
}

// serverChanged reports whether the database is on another server or timeline than a
// replica last saw. It may then have lost commits without a change of the epoch.
func serverChanged(ctx context.Context, c *pgx.Conn) (changed bool, err error) {
	err = c.QueryRow(ctx, "SELECT server IS DISTINCT FROM "+thisServer+" FROM writer").Scan(&changed)
	return changed, err
}
