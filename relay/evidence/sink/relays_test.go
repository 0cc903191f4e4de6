package sink_test

import (
	"context"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/google/uuid"

	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/evidence/file"
	"github.com/agentmbx/agentmbx/relay/evidence/sink"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// counting counts how often the sink receives each event.
type counting struct {
	*sink.SQLite
	mu    sync.Mutex
	given map[uuid.UUID]int
}

func (c *counting) Write(ctx context.Context, events []evidence.Event) (map[int]error, error) {
	c.mu.Lock()
	for _, e := range events {
		c.given[e.ID]++
	}
	c.mu.Unlock()
	return c.SQLite.Write(ctx, events)
}

// Three relays on one outbox deliver every event exactly once.
func TestThreeRelays(t *testing.T) {
	const n = 600
	dir := t.TempDir()
	to := &counting{SQLite: openSQLite(t, filepath.Join(dir, "sink.db")), given: map[uuid.UUID]int{}}
	var total atomic.Int64
	var relays []*evidence.Relay
	for i := range 3 {
		box, err := file.Open(t.Context(), filepath.Join(dir, "outbox.db"))
		testkit.NoError(t, err)
		defer box.Close()
		if i == 0 {
			testkit.NoError(t, box.Touch(t.Context(), org, "s", 1))
			events := make([]evidence.Event, n)
			for j := range events {
				events[j] = event(t, j+1, "s")
			}
			_, err := box.Put(t.Context(), events)
			testkit.NoError(t, err)
		}
		relays = append(relays, evidence.New(evidence.Options{Outbox: box, Sink: to, BatchSize: 10}))
	}
	var all sync.WaitGroup
	for _, r := range relays {
		all.Go(func() {
			for {
				b, err := r.Once(t.Context())
				if err != nil {
					t.Error(err)
				}
				if err != nil || b.Claimed == 0 {
					return
				}
				total.Add(int64(b.Delivered))
			}
		})
	}
	all.Wait()
	if len(to.given) != n || total.Load() != n {
		t.Errorf("got %d events, delivered %d times; want %d, once each", len(to.given), total.Load(), n)
	}
	for id, times := range to.given {
		if times != 1 {
			t.Errorf("%s was given to the sink %d times", id, times)
		}
	}
}
