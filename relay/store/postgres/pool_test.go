package postgres

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/evidence/postgres/postgrestest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// asAdmin runs statements in the database as the superuser. It replaces {owner} with its owner.
func (d database) asAdmin(t *testing.T, statements string) {
	server := postgrestest.Shared(t)
	server.Exec(t, server.AdminDSN(d.name), strings.ReplaceAll(statements, "{owner}", d.name))
}

func (p *pool) counts() (open, idle int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.open, len(p.idle)
}

// burst runs every kind of work at once, and returns the accepted items and the errors.
func burst(t *testing.T, s *Store, name string) (accepted []string, err error) {
	var mu sync.Mutex
	var calls sync.WaitGroup
	start := func(do func() error) {
		calls.Go(func() {
			failure := do()
			mu.Lock()
			defer mu.Unlock()
			err = errors.Join(err, failure)
		})
	}
	start(func() error { return s.Copy(t.Context(), filepath.Join(t.TempDir(), "b.db"), sqlite.CopyOptions{}) })
	start(func() error { return s.Check(t.Context()) })
	start(func() error { return s.CheckLogin(t.Context()) })
	for i := range 20 {
		start(func() error { return readInfo(t.Context(), s) })
		start(func() error {
			id := fmt.Sprint(name, "-", i)
			err := s.Update(t.Context(), push(id))
			mu.Lock()
			defer mu.Unlock()
			if err == nil {
				accepted = append(accepted, id)
			}
			return err
		})
	}
	calls.Wait()
	return accepted, err
}

// No call fails at any limit, and after lost connections the store recovers with all its mail.
//
//test:slow
func TestGeneratedConnectionLimits(t *testing.T) {
	t.Parallel()
	server := postgrestest.Shared(t)
	for seed := range uint64(2) {
		random, db, network := rand.New(rand.NewPCG(seed, 0)), newDatabase(t, server), server.Forward(t)
		if seed%2 == 1 {
			network.ChangeProcessIDs()
		}
		r := join(t, network.Via(db.direct))
		var accepted []string
		for round, limit := 0, 5; round < 4; round, limit = round+1, 2+random.IntN(6) {
			db.asAdmin(t, fmt.Sprint("ALTER ROLE {owner} CONNECTION LIMIT ", limit))
			ids, err := burst(t, r.Store, fmt.Sprint("steady", round))
			if err != nil {
				t.Fatalf("seed %d, limit %d: %v", seed, limit, err)
			}
			cut := make(chan struct{})
			time.AfterFunc(time.Duration(random.IntN(20))*time.Millisecond, func() { network.Cut(); close(cut) })
			more, _ := burst(t, r.Store, fmt.Sprint("cut", round)) // any call may fail
			accepted = slices.Concat(accepted, ids, more)
			<-cut
			testkit.WaitUntil(t, "the store recovers", func() bool { return readInfo(t.Context(), r) == nil && r.Problem() == nil })
		}
		stored := queued(t, r)
		if lost := slices.DeleteFunc(accepted, func(id string) bool { return slices.Contains(stored, id) }); len(lost) > 0 {
			t.Errorf("seed %d: lost %q", seed, lost)
		}
		testkit.WaitUntil(t, "all connections are returned", func() bool { open, idle := r.pool.counts(); return open == idle })
	}
}

// A session pooler accepts more clients than it has connections, and makes the others wait.
func TestFullSessionPooler(t *testing.T) {
	if !*pgbouncer {
		t.Skip("requires -pgbouncer")
	}
	t.Parallel()
	server := postgrestest.Shared(t)
	db := newDatabase(t, server)
	r := join(t, server.StartPooler(t, db.name, "pool_mode = session", "default_pool_size = 5").Via(db.direct))
	testkit.WaitUntil(t, "the watcher listens", r.watcher.listening.Load)
	if _, err := burst(t, r.Store, "m"); err != nil {
		t.Error(err)
	}
}

func TestIdleConnectionsAreClosed(t *testing.T) {
	t.Parallel()
	s := open(t, sharedURL(t))
	var conns []*conn
	for range defaultReaders + extraConns {
		c, err := s.pool.acquire(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		conns = append(conns, c)
	}
	c := s.newSession()
	c.timeout = 100 * time.Millisecond
	if err := c.borrow(); !errors.Is(err, store.ErrUnavailable) {
		t.Errorf("past the limit: got %v; want ErrUnavailable", err)
	}
	for _, c := range conns {
		s.pool.release(c)
	}
	s.pool.maintain(time.Now().Add(2 * idleConn))
	if left := slices.DeleteFunc(conns, (*conn).IsClosed); len(left) != keptConns {
		t.Errorf("%d connections are open; want %d", len(left), keptConns)
	}
}

func TestRotatedPassword(t *testing.T) {
	t.Parallel()
	server := postgrestest.Shared(t)
	db, network := newDatabase(t, server), server.Forward(t)
	o := testOptions(network.Via(db.direct))
	var current atomic.Pointer[string]
	current.Store(&o.URL)
	o.CurrentURLs = func() (string, string) { return *current.Load(), "" }
	r := joinWith(t, o)
	db.asAdmin(t, "ALTER ROLE {owner} PASSWORD 'rotated-secret'")
	if accepted, err := burst(t, r.Store, "old"); len(accepted) != 20 {
		t.Errorf("with the open connections: %v", err)
	}
	testkit.WaitUntil(t, "a login is rejected", func() bool { return errors.Is(r.CheckLogin(t.Context()), ErrRejected) })
	for i, url := range []string{network.Via(server.DSN(db.name, "rotated-secret", db.name)), "", "postgres://u:rotated-secret", network.Via(newDatabase(t, server).direct)} {
		current.Store(&url)
		network.Cut()
		testkit.WaitUntil(t, "there is a new connection", func() bool { return readInfo(t.Context(), r) == nil })
		update(t, r, push(fmt.Sprint(i)))
	}
	if !r.logged("another server or database") || r.logged("rotated-secret") {
		t.Error("the log omits the changed database, or shows the password")
	}
}
