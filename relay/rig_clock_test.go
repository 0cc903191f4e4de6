package relay_test

import (
	"context"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// onClockedStores runs a test on SQLite, where a and b are one relay, and on two replicas. One
// clock drives the relays and the database.
func onClockedStores(t *testing.T, change func(*setup), test func(t *testing.T, a, b *rig)) {
	t.Parallel()
	t.Run("sqlite", func(t *testing.T) {
		t.Parallel()
		r := newRig(t, change)
		test(t, r, r)
	})
	t.Run("postgres", func(t *testing.T) {
		c := newCluster(t)
		clock := testkit.NewClock(c.began)
		start := func() *rig {
			r := c.open(func(s *setup) { s.Now, s.StoreNow = clock.Now, clock.Now }, change)
			r.Clock, r.Options.Store = clock, clockedStore{r.shared, clock}
			r.StartRelay()
			return r
		}
		test(t, start(), start())
	})
}

// clockedStore replaces the time that PostgreSQL reports.
type clockedStore struct {
	*lossyStore
	clock *testkit.Clock
}

func (s clockedStore) View(ctx context.Context, fn func(store.Reader) error) error {
	return s.lossyStore.View(ctx, func(v store.Reader) error { return fn(clockedReader{v, s.clock}) })
}

func (s clockedStore) Update(ctx context.Context, fn func(store.Tx) error) error {
	return s.lossyStore.Update(ctx, func(tx store.Tx) error { return fn(clockedTx{tx, s.clock}) })
}

type clockedReader struct {
	store.Reader
	clock *testkit.Clock
}

func (r clockedReader) Now() (time.Time, error) { return r.clock.Now(), nil }

type clockedTx struct {
	store.Tx
	clock *testkit.Clock
}

func (tx clockedTx) Now() (time.Time, error) { return tx.clock.Now(), nil }
