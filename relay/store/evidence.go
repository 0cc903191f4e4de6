package store

import "time"

// The states of an event in the evidence outbox. Package relay/evidence defines them.
const (
	EvidencePending   = "pending"
	EvidenceInFlight  = "in_flight"
	EvidenceDelivered = "delivered"
	EvidenceFailed    = "failed"
	EvidencePoison    = "poison"
)

// EvidenceStates lists every state.
var EvidenceStates = []string{EvidencePending, EvidenceInFlight, EvidenceDelivered, EvidenceFailed, EvidencePoison}

// Evidence is an event in the outbox: its immutable content and its delivery state.
type Evidence struct {
	ID int64 // assigned by the store; increases, also across restores

	EventID         [16]byte // unique; if added as zero, the store generates one
	Org             [16]byte
	Aggregate       string
	AggregateSeq    int64 // if added as 0, the store uses ID
	Type            string
	Class           string
	Resource        string // with the next two fields, the fence; see docs/integrations/evidence.md
	ResourceID      string
	ResourceVersion int64
	At              time.Time
	Digest          [32]byte // SHA-256 of Payload
	Payload         string   // JSON

	State       string
	Attempts    int
	AvailableAt time.Time // the earliest time of the next claim
	ClaimedAt   time.Time // the latest claim, or zero
	DeliveredAt time.Time // zero unless it is delivered
	Reason      string    // why the last attempt failed
}

// EvidenceCounts counts events by state. A zero time means that there is no such event.
type EvidenceCounts struct {
	ByState   map[string]int64
	Oldest    time.Time // the oldest waiting event's time, or its write time if that is earlier
	Claimed   time.Time // the oldest claim that is in flight
	Delivered time.Time // the oldest delivery
}

// EvidenceReader is the part of a Reader that reads the evidence outbox.
type EvidenceReader interface {
	// Evidence returns the event with the given ID. EvidenceOf looks one up by EventID; a
	// generated EventID can be found once the event has been claimed.
	Evidence(id int64) (Evidence, error)
	EvidenceOf(event [16]byte) (Evidence, error)
	// DueEvidence returns up to limit pending or failed events that are available at the given
	// time, ordered by availability and then by ID. Events added without an EventID are always
	// available, in ID order.
	DueEvidence(at time.Time, limit int) ([]Evidence, error)
	// StaleEvidence returns up to limit events in flight that were claimed before the given
	// time, oldest claim first.
	StaleEvidence(claimed time.Time, limit int) ([]Evidence, error)
	// AheadEvidence returns up to limit events that were claimed or become available after the
	// given time, claimed ones first. Such events show that the clock was set back.
	AheadEvidence(at time.Time, limit int) ([]Evidence, error)
	// PoisonEvidence returns up to limit poison events with IDs below before, newest first.
	// Zero starts at the newest.
	PoisonEvidence(before int64, limit int) ([]Evidence, error)
	// EvidenceCounts returns the number of events in each state. It takes constant time.
	EvidenceCounts() (EvidenceCounts, error)
	// DeliveredEvidence is like PoisonEvidence for delivered events.
	DeliveredEvidence(before int64, limit int) ([]Evidence, error)
	// RecordsEvidence reports whether PolicyEvidence is on. Without that policy, it
	// reports whether the store has ever had an event.
	RecordsEvidence() (bool, error)
}

// EvidenceTx is the part of a Tx that changes the evidence outbox. Its methods work on a
// full store, because acks, which free space, also write events.
type EvidenceTx interface {
	// AddEvidence stores a pending event under a new ID. The event is available from
	// AvailableAt. An event without an EventID is available immediately, and is cheaper
	// to add. A duplicate EventID is an error.
	AddEvidence(Evidence) error
	// MoveEvidence updates only the delivery state of the event with the same ID. It returns
	// an error if the times do not match the state.
	MoveEvidence(Evidence) error
	// DropEvidence removes an event.
	DropEvidence(id int64) error
	// PruneEvidence removes up to limit events that were delivered before the given time,
	// oldest first.
	PruneEvidence(delivered time.Time, limit int) (pruned int64, err error)
}
