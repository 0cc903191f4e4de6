package evidence

import (
	"math/rand/v2"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/backoff"
)

const (
	firstBackoff = time.Second
	maxBackoff   = time.Minute
)

// Backoff returns the wait after a number of attempts. The upper bound starts at one second
// and doubles up to a minute, and the result is random between half of that and all of it.
// The jitter keeps relays that failed together from retrying together.
func Backoff(attempts int) time.Duration {
	limit := backoff.Double(firstBackoff, maxBackoff, max(attempts, 1)-1)
	return limit/2 + rand.N(limit/2+1)
}
