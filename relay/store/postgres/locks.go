package postgres

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
)

// Values of application_name, from which a waiting process learns what holds a lock.
const (
	writerName = "agentmbx relay writer"
	copyName   = "agentmbx relay copy"
	// A Transfer with a guard is named transferPrefix and an ID. The guard adds guardSuffix.
	transferPrefix = copyName + " "
	guardSuffix    = " guard"
)

// selectLockHolder finds the oldest transaction that has a lock which blocks writers, and is
// not itself waiting for one. It reads no table of the store, because any may be locked. The
// last column is true for a writer that keeps the server waiting, and a transfer whose guard has ended.
var selectLockHolder = fmt.Sprintf(`SELECT pid, application_name,
		coalesce(application_name = '%[1]s' AND backend_xid IS NOT NULL AND wait_event_type = 'Client'
			AND greatest(state_change, query_start) < now() - interval '%[2]d ms', false)
		OR starts_with(application_name, '%[3]s')
			AND NOT EXISTS (SELECT FROM pg_stat_activity g WHERE g.application_name = a.application_name || '%[4]s')
	FROM pg_stat_activity a WHERE datname = current_database() AND coalesce(xact_start < now() - interval '%[2]d ms', true)
	AND pid IN (SELECT pid FROM pg_locks GROUP BY pid HAVING bool_and(granted) AND bool_or(locktype = 'advisory' AND objid = %[5]d
		OR mode NOT IN ('AccessShareLock', 'ShareUpdateExclusiveLock')
			AND relation IN (SELECT oid FROM pg_class WHERE relkind = 'r' AND relnamespace = to_regnamespace('%[6]s'))))
	ORDER BY 3 DESC, xact_start LIMIT 1`, writerName, idleWriter.Milliseconds(), transferPrefix, guardSuffix, migrationLock, schema)

// lockHolder is a session that blocks writers.
type lockHolder struct {
	pid     int32 // 0 if there is none
	process string
	frozen  bool
}

func findLockHolder(ctx context.Context, c *pgx.Conn) (h lockHolder, err error) {
	var application string
	if err = c.QueryRow(ctx, selectLockHolder).Scan(&h.pid, &application, &h.frozen); errors.Is(err, pgx.ErrNoRows) {
		return h, nil
	}
	h.process = "another program" // /readyz shows this in public, so it omits other names
	if application == writerName {
		h.process = "a replica or an admin command"
	} else if strings.HasPrefix(application, copyName) {
		h.process = "a restore, rekey or migration"
	}
	return h, err
}

func (h lockHolder) String() string {
	return fmt.Sprintf("session %d (%s) holds a lock: wait for it, or roll it back with SELECT pg_terminate_backend(%[1]d)", h.pid, h.process)
}

// LockHolder describes the session that has been blocking writes to the store, or returns "".
func LockHolder(ctx context.Context, url string) (text string, err error) {
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	err = withConn(ctx, url, func(c *pgx.Conn) error {
		h, err := findLockHolder(ctx, c)
		if h.pid != 0 {
			text = h.String()
		}
		return err
	})
	return text, err
}

// handleLockTimeout ends the session that holds the lock if its process is frozen. It returns
// errLocked, with the session's ID if possible. c must have no open transaction.
func handleLockTimeout(ctx context.Context, c *pgx.Conn, log *slog.Logger) error {
	h, err := findLockHolder(ctx, c)
	if err != nil {
		return fmt.Errorf("%w (the search for it failed: %v)", errLocked, translateError(err))
	} else if h.pid == 0 {
		return errLocked
	}
	if h.frozen {
		if _, err := c.Exec(ctx, "SELECT pg_terminate_backend($1)", h.pid); err != nil {
			h.process += " that does not respond"
			log.Warn("cannot end the database session of an unresponsive process", "session", h.pid, "err", translateError(err))
		} else {
			log.Warn("ended the database session of an unresponsive process that held the write lock", "session", h.pid, "process", h.process)
		}
	}
	return tables.Tag(unavailableError(h.String()), errLocked)
}

// withLocks runs lock and then fn in a write transaction. It waits for the locks for long
// enough to outlast a frozen holder, and then returns errLocked. The server ends the
// transaction if it is idle for idleGuard.
func withLocks(ctx context.Context, c *pgx.Conn, log *slog.Logger, lock, fn func() error) error {
	for deadline := time.Now().Add(idleGuard + 2*lockWait); ; {
		locked := false
		err := inTransaction(ctx, c, beginWrite, func() error {
			if _, err := c.Exec(ctx, localSettings(idleLimit(idleGuard), timeout("lock_timeout", lockWait))); err != nil {
				return err
			}
			if err := lock(); err != nil {
				return err
			}
			locked = true
			if _, err := c.Exec(ctx, "SET LOCAL lock_timeout = 0"); err != nil {
				return err
			}
			return fn()
		})
		if locked || !hasCode(err, codeLockNotAvailable) {
			return err
		}
		err = handleLockTimeout(ctx, c, log)
		if time.Now().After(deadline) {
			return err
		}
	}
}

// startGuard opens a second session that shows that this process is alive, until ctx ends.
// The server ends it if the process is silent for idle. No timeout suits a Transfer's own
// session, which waits during long local work and may freeze in the middle of a COPY.
func startGuard(ctx context.Context, config *pgx.ConnConfig, name string, idle time.Duration) error {
	starting, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	c, err := pgx.ConnectConfig(starting, config)
	if err != nil {
		return translateError(err)
	}
	_, err = c.Exec(starting, beginWrite+"; "+localSettings(setting("application_name", name+guardSuffix), idleLimit(idle), noTransactionTimeout))
	go func(err error) {
		defer closeConn(c.PgConn())
		for err == nil { // after an error, a waiting process may roll the transfer back
			select {
			case <-time.After(idle / 10):
				_, err = c.Exec(ctx, "SELECT")
			case <-ctx.Done():
				return
			}
		}
	}(err)
	return translateError(err)
}

// guardTransaction lets a waiting process end c's transaction if this process freezes. If
// there is no connection for a guard, the waiting process can only name the session.
func guardTransaction(ctx context.Context, c *pgx.Conn, idle time.Duration, log *slog.Logger) error {
	name := transferPrefix + rand.Text()
	if err := startGuard(ctx, c.Config(), name, idle); err != nil {
		log.Warn("cannot open a second database connection; if this process freezes, you must end its session yourself", "err", err)
		name = copyName
	}
	_, err := c.Exec(ctx, localSettings(setting("application_name", name), idleLimit(0)))
	return err
}
