package evidence

import (
	"context"
	"errors"
	"time"

	"github.com/google/uuid"
)

// State is an event's delivery state in its outbox.
type State string

// An event can be claimed when it is Pending or Failed and due. Delivered and Poison are
// final unless the operator replays or requeues the event.
const (
	Pending   State = "pending"
	InFlight  State = "in_flight" // claimed by a relay; an abandoned claim is recovered
	Delivered State = "delivered" // the sink has accepted it
	Failed    State = "failed"    // waiting for a retry
	Poison    State = "poison"    // kept until the operator requeues or discards it
)

// Row is an event in its outbox.
type Row struct {
	ID          int64     `json:"id"` // assigned by the outbox
	Event       Event     `json:"event"`
	State       State     `json:"state"`
	Attempts    int       `json:"attempts"` // includes the current attempt
	AvailableAt time.Time `json:"available_at"`
	ClaimedAt   time.Time `json:"claimed_at,omitzero"`
	Reason      string    `json:"reason,omitempty"` // the reason for the last failure
}

// Outcome is the result of an attempt. Attempts and ClaimedAt identify the claim, so that
// an outcome is ignored if its claim has since been recovered.
type Outcome struct {
	ID          int64
	Attempts    int
	ClaimedAt   time.Time
	State       State     // Delivered, Failed, Poison, or Pending to retry without counting the attempt
	AvailableAt time.Time // the time of the retry
	Reason      string
}

// MaxAhead is how far in the future an event's claim or retry time may be. After the clock is set
// back, such times would delay events until it caught up, so Outbox.Recover resets any that are
// further ahead. MaxAhead equals the longest Backoff. The clocks of relays that share an outbox
// are assumed to differ by less.
const MaxAhead = maxBackoff

// Fencing is the result of looking up a fence's resource.
type Fencing string

// An event is projected only if its fence is Alive.
const (
	Alive        Fencing = "alive"
	Tombstoned   Fencing = "tombstoned"    // deleted permanently
	StaleVersion Fencing = "stale_version" // the resource has a different version
	NotFound     Fencing = "not_found"
)

// Counts summarises the events in an outbox.
type Counts struct {
	ByState map[State]int64 `json:"by_state"`
	Oldest  time.Time       `json:"oldest_waiting,omitzero"` // when the oldest waiting event happened
	Claimed time.Time       `json:"oldest_claim,omitzero"`   // when the oldest unfinished claim was made
}

// ErrNoEvent is returned when no event has the given ID and the required state.
var ErrNoEvent = errors.New("no such event")

// Outbox is a relay's view of the stored events. Several relays may share one outbox. It is
// safe for concurrent use.
//
// An outbox stores only events that pass Check. Each implementation has its own way to
// write them together with the change that they record.
type Outbox interface {
	// Claim returns up to n due events, longest waiting first, marks them InFlight and
	// increments their attempts. No other Claim returns them until they are finished or
	// recovered. It also returns invalid events, so that the relay can mark them poison.
	Claim(ctx context.Context, n int, now time.Time) ([]Row, error)
	// Fence looks up an event's session. An error is a database failure, not a problem with
	// the event.
	Fence(ctx context.Context, e Event) (Fencing, error)
	// Finish records outcomes in one transaction. If an outcome's claim is no longer
	// current, Finish leaves the event unchanged, does not count it in done, and clears its
	// State in outcomes.
	Finish(ctx context.Context, outcomes []Outcome) (done int, err error)
	// Recover makes events pending again that were claimed before claimedBefore and never
	// finished. In case the clock was set back, it also recovers claims dated more than
	// MaxAhead after now, and makes events that are postponed that far due at once.
	Recover(ctx context.Context, claimedBefore, now time.Time) (recovered int, err error)
	// Ready checks that the outbox is reachable with the required privileges.
	Ready(ctx context.Context) error
	Close() error
}

// Producer writes events and sessions to an outbox.
type Producer interface {
	// Put writes all events or none. It skips an event that is already stored. If a stored
	// event has the same ID but a different organisation, type, aggregate, sequence number
	// or digest, Put fails with CodeExists.
	Put(ctx context.Context, events []Event) (written int, err error)
	// Touch records that a session is alive at a version, so that it can fence events. It
	// has no effect on a deleted session or on one with a newer version.
	Touch(ctx context.Context, org uuid.UUID, session string, version int64) error
	// Tombstone marks a session as permanently deleted, even if it is unknown.
	Tombstone(ctx context.Context, org uuid.UUID, session string) error
}

// Maintainer has the operator's actions on an outbox.
type Maintainer interface {
	// Counts summarises the outbox. Its cost does not depend on the number of events.
	Counts(ctx context.Context) (Counts, error)
	// Poisoned returns up to n poison events with IDs below before, newest first. A before
	// of 0 starts at the newest.
	Poisoned(ctx context.Context, before int64, n int) ([]Row, error)
	// Requeue makes a poison event pending again and resets its attempts. Discard deletes
	// one. Both return ErrNoEvent if no poison event has that ID.
	Requeue(ctx context.Context, id int64, now time.Time) error
	Discard(ctx context.Context, id int64) error
	// Prune removes up to n events that were delivered before a time.
	Prune(ctx context.Context, before time.Time, n int) (pruned int, err error)
}

// Replayer is an outbox from which a sink can be rebuilt.
type Replayer interface {
	// Replay makes up to n events pending again that were delivered from since until before
	// now, oldest first, and resets their attempts. Call it repeatedly with the same now to
	// continue, so that events delivered in the meantime are not replayed twice.
	Replay(ctx context.Context, since, now time.Time, n int) (replayed int, err error)
}

// Sink is the destination of events. It identifies an event by its ID, so writing one again
// has no effect. It is safe for concurrent use.
type Sink interface {
	// Write stores events. After an error the relay retries all of them, even those that
	// were stored. failed holds, by index, the events that the sink rejects permanently.
	Write(ctx context.Context, events []Event) (failed map[int]error, err error)
	// Bury tombstones the resources that fence events. It permanently hides their events up
	// to the given versions, including any that are written later. It is idempotent.
	Bury(ctx context.Context, events []Event) error
	Ready(ctx context.Context) error
	Close() error
}

// ErrSinkMisconfigured matches a sink's error about its own schema or settings. Events wait
// until the operator repairs the sink: the failure does not count towards MaxAttempts.
var ErrSinkMisconfigured = errors.New("the sink is misconfigured")

// Pruner is a sink that can remove old events.
type Pruner interface {
	// Prune removes up to limit events that were projected before a time, oldest first.
	Prune(ctx context.Context, before time.Time, limit int) (n int, err error)
}

// FencedSink is a sink in the outbox's own database. It checks fences and writes events in
// one transaction, so no deletion can come between the two.
type FencedSink interface {
	Sink
	// WriteFenced is like Write, but stores only events whose fence is Alive. found holds
	// the fence results of the others, by index. It tombstones deleted sessions in the same
	// transaction.
	WriteFenced(ctx context.Context, events []Event) (found map[int]Fencing, failed map[int]error, err error)
}
