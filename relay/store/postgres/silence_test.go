package postgres

//test:file slow realclock

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/agentmbx/agentmbx/relay/evidence/postgres/postgrestest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// openBehindNetwork opens a store through a forwarder. Only the check of silent connections has
// its usual limit, so no timeout of the server ends a session or a wait for the lock.
func openBehindNetwork(t *testing.T) (*Store, *postgrestest.Forwarder, database) {
	server := postgrestest.Shared(t)
	db, network := newDatabase(t, server), server.Forward(t)
	if *pgbouncer {
		network = server.StartPooler(t, db.name, "default_pool_size = 20").Forward(t)
	}
	s := open(t, network.Via(db.direct))
	s.pool.silence.mu.Lock()
	s.pool.silence.maxSilence = maxSilence
	s.pool.silence.mu.Unlock()
	update(t, s, push("before"))
	return s, network, db
}

func wantQueued(t *testing.T, s *Store, want ...string) {
	t.Helper()
	if got := queued(t, s); !slices.Equal(got, want) {
		t.Errorf("got %q; want %q", got, want)
	}
	testkit.NoError(t, s.Check(t.Context()))
}

func TestNoCallFailsOnConnectionsThatDiedWhileIdle(t *testing.T) {
	t.Parallel()
	s, network, _ := openBehindNetwork(t)
	network.Silence()
	update(t, s, push("after"))
	network.Silence()
	wantQueued(t, s, "before", "after")
}

func TestConnectionDiesInACommit(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name string
		lost int // bytes of the request
		want []string
	}{
		{"the request is lost", math.MaxInt, []string{"before", "other", "after"}},
		{"the request is cut short", 60, []string{"before", "other", "after"}},
		{"the response is lost", 0, []string{"before", "unknown", "other", "after"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			s, network, db := openBehindNetwork(t)
			err := s.Update(t.Context(), func(tx store.Tx) error {
				err := push("unknown")(tx)
				network.SilenceAt(commitText(), tt.lost)
				return err
			})
			if want := fmt.Sprintf("%v: %v", store.ErrUnknownOutcome, errDeadConn); !errors.Is(err, store.ErrUnknownOutcome) || err.Error() != want {
				t.Fatalf("got %v; want %s", err, want)
			}
			update(t, open(t, db.direct), push("other")) // the dead session no longer holds the lock
			update(t, s, push("after"))
			wantQueued(t, s, tt.want...)
		})
	}
}

// commitText returns what a request with a COMMIT contains: the text, or the prepared statement's name.
func commitText() string {
	if *pgbouncer {
		return "COMMIT\x00"
	}
	return (&conn{statements: map[string]*statement{}}).statementFor(request{sql: "COMMIT"}).name
}

// The server gives the lock to a session whose client never receives the response.
func TestConnectionDiesWhileTakingTheLock(t *testing.T) {
	t.Parallel()
	s, network, _ := openBehindNetwork(t)
	network.SilenceAt("", 0)
	update(t, s, push("after"))
	wantQueued(t, s, "before", "after")
}

// longPause outlasts the time in which a dead connection is found.
const longPause = maxSilence + 4*poolTick

func TestSlowWorkIsNotCut(t *testing.T) {
	t.Parallel()
	const slowCommit = `CREATE FUNCTION stall() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(%f); RETURN NULL; END';
		CREATE CONSTRAINT TRIGGER stall AFTER INSERT ON ` + schema + `.items INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION stall()`
	for name, slowDown := range map[string]func(*testing.T, database){
		"a slow commit": func(t *testing.T, db database) { db.asAdmin(t, fmt.Sprintf(slowCommit, longPause.Seconds())) },
		"a wait for the lock": func(t *testing.T, db database) {
			holder := testkit.Must(pgconn.Connect(t.Context(), db.direct))
			testkit.NoError(t, holder.Exec(t.Context(), "BEGIN; "+proxiedSettings+"; "+lockWriter).Close())
			time.AfterFunc(longPause, func() { closeConn(holder) })
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, _, db := openBehindNetwork(t)
			slowDown(t, db)
			update(t, s, push("slow"))
			wantNoReset(t, s)
			wantQueued(t, s, "before", "slow")
		})
	}
}

func wantNoReset(t *testing.T, s *Store) {
	t.Helper()
	s.pool.mu.Lock()
	defer s.pool.mu.Unlock()
	testkit.Equal(t, "times that the connections were replaced", s.pool.generation, 0)
}

func TestSlowUploadIsNotCut(t *testing.T) {
	t.Parallel()
	s, network, _ := openBehindNetwork(t)
	update(t, s, func(tx store.Tx) error {
		err := tx.SetState("large", bytes.Repeat([]byte("1"), 2<<20)) // it is sent with the COMMIT
		network.SetDelay(longPause)
		time.AfterFunc(poolTick, func() { network.SetDelay(0) }) // for the checks
		return err
	})
	wantNoReset(t, s)
}

func TestStalledDialsMakeWayForANewOne(t *testing.T) {
	t.Parallel()
	s, network, _ := openBehindNetwork(t)
	s.pool.endpoint.config.ConnectTimeout = time.Hour
	earlier := network.Begun()
	network.SetDelay(time.Hour)
	s.pool.reset()
	var callers sync.WaitGroup
	defer callers.Wait()
	for range defaultReaders + extraConns {
		callers.Go(func() {
			c, err := s.pool.acquire(t.Context())
			if err != nil {
				t.Error(err)
				return
			}
			s.pool.release(c)
		})
	}
	testkit.WaitUntil(t, "attempts to connect fill the pool", func() bool {
		s.pool.mu.Lock()
		defer s.pool.mu.Unlock()
		return !s.pool.canDial()
	})
	testkit.WaitUntil(t, "the forwarder holds back their first packets", func() bool { return network.Begun()-earlier >= int64(s.pool.limit) })
	network.SetDelay(0)
}
