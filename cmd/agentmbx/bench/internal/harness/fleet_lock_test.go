package harness

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// The replicas respond to the first reading only when each has received its request and the measured work has begun.
func TestSlowReplicasDoNotDelayTheMeasurementOfTheLock(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var arrivals atomic.Int64
	allArrived := make(chan struct{})
	arrive := func(ctx context.Context) error {
		if arrivals.Add(1) == fleetReplicas+1 {
			close(allArrived)
		}
		select {
		case <-allArrived:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	var addresses []string
	for range fleetReplicas {
		var readings atomic.Int64
		replica := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if arrive(r.Context()) == nil {
				n := readings.Add(1)
				fmt.Fprintf(w, "agentmbx_write_lock_held_seconds_total %d\nagentmbx_write_lock_round_trips_total %d\n", n, 150*n)
				fmt.Fprintf(w, "agentmbx_commit_calls_count %d\nagentmbx_commit_calls_sum %d\n", 100*n, 400*n)
			}
		}))
		t.Cleanup(replica.Close)
		addresses = append(addresses, replica.Listener.Addr().String())
	}
	r := &fleetRun{bench: &bench{options: options{replicas: true}, progress: io.Discard}}
	r.addresses.Store(&addresses)

	testkit.NoError(t, r.measureLock(ctx, func() error { return arrive(ctx) }))
	figures := map[string]float64{}
	for _, f := range r.report.Fleet {
		figures[f.Name] = f.Value
	}
	for name, want := range map[string]float64{"lock held for a commit": 10, "locked round trips for a commit": 1.5, "requests in a commit": 4} {
		testkit.Equal(t, name, figures[name], want)
	}
}
