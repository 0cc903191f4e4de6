package service_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/internal/admintest"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// backlogStore has more outdated dedup rows than a test could write.
type backlogStore struct {
	store.Store
	rows     int
	stuck    bool   // Forget removes nothing
	onSearch func() // called for each round of a sweep; the rows are hidden while it is nil
}

type backlogReader struct {
	store.Reader
	s        *backlogStore
	searched *bool
}

type backlogTx struct {
	store.Tx
	s *backlogStore
}

func (s *backlogStore) View(ctx context.Context, fn func(store.Reader) error) error {
	if s.onSearch == nil {
		return s.Store.View(ctx, fn)
	}
	searched := false
	err := s.Store.View(ctx, func(r store.Reader) error { return fn(backlogReader{r, s, &searched}) })
	if searched {
		s.onSearch()
	}
	return err
}

func (s *backlogStore) Update(ctx context.Context, fn func(store.Tx) error) error {
	if s.onSearch == nil {
		return s.Store.Update(ctx, fn)
	}
	return s.Store.Update(ctx, func(tx store.Tx) error { return fn(backlogTx{tx, s}) })
}

func (r backlogReader) Prunable(_ time.Time, limit int) ([]store.DedupKey, error) {
	*r.searched = true
	return make([]store.DedupKey, min(limit, r.s.rows)), nil
}

func (tx backlogTx) Forget(rows []store.DedupKey, _ time.Time) (int64, error) {
	if tx.s.stuck {
		return 0, nil
	}
	tx.s.rows -= len(rows)
	return int64(len(rows)), nil
}

func newBacklogRig(t *testing.T) (*rig, *backlogStore) {
	s := &backlogStore{rows: 1_000_000}
	withoutJumps := func(o *service.Options) {
		o.Since = func() time.Duration { return o.Now().Sub(admintest.Start) }
	}
	return newRigWithRelay(t, func(o *relay.Options) { s.Store, o.Store = o.Store, s }, withoutSchedules, withoutJumps), s
}

func TestSweepThatFallsBehind(t *testing.T) {
	t.Parallel()
	r, backlog := newBacklogRig(t)
	// A round of 10,000 rows takes five minutes, so a sweep removes 20,000.
	runSweeps := func(n int, arrivals int64) {
		t.Helper()
		backlog.onSearch = func() {
			r.Update(func(tx store.Tx) error {
				return tx.AddRollup(store.Rollup{Step: time.Minute, At: r.Now().Truncate(time.Minute), Minutes: 1, Stats: store.Stats{Accepted: arrivals / 2}})
			})
			r.Clock.Advance(relay.SweepEvery / 2)
		}
		for range n {
			testkit.Contains(t, "the run", r.MustRunJob(admin.JobSweep, nil).Detail, "20000 dedup rows pruned; the next sweep continues")
		}
		backlog.onSearch = nil
		testkit.NoError(t, r.Relay.WriteHeartbeat(t.Context()))
	}
	runSweeps(8, 18_000)
	r.wantConditions() // a long catch-up
	runSweeps(5, 22_000)
	r.wantConditions()
	runSweeps(1, 22_000)
	r.monitor()
	r.wantAlerts(t, "after an hour", "degraded sweep-behind: the sweep removes old rows more slowly than new ones arrive, "+
		"so the store keeps growing: the last 6 sweeps did not finish, and their backlog grew by 12000 rows")
	runSweeps(1, 10_000)
	r.wantConditions("sweep-behind") // one good sweep has not made up for them
	runSweeps(1, 10_000)
	r.wantConditions()
}

func TestSweepThatMakesNoProgress(t *testing.T) {
	t.Parallel()
	r, backlog := newBacklogRig(t)
	rounds := 0
	backlog.stuck, backlog.onSearch = true, func() { rounds++ }
	for range 6 {
		r.MustRunJob(admin.JobSweep, nil)
	}
	testkit.Equal(t, "rounds", rounds, 6)
	r.wantConditions("sweep-behind")
	backlog.stuck, backlog.rows = false, 25_000
	r.MustRunJob(admin.JobSweep, nil)
	testkit.Equal(t, "rows left", backlog.rows, 0)
	r.wantConditions()
}

func TestLongSweepStops(t *testing.T) {
	t.Parallel()
	r, backlog := newBacklogRig(t)
	ctx, cancel := context.WithCancel(t.Context())
	backlog.onSearch = cancel
	if result, err := r.Relay.Sweep(ctx); !errors.Is(err, context.Canceled) || result.Pruned > 0 {
		t.Errorf("at shutdown: got %+v, %v; want it to stop at once", result, err)
	}
	backlog.onSearch = func() {
		r.Update(func(tx store.Tx) error {
			return store.SetStateJSON(tx, state.ClockJump, map[string]any{"since": r.Now()})
		})
	}
	testkit.Equal(t, "pruned until a clock jump", testkit.Must(r.Relay.Sweep(t.Context())).Pruned, 10_000)
	testkit.Equal(t, "pruned after it", testkit.Must(r.Relay.Sweep(t.Context())).Pruned, 0)
}
