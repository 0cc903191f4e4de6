package driver

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/backoff"
)

func TestScheduleIgnoresSlowResponses(t *testing.T) {
	const ms = time.Millisecond
	for _, tc := range []struct {
		name     string
		response time.Duration
		due      []time.Duration // of the second sender
		missed   int64
	}{
		{"fast server", ms, []time.Duration{100 * ms, 300 * ms, 500 * ms, 700 * ms, 900 * ms}, 0},
		{"slow server", 600 * ms, []time.Duration{100 * ms, 300 * ms}, 5},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var due []time.Duration
				var warmed time.Duration
				r := Start(t.Context(), Plan{Senders: 2, Rate: 10, Warmup: 250 * ms, Duration: 800 * ms})
				missed := r.Drive(func() { warmed = time.Since(r.Began) }, func(sender int, at time.Time) bool {
					if sender == 1 {
						due = append(due, at.Sub(r.Began))
					}
					return backoff.Sleep(t.Context(), tc.response) == nil
				})
				if !slices.Equal(due, tc.due) || missed != tc.missed || warmed != 250*ms {
					t.Errorf("got %v, %d missed, warm after %v; want %v, %d, 250ms", due, missed, warmed, tc.due, tc.missed)
				}
			})
		})
	}
}
