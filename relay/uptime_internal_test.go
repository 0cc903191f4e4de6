package relay

import (
	"math/rand/v2"
	"testing"
	"time"
)

// Over years of daily outages, the bounded timeline never counts an outage as absence, and
// stays close to the exact one.
func TestTimelineOfManyOutages(t *testing.T) {
	t.Parallel()
	const day = 24 * time.Hour
	random := rand.New(rand.NewPCG(1, 2))
	now := time.Unix(1e9, 0)
	var bounded, exact timeline
	for i := range 1500 {
		now = now.Add(day)
		from := now.Add(-time.Duration(1+random.IntN(1800)) * time.Second)
		bounded.exclude(from, now)
		exact.Gaps = append(exact.Gaps, gap{from, now})
		since := now.Add(-time.Duration(random.IntN(365)) * day)
		if delay := exact.cutoff(since).Sub(bounded.cutoff(since)); delay < 0 || delay > 3*day || len(bounded.Gaps) > maxGaps {
			t.Fatalf("day %d: got a delay of %s with %d gaps; want 0 to 3 days", i, delay, len(bounded.Gaps))
		}
	}
}
