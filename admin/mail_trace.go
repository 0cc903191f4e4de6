package admin

import (
	"cmp"
	"context"
	"time"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// TraceReader has the reads that concern what happened to messages.
type TraceReader interface {
	// Messages lists accepted and rejected messages for each target, newest first. It omits
	// receipts and notices, and sets neither Position nor Notice: Trace reports those.
	Messages(ctx context.Context, f MessageFilter) (Page[TracedItem], error)
	// Trace reports what happened to a message. An ID that the relay has no record of
	// is not an error: the result has only a diagnosis.
	Trace(ctx context.Context, q TraceQuery) (Trace, error)
	// Rejections lists the counts by sender, target and reason, last rejected first.
	Rejections(ctx context.Context, f RejectionFilter) (Page[Rejection], error)
}

// TraceQuery names a message, a receipt or an expiry notice.
type TraceQuery struct {
	ID string `json:"id"` // or a prefix of one ID; a prefix of several is a bad request
}

// Trace is what the relay knows of a message. It never includes the body.
type Trace struct {
	ID        string       `json:"id"`
	Targets   []TracedItem `json:"targets"`
	Receipts  []TracedItem `json:"receipts"`
	Truncated bool         `json:"truncated,omitempty"` // there are more copies or receipts
	Diagnosis string       `json:"diagnosis"`           // one sentence
}

// Found reports whether the relay has any record of the message.
func (t Trace) Found() bool { return len(t.Targets)+len(t.Receipts) > 0 }

// Route is a sender and a target.
type Route struct {
	Sender Host `json:"sender"`
	// Target is zero if a rejected push named no valid key. A v1 push may then have a TargetName.
	Target     Host   `json:"target,omitzero"`
	TargetName string `json:"target_name,omitempty"`
}

// From returns the sender's name, or else its fingerprint.
func (r Route) From() string { return cmp.Or(r.Sender.Name, r.Sender.Fingerprint) }

// To returns the target's name, or else its fingerprint, or else "-".
func (r Route) To() string { return cmp.Or(r.Target.Name, r.Target.Fingerprint, r.TargetName, "-") }

// StateRejected is the state of a TracedItem that the relay has not accepted.
const StateRejected = "rejected"

// TracedItem is one item for one target. Hosts appear under their current keys.
type TracedItem struct {
	Route
	ID         string    `json:"id"`
	State      string    `json:"state"`  // StateRejected, or a state of store.Copy
	Detail     string    `json:"detail"` // the fields below as text
	AcceptedAt time.Time `json:"accepted_at,omitzero"`
	Seq        int64     `json:"seq,omitempty"` // while it is queued or held
	// Position is 1 for the item that the target gets next. It is a lower bound if
	// PositionCapped is set.
	Position       int       `json:"position,omitempty"`
	PositionCapped bool      `json:"position_capped,omitempty"`
	ExpiresAt      time.Time `json:"expires_at,omitzero"`
	Held           *Hold     `json:"held,omitempty"`
	Dropped        bool      `json:"dropped,omitempty"` // it expired or was discarded, even if State is unknown
	DroppedAt      time.Time `json:"dropped_at,omitzero"`
	Notice         string    `json:"notice,omitempty"` // the state of the expiry notice to the sender
	// Rejection is the latest rejected attempt, which may precede or follow an accepted one.
	Rejection      *Rejection `json:"rejection,omitempty"`
	Recipient      string     `json:"recipient,omitempty"`    // for a receipt, the mailbox that it reports on
	TargetState    string     `json:"target_state,omitempty"` // live, blocked, revoked, "signed out" or "not enrolled"
	TargetLastSeen time.Time  `json:"target_last_seen,omitzero"`
	// TargetOfflineSince is zero unless the target is offline.
	TargetOfflineSince time.Time `json:"target_offline_since,omitzero"`
}

// MessageFilter selects messages. Sender and Target are like [LogFilter.Host]. The period
// applies to the time of acceptance, or to the span from the first rejection to the last.
type MessageFilter struct {
	Paging
	Sender string    `json:"sender,omitempty"`
	Target string    `json:"target,omitempty"`
	Since  time.Time `json:"since,omitzero"`
	Until  time.Time `json:"until,omitzero"` // exclusive
}

// Rejection counts rejected items. Its target has the key that the sender used, which
// may be a former one.
type Rejection struct {
	Route
	Kind    string    `json:"kind"`            // one of relay.RefusedReasons
	Reason  string    `json:"reason"`          // as the sender received it
	Cause   *Host     `json:"cause,omitempty"` // in a trace, the other target that caused the rejection
	Count   int64     `json:"count"`           // includes retries
	FirstAt time.Time `json:"first_at"`
	LastAt  time.Time `json:"last_at"`
	LastID  string    `json:"last_id,omitempty"` // ID of the last rejected item
}

// RejectionFilter selects rejections. A host matches under any of its keys.
type RejectionFilter struct {
	Paging
	Sender wire.PublicKey `json:"sender,omitzero"`
	Target wire.PublicKey `json:"target,omitzero"`
	Kind   string         `json:"kind,omitempty"`
	Since  time.Time      `json:"since,omitzero"` // last rejected at or after this time; Count includes earlier items
}

// RejectionSummary sums up the list of rejections.
type RejectionSummary struct {
	Count  int64     `json:"count"`
	LastAt time.Time `json:"last_at,omitzero"`
}
