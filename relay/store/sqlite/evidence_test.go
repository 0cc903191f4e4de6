package sqlite

import (
	"crypto/sha256"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
)

// event returns an event like those that the relay itself records.
func event(about string, at time.Time) store.Evidence {
	return store.Evidence{Org: [16]byte{1}, Aggregate: about, Type: "type", ResourceID: "host", At: at, Digest: sha256.Sum256([]byte("{}")), Payload: "{}"}
}

// eventOf returns an event whose EventID derives from id.
func eventOf(id string, at time.Time) store.Evidence {
	e := event("about "+id, at)
	sum := sha256.Sum256([]byte(id))
	copy(e.EventID[:], sum[:])
	e.AggregateSeq, e.Class, e.Resource, e.ResourceVersion, e.AvailableAt = 1, "metadata", "session", 1, at
	return e
}

// withState returns e after an attempt at the given time that left it in state.
func withState(e store.Evidence, state string, at time.Time) store.Evidence {
	e.State, e.ClaimedAt, e.DeliveredAt = state, at, time.Time{}
	e.Attempts++
	if state == store.EvidenceDelivered {
		e.DeliveredAt = at
	}
	return e
}
