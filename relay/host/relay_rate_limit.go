package host

import (
	"cmp"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/agentmbx/agentmbx/relay/client"
)

const (
	rateLimitWindow = time.Minute      // assumed if a 429 has no Retry-After
	rateLimitJitter = 15 * time.Second // keeps the hosts of one address from returning together
)

// rateLimitDelay returns how long to wait after a 429. It does not grow with further refusals:
// hosts that share an address would then leave most of its limit unused.
func rateLimitDelay(status *client.StatusError) time.Duration {
	return min(cmp.Or(status.RetryAfter, rateLimitWindow), client.MaxRetryAfter) + rand.N(rateLimitJitter)
}

// translateSetupError is translateError for a request without which no session opens. After a 429,
// the host waits until the limit allows another.
func (s *session) translateSetupError(err error) error {
	translated := s.translateError(err)
	status, responded := errors.AsType[*client.StatusError](err)
	if failure, ok := errors.AsType[*relayError](translated); ok && responded && failure.rateLimited {
		failure.wait = rateLimitDelay(status)
	}
	return translated
}
