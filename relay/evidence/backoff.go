package evidence

import (
	"math/rand/v2"
	"time"

	"github.com/agentmbx/agentmbx/relay/backoff"
)

const (
	firstBackoff = time.Second
	maxBackoff   = time.Minute
)

// Backoff is how long an event waits after so many attempts: a random time between
// half of 1 s, 2 s, 4 s and on, and all of it; never over a minute. The jitter keeps
// relays that failed together from retrying together.
func Backoff(attempts int) time.Duration {
	limit := backoff.Double(firstBackoff, maxBackoff, max(attempts, 1)-1)
	return limit/2 + rand.N(limit/2+1)
}
