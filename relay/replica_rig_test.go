package relay_test

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/postgres"
	"github.com/agentmbx/agentmbx/relay/store/postgres/pgtest"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// cluster is a PostgreSQL database for replicas.
type cluster struct {
	t   *testing.T
	url string
	key wire.PrivateKey
	// began is the time on every replica's clock. Different times could fall in different minutes.
	began time.Time
}

func newCluster(t *testing.T) cluster {
	t.Parallel()
	return cluster{t, pgtest.URL(t), testkit.Must(wire.GenerateKey()), time.Now()}
}

// twoReplicas starts two replicas on a new database.
func twoReplicas(t *testing.T, change ...func(*setup)) (a, b *rig) {
	c := newCluster(t)
	return c.start(change...), c.start(change...)
}

// open returns a rig with its own connections and no relay. Its clock is stopped at the
// cluster's start, near the real time that the database uses.
func (c cluster) open(change ...func(*setup)) *rig {
	r := &rig{Rig: relaytest.New(c.t), t: c.t}
	r.Clock.Set(c.began)
	r.Key, r.StoreNow = c.key, nil
	for _, f := range change {
		f(&r.Config)
	}
	r.openDatabase(c.url)
	return r
}

func (r *rig) openDatabase(url string) {
	s := new(lossyStore)
	committed := func(c sqlite.Commit) { s.lockedTrips.Store(max(s.lockedTrips.Load(), int64(c.LockedTrips))) }
	s.CountingStore = pgtest.OpenCounting(r.t, postgres.Options{URL: url, Key: r.Key.Public(), Now: r.StoreNow, SeqNow: r.SeqNow, Committed: committed})
	r.shared, r.Options.Store = s, s
}

func (c cluster) start(change ...func(*setup)) *rig {
	r := c.open(change...)
	r.StartRelay()
	return r
}

// lossyStore can report a successful commit as unknown, and hold the write lock.
type lossyStore struct {
	*pgtest.CountingStore
	loseIn atomic.Int64 // if set to n, the nth commit from now is reported as unknown

	beforeCommit atomic.Pointer[func()] // called once, after the next Update has written
	lockedTrips  atomic.Int64           // the most that a commit has taken
}

func (s *lossyStore) Update(ctx context.Context, fn func(store.Tx) error) error {
	err := s.Store.Update(ctx, func(tx store.Tx) error {
		err := fn(tx)
		if pause := s.beforeCommit.Swap(nil); pause != nil {
			(*pause)()
		}
		return err
	})
	if err == nil && s.loseIn.Add(-1) == 0 {
		return store.ErrUnknownOutcome
	}
	return err
}

// beatAll runs the heartbeat job of each replica.
func beatAll(replicas ...*rig) {
	for _, r := range replicas {
		r.t.Helper()
		testkit.Succeeds(r.t, "heartbeat", r.Relay.WriteHeartbeat(r.t.Context()))
		testkit.Succeeds(r.t, "record stats", r.Relay.RecordStats(r.t.Context()))
	}
}

// ageHeartbeat makes the stored heartbeat as old as a restore or a clock jump would.
func (r *rig) ageHeartbeat(age time.Duration) {
	r.t.Helper()
	testkit.Succeeds(r.t, "set the heartbeat", r.shared.Update(r.t.Context(), func(tx store.Tx) error { return tx.SetHeartbeat(time.Now().Add(-age)) }))
}

// startPoll starts a long poll of h and returns once it is waiting. The returned function
// waits for the poll to end, and fails the test if nothing woke it.
func (r *rig) startPoll(h *wiretest.Host) (result func() (relay.Page, error)) {
	r.t.Helper()
	caller, idle, done := r.caller(h), make(chan struct{}), make(chan struct{})
	ctx, cancel := context.WithTimeout(r.t.Context(), testkit.Timeout)
	var page relay.Page
	var err error
	go func() {
		defer close(done)
		defer cancel()
		page, err = relaytest.PullAndReport(ctx, r.Relay, caller, relay.PullQuery{Wait: time.Hour}, sync.OnceFunc(func() { close(idle) }))
	}()
	select {
	case <-idle:
	case <-done:
		r.t.Fatalf("the poll of %s did not wait: %v", h.Name, err)
	}
	return func() (relay.Page, error) {
		r.t.Helper()
		<-done
		if ctx.Err() == context.DeadlineExceeded {
			r.t.Fatalf("the poll of %s was not woken", h.Name)
		}
		return page, err
	}
}
