package backupjobs

import (
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestSpaceHoldEndsByItself(t *testing.T) {
	var h spaceHold
	start := time.Unix(1_800_000_000, 0)
	isHeld := func(after time.Duration) bool { return h.heldSize(start.Add(after)) > 0 }
	testkit.Equal(t, "at first", isHeld(0), false)
	h.acquire(start, 1)
	testkit.Equal(t, "during a plan", isHeld(time.Minute), true)
	h.release(time.Time{})
	testkit.Equal(t, "after it", isHeld(time.Minute), false)

	h.acquire(start, 1)
	h.release(start.Add(retryTime))
	testkit.Equal(t, "after a refusal", isHeld(retryTime-time.Second), true)
	testkit.Equal(t, "once the operator has given up", isHeld(retryTime), false)
	testkit.Equal(t, "with the clock set back", isHeld(-time.Hour), false)

	h.acquire(start.Add(longestHold), 1)
	testkit.Equal(t, "after a pause", isHeld(longestHold+time.Minute), true)
	h.release(time.Time{})

	var free time.Duration
	for at := holdPeriod; at < 4*holdPeriod; at += time.Minute {
		h.acquire(start.Add(at), 1)
		h.release(start.Add(at + retryTime))
		if !isHeld(at) {
			free += time.Minute
		}
	}
	testkit.Equal(t, "time for backups in three hours of refusals", free, 3*(holdPeriod-longestHold))
}
