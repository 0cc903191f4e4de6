// Package pgtest opens relay stores on a real PostgreSQL server, for tests. It skips a
// test as postgrestest.Shared does.
package pgtest

import (
	"context"
	"sync/atomic"
	"testing"

	"github.com/agentmbx/agentmbx/relay/evidence/postgres/postgrestest"
	"github.com/agentmbx/agentmbx/relay/store/postgres"
	"github.com/agentmbx/agentmbx/relay/store/postgres/internal/timeouts"
	"github.com/agentmbx/agentmbx/relay/store/postgres/internal/trips"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// URL returns a new, empty database whose owner is not a superuser.
func URL(t testing.TB) string {
	t.Helper()
	_, url, err := postgrestest.Shared(t).OwnedDatabase(t.Context())
	if err != nil {
		t.Fatalf("create a database: %v", err)
	}
	return url
}

// Open opens or creates a store, and closes it at the end of the test. If o has no URL,
// it uses a new database. The store does not take a pause of the machine for an outage.
func Open(t testing.TB, o postgres.Options) *postgres.Store {
	t.Helper()
	return open(t.Context(), t, o)
}

// CountingStore is a store that counts its round trips.
type CountingStore struct {
	*postgres.Store
	trips atomic.Int64
}

// OpenCounting is like [Open] for a CountingStore.
func OpenCounting(t testing.TB, o postgres.Options) *CountingStore {
	t.Helper()
	if o.URL == "" {
		o.URL = URL(t)
	}
	s := new(CountingStore)
	s.Store = open(trips.With(t.Context(), &s.trips), t, o)
	// The stamp starts at random. A carry out of the heartbeat's bits would empty the cache of hosts, and so add round trips.
	postgrestest.Shared(t).Exec(t, o.URL, "UPDATE agentmbx_relay.writer SET hosts_stamp = (hosts_stamp | 255) + 1")
	return s
}

// RoundTrips runs fn, and returns how many round trips the store's Views and Updates made meanwhile.
// It omits rollbacks, opening connections and the store's background work, so the count is exact.
func (s *CountingStore) RoundTrips(fn func()) int64 {
	before := s.trips.Load()
	fn()
	return s.trips.Load() - before
}

func open(ctx context.Context, t testing.TB, o postgres.Options) *postgres.Store {
	t.Helper()
	o.Create = true
	if o.URL == "" {
		o.URL = URL(t)
	}
	s, err := postgres.Open(timeouts.With(ctx, testkit.Timeout), o)
	if err != nil {
		t.Fatalf("open the PostgreSQL store: %v", err)
	}
	t.Cleanup(func() { _ = s.Close() }) // the test may have closed it
	return s
}
