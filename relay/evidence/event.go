// Package evidence delivers audit events. A producer writes an event to an outbox in the
// transaction of the change it records, and a [Relay] projects it to a sink at least once.
// The outbox is the source of truth; a sink can be rebuilt from it.
//
// A relay claims a batch, validates each event with [CheckProjectable], looks up its session,
// writes it to the sink and records the result. A crash between any two steps leaves a
// claim that a later relay recovers, also if the clock was set back.
//
// The session is looked up again after the write, so an event whose session was deleted
// in between is tombstoned. A session that only got a new version keeps the event. A
// [FencedSink] does the lookup and the write in one transaction.
//
// If the sink fails a batch, it gets the events one at a time. An event is blamed only if
// the sink accepts a later one; anything else counts as an outage. An outage costs no
// attempts with Options.Patient, or if its error matches [ErrSinkMisconfigured].
//
// A claim is identified by its attempt count and time, so a relay that was presumed dead
// cannot finish work that another has taken over.
//
// See docs/integrations/evidence.md for operating it.
package evidence

import (
	"encoding/json"
	"time"

	"github.com/google/uuid"
)

// Schema is the schema name of every event.
const Schema = "evidence.v1"

// DigestScheme names how Digest is computed: the SHA-256 of the payload in RFC 8785
// canonical form, in lower-case hexadecimal.
const DigestScheme = "sha256-jcs-v1"

// Event is one audit record. The producer sets Class and Fence outside the payload, because
// the payload may come from an untrusted source.
type Event struct {
	OrgID        uuid.UUID       `json:"org_id"`
	ID           uuid.UUID       `json:"event_id"`      // stays the same when the event is written again
	Aggregate    string          `json:"aggregate_id"`  // the entity that the event is about; 1 to MaxName characters
	AggregateSeq int64           `json:"aggregate_seq"` // its position among that entity's events, counted from 1
	Schema       string          `json:"schema"`
	Type         string          `json:"event_type"` // one of Types
	Payload      json.RawMessage `json:"payload"`    // a JSON object
	DigestScheme string          `json:"digest_scheme"`
	Digest       string          `json:"payload_sha256"`
	Class        Class           `json:"redaction_class"`
	Fence        Fence           `json:"tombstone_fence"`
	At           time.Time       `json:"occurred_at"`
}

// Limits of an event.
const (
	MaxName    = 200       // characters in an aggregate or resource ID
	MaxPayload = 256 << 10 // bytes
)

// Class describes how sensitive a payload is, and so where it may go.
type Class string

// Only Metadata events are projected. Redacted and Unclassified events can be written, but
// become poison. Prohibited events are rejected.
const (
	Metadata     Class = "metadata"
	Redacted     Class = "redacted"
	Unclassified Class = "unclassified"
	Prohibited   Class = "prohibited"
)

// Fence identifies the resource and version that an event belongs to. Once the resource is
// deleted, its events are no longer projected.
type Fence struct {
	Resource string `json:"resource_type"` // only Session is supported
	ID       string `json:"resource_id"`
	Version  int64  `json:"version"` // counted from 1
}

// Session is the only resource type that an outbox can look up.
const Session = "session"

// Types lists the known event types. The mail relay writes those that start with "relay.".
var Types = []string{
	"run.committed", "span.committed", "assembly.metrics", "score.candidates", "directive.snapshot", "tool.audit", "session.event",
	RelayAccepted, RelayAcked, RelayExpired, RelayRevoked, RelayRotated, RelayRestored, RelayDenied, RelayEpoch, RelayBackup, RelayDrill,
}

// The types of the mail relay's own events.
const (
	RelayAccepted = "relay.accepted" // an item was stored for its target
	RelayAcked    = "relay.acked"    // a host acknowledged items, which were deleted
	RelayExpired  = "relay.expired"  // an item was dropped unread
	RelayRevoked  = "relay.revoked"  // a host was revoked permanently
	RelayRotated  = "relay.rotated"  // a host changed its key
	RelayRestored = "relay.restored" // the store was replaced by a backup
	RelayDenied   = "relay.denied"   // hosts were denied temporarily
	RelayEpoch    = "relay.epoch"    // the store has a new epoch
	RelayBackup   = "relay.backup"   // a backup was taken
	RelayDrill    = "relay.drill"    // a restore was rehearsed
)
