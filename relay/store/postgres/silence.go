package postgres

import (
	"context"
	"maps"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
)

const (
	// maxSilence is how long a round trip may receive nothing before the server is asked about it.
	maxSilence = 1500 * time.Millisecond
	// confirmAfter is the least time between the two checks that find a connection dead. At the
	// first, a request or a response may be on its way.
	confirmAfter = poolTick / 2
	// checkTimeout limits one check, whose own connection may be dead too.
	checkTimeout = 3 * time.Second
	// slowestUpload, in bytes a second, extends maxSilence for a request that may still be
	// arriving. The server sends nothing meanwhile.
	slowestUpload = 128 << 10
)

var errDeadConn = unavailableError("a connection stopped carrying data: check the network, and any firewall or proxy")

// A connection's session holds an advisory lock on the connection's key, by which a check finds it.
// A process ID would not do: a pooler hides it, and the server reuses it.
const (
	lockSessionKey     = "SELECT FROM pg_advisory_lock(CAST($1 AS bigint))"
	lockTransactionKey = "SELECT FROM pg_advisory_xact_lock(CAST($1 AS bigint))"

	fromKeyHolders = ` FROM (SELECT pid, CAST(classid AS bigint) << 32 | CAST(objid AS bigint) AS key FROM pg_locks
		WHERE locktype = 'advisory' AND objsubid = 1) l JOIN pg_stat_activity USING (pid) WHERE key = ANY (CAST($1 AS bigint[]))`
	waitsForClient = "wait_event_type IS NOT DISTINCT FROM 'Client'"
)

// assignKey gives c a key, unless the server withholds advisory locks. Behind a proxy, each
// transaction must lock the key again.
func (c *conn) assignKey(ctx context.Context) error {
	key, query := 1+rand.Int64N(1<<62), lockSessionKey
	if c.proxied {
		query = lockTransactionKey
	}
	_, err := c.Exec(ctx, query, key)
	if err == nil {
		c.key = key
	} else if !isWithheld(err) {
		return err
	}
	return nil
}

// traffic counts the bytes of a connection.
type traffic struct{ sent, received atomic.Int64 }

// countedConn adds what passes through it to a traffic.
type countedConn struct {
	net.Conn
	*traffic
}

func (c countedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.received.Add(int64(n))
	return n, err
}

// Write counts b first, because it may block.
func (c countedConn) Write(b []byte) (int, error) {
	c.sent.Add(int64(len(b)))
	return c.Conn.Write(b)
}

// sessionState is what the server is doing for a connection.
type sessionState int

const (
	sessionIdle      sessionState = iota // it has no transaction, or is gone
	sessionReceiving                     // its transaction waits for the client
	sessionWorking                       // it runs a statement, or waits for a lock, a disk or a standby
)

// silenceMonitor ends the round trips of dead connections. A timeout cannot distinguish those from slow
// statements, so it asks the server on a new connection. A connection is dead if it receives
// nothing although the server is doing nothing for it. It is safe for concurrent use.
type silenceMonitor struct {
	pool       *pool
	maxSilence time.Duration

	mu    sync.Mutex
	trips map[int64]*watchedTrip // by the connection's key
}

// watchedTrip is a round trip in progress. silenceMonitor.mu guards its fields.
type watchedTrip struct {
	conn       *conn
	cancel     context.CancelCauseFunc
	began      time.Time
	sentBefore int64
	received   int64     // the connection's count at aliveAt
	aliveAt    time.Time // when it last received something, or the server last worked for it
	suspectAt  time.Time // when a check first found no work since then; zero if none has
}

// watch calls cancel with errDeadConn if c turns out to be dead before stop is called.
func (m *silenceMonitor) watch(c *conn, cancel context.CancelCauseFunc) (stop func()) {
	if c.key == 0 {
		return func() {}
	}
	now := time.Now()
	m.mu.Lock()
	defer m.mu.Unlock()
	m.trips[c.key] = &watchedTrip{conn: c, cancel: cancel, began: now, aliveAt: now,
		sentBefore: c.traffic.sent.Load(), received: c.traffic.received.Load()}
	return func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		delete(m.trips, c.key)
	}
}

