package client

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestDelaysGrowAndDiffer(t *testing.T) {
	for _, c := range []struct {
		name        string
		cause       Cause
		first, last [2]time.Duration // the ranges of the delays
	}{
		{"down", Cause{}, [2]time.Duration{1500 * time.Millisecond, 2500 * time.Millisecond}, [2]time.Duration{22 * time.Second, 38 * time.Second}},
		{"busy", Cause{Busy: true}, [2]time.Duration{1500 * time.Millisecond, 2500 * time.Millisecond}, [2]time.Duration{45 * time.Second, 75 * time.Second}},
		{"busy with a short Retry-After", Cause{Busy: true, After: time.Second}, [2]time.Duration{1500 * time.Millisecond, 2500 * time.Millisecond}, [2]time.Duration{3 * time.Second, 5 * time.Second}},
		{"Retry-After", Cause{After: 2 * time.Minute}, [2]time.Duration{2 * time.Minute, 150 * time.Second}, [2]time.Duration{2 * time.Minute, 150 * time.Second}},
	} {
		synctest.Test(t, func(t *testing.T) {
			var b Backoff
			wantDelay := func(what string, within [2]time.Duration) {
				if got := b.Remaining(); got < within[0] || got > within[1] {
					t.Errorf("%s: got %s as the %s delay; want one in %v", c.name, got, what, within)
				}
			}
			seen := map[time.Duration]bool{}
			for range 30 {
				b.Wait(t.Context())
				b.Fail(c.cause)
				seen[b.Remaining()] = true
			}
			wantDelay("last", c.last)
			testkit.Equal(t, "different delays", len(seen) > 25, true)
			before := b.Remaining()
			b.Hurry()
			testkit.Equal(t, c.name+": shortened for a user", b.Remaining() < before, c.cause == Cause{})
			b.Reset()
			b.Fail(c.cause)
			wantDelay("first", c.first)
		})
	}
}
