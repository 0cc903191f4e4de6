package alert

import (
	"crypto/rand"
	"sync"

	"github.com/oklog/ulid/v2"
)

// idSource reads the clock under its lock. ulid.Make does not, so concurrent calls break its order.
var idSource = struct {
	sync.Mutex
	millis  uint64
	entropy *ulid.MonotonicEntropy
}{entropy: ulid.Monotonic(rand.Reader, 0)}

// newID returns an ID that sorts after all earlier IDs of this process. Deliveries that are
// due at the same time are sent in ID order.
func newID() string {
	idSource.Lock()
	defer idSource.Unlock()
	idSource.millis = max(idSource.millis, ulid.Now())
	return ulid.MustNew(idSource.millis, idSource.entropy).String()
}