// findSilent returns the round trips that need a check, by key.
func (m *silenceMonitor) findSilent() map[int64]*watchedTrip {
	m.mu.Lock()
	defer m.mu.Unlock()
	now, silent := time.Now(), map[int64]*watchedTrip{}
	for key, t := range m.trips {
		t.noteTraffic(now)
		if now.Sub(t.aliveAt) >= m.maxSilence {
			silent[key] = t
		}
	}
	return silent
}

func (t *watchedTrip) noteTraffic(now time.Time) {
	if n := t.conn.traffic.received.Load(); n != t.received {
		t.received, t.aliveAt, t.suspectAt = n, now, time.Time{}
	}
}

// check ends the silent round trips whose connections are dead, and their sessions, which may
// hold the write lock. If it cannot ask the server, they keep their own timeouts.
func (m *silenceMonitor) check(ctx context.Context, silent map[int64]*watchedTrip) error {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	began := time.Now()
	return m.withSpareConn(ctx, func(c *pgx.Conn) error {
		states, err := readSessions(ctx, c, slices.Collect(maps.Keys(silent)))
		if err != nil {
			return err
		}
		dead := m.endDeadTrips(silent, states, began)
		if len(dead) == 0 {
			return nil
		}
		m.pool.log.Warn("replacing database connections that stopped carrying data", "dead", len(dead))
		_, err = c.Exec(ctx, "SELECT pg_terminate_backend(pid)"+fromKeyHolders+" AND "+waitsForClient, dead)
		return err
	})
}

// withSpareConn runs fn on a new connection or, if the server refuses that, on one of the pool.
func (m *silenceMonitor) withSpareConn(ctx context.Context, fn func(*pgx.Conn) error) error {
	c, err := m.pool.endpoint.connect(ctx)
	if err == nil {
		defer closeConn(c.PgConn())
		return useConn(ctx, c, fn)
	}
	if serverError(err) == nil {
		return translateError(err)
	}
	borrowed, err := m.pool.acquire(ctx)
	if err != nil {
		return err
	}
	defer m.pool.release(borrowed)
	return useConn(ctx, borrowed.Conn, fn)
}

// readSessions returns the states of the sessions that hold keys. Any other key reads as sessionIdle.
func readSessions(ctx context.Context, c *pgx.Conn, keys []int64) (map[int64]sessionState, error) {
	var standby bool
	if err := c.QueryRow(ctx, "SELECT pg_is_in_recovery()").Scan(&standby); err != nil {
		return nil, err
	}
	if standby { // it does not know the primary's sessions
		return nil, errStandby
	}
	states := map[int64]sessionState{}
	var key int64
	var waits, inTransaction bool
	rows, _ := c.Query(ctx, "SELECT key, "+waitsForClient+", state IS DISTINCT FROM 'idle'"+fromKeyHolders, keys) // ForEachRow returns its error
	_, err := pgx.ForEachRow(rows, []any{&key, &waits, &inTransaction}, func() error {
		switch {
		case !waits:
			states[key] = sessionWorking
		case inTransaction:
			states[key] = sessionReceiving
		}
		return nil
	})
	return states, err
}

// endDeadTrips applies the result of a check, and returns the keys of the connections that it found dead.
func (m *silenceMonitor) endDeadTrips(silent map[int64]*watchedTrip, states map[int64]sessionState, checkBegan time.Time) (dead []int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now()
	for key, t := range silent {
		if m.trips[key] != t {
			continue
		}
		t.noteTraffic(now)
		mayBeUploading := states[key] == sessionReceiving && checkBegan.Sub(t.began) < m.maxSilence+t.uploadTime()
		switch {
		case states[key] == sessionWorking:
			t.aliveAt, t.suspectAt = now, time.Time{}
		case mayBeUploading, t.aliveAt.After(checkBegan):
		case t.suspectAt.IsZero():
			t.suspectAt = now
		case checkBegan.Sub(t.suspectAt) >= confirmAfter:
			t.cancel(errDeadConn)
			delete(m.trips, key)
			dead = append(dead, key)
		}
	}
	return dead
}

// uploadTime returns how long the request may take to reach the server.
func (t *watchedTrip) uploadTime() time.Duration {
	return time.Duration((t.conn.traffic.sent.Load()-t.sentBefore)/slowestUpload) * time.Second
}
