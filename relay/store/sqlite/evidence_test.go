package sqlite

import (
	"crypto/sha256"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
)

// event is one as the relay writes its own.
func event(about string, at time.Time) store.Evidence {
	return store.Evidence{Org: [16]byte{1}, Aggregate: about, Type: "type", ResourceID: "host", At: at, Digest: sha256.Sum256([]byte("{}")), Payload: "{}"}
}

// eventOf is one with an id of its own.
func eventOf(id string, at time.Time) store.Evidence {
	e := event("about "+id, at)
	sum := sha256.Sum256([]byte(id))
	copy(e.EventID[:], sum[:])
	e.AggregateSeq, e.Class, e.Resource, e.ResourceVersion, e.AvailableAt = 1, "metadata", "session", 1, at
	return e
}

// withState is an event that came to a state at a time.
func withState(e store.Evidence, state string, at time.Time) store.Evidence {
	e.State, e.ClaimedAt, e.DeliveredAt = state, at, time.Time{}
	e.Attempts++
	if state == store.EvidenceDelivered {
		e.DeliveredAt = at
	}
	return e
}
