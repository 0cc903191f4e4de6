package relay_test

import (
	"encoding/binary"
	"testing"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// When one name fills the enrolment limit, requests by that name fail but requests by key
// work. A new key is refused, and an enrolled one can enrol again.
func TestHundredThousandOfOneName(t *testing.T) {
	t.Parallel()
	if testkit.RaceDetector {
		t.Skip("single goroutine, and too slow under the race detector")
	}
	r := newRig(t, limits(func(l *relay.Limits) {
		if testing.Short() {
			l.Enrolments = 5000
		}
	}))
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	want := int(r.Limits.Enrolments)
	for n := 2; n < want; {
		testkit.Succeeds(t, "enrol a thousand", r.Store.Update(t.Context(), func(tx store.Tx) error {
			for end := min(n+1000, want); n < end; n++ {
				var key wire.PublicKey
				binary.BigEndian.PutUint64(key[:], uint64(n))
				e := store.Enrolment{Key: key, Name: "Beta", AuthorizedBy: "host-key-challenge", EnrolledAt: t0}
				if err := tx.PutEnrolment(e); err != nil {
					return err
				}
			}
			return nil
		}))
	}
	res, err := r.Relay.PushV1(t.Context(), r.caller(alpha), [][]byte{wireOf(relaytest.Mail(alpha, beta))})
	testkit.Succeeds(t, "v1 push", err)
	testkit.Equal(t, "v1 push by name", res.Error, "recipient host ambiguous")
	r.pushed(alpha, relaytest.Mail(alpha, beta), "accepted")
	if err := r.TryEnrol(alpha, ""); err != nil {
		t.Errorf("a known key: got %v; want it to enrol again", err)
	}
	refused(t, "a new key", r.TryEnrol(wiretest.NewHost("gamma"), ""), relay.Unavailable, "FULL")
}
