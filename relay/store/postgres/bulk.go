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
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// withConn runs fn on a new connection. It converts the driver's errors.
func withConn(ctx context.Context, url string, fn func(c *pgx.Conn) error) error {
	config, _, err := parseURL(url)
	if err != nil {
		return err
	}
	c, err := pgx.ConnectConfig(ctx, config)
	if err != nil {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		return translateError(err)
	}
	defer closeConn(c.PgConn())
	return useConn(ctx, c, fn)
}

// useConn runs fn on c, and converts those of its errors that come from the driver.
func useConn(ctx context.Context, c *pgx.Conn, fn func(c *pgx.Conn) error) error {
	err := fn(c)
	fromDriver := c.IsClosed() || errors.As(err, new(*net.OpError)) || errors.As(err, new(*pgconn.PgError))
	if !fromDriver || isOutage(err) {
		return err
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
	_, err := c.Exec(ctx, bulkSettings)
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

// withSnapshot runs fn on one snapshot of the store.
func (s *Store) withSnapshot(ctx context.Context, fn func(c *pgx.Conn) error) error {
	return s.viewUnlimited(ctx, idleCopy, func(v *viewer) error { return useConn(ctx, v.borrowed.Conn, fn) })
}

// errSilentReplica means that a replica has neither stopped nor renewed its entry. It was
// killed, or it is running and could not write during an outage.
var errSilentReplica = errors.New("a replica may be running")

// renewalWait is how long a running replica needs to renew its entry after an outage.
const renewalWait = 5 * time.Second

// excludeReplicas takes the write lock until the transaction ends, and outdates all caches.
// It returns ErrLive while a replica is running, and otherwise may return errSilentReplica.
func excludeReplicas(ctx context.Context, c *pgx.Conn) error {
	if _, err := c.Exec(ctx, "UPDATE writer SET commits = commits + 1, stamp = $1, hosts_stamp = $2", rand.Int64(), rand.Int64()); err != nil {
		return err
	}
	var live, all int
	err := c.QueryRow(ctx, "SELECT count(*) FILTER (WHERE expires > "+nowMillis+"), count(*) FROM entries WHERE kind = $1", store.EntryReplica).Scan(&live, &all)
	switch {
	case live > 0:
		return fmt.Errorf("%w: %s", ErrLive, display.Advice(
			fmt.Sprintf("stop all replicas (%d running) and try again; after killing one, wait a few seconds", live),
			"to restore or rekey on Railway, see docs/operate/replicas.md#on-railway"))
	case all > 0:
		return errSilentReplica
	}
	return err
}
