package relay

import (
	"slices"

	"github.com/agentmbx/agentmbx/relay/internal/telemetry"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// itemError is the reason why one item of a push is rejected.
type itemError struct {
	class   telemetry.Class
	reason  string // sent to the host after "rejected:"
	invalid bool   // no host should have sent the item, so it is listed in Relay.Refusals
}

func (e *itemError) Error() string { return e.reason }

var (
	errItemRate           = &itemError{class: telemetry.ClassRate, reason: telemetry.ReasonRate}
	errTargetUnknown      = &itemError{class: telemetry.ClassTargetUnknown, reason: telemetry.ReasonTargetUnknown}
	errRecipientUnknown   = &itemError{class: telemetry.ClassTargetUnknown, reason: telemetry.ReasonRecipient + "not enrolled"}
	errRecipientAmbiguous = &itemError{class: telemetry.ClassTargetUnknown, reason: telemetry.ReasonRecipient + "ambiguous"}
	errSenderNotAccepted  = &itemError{class: telemetry.ClassSenderNotAccepted, reason: telemetry.ReasonSenderNotAccepted}
	errItemSize           = malformedError("item over size limit")
	errRequestSize        = malformedError("request over size limit (HTTP 413; sender not verified)")
)

func malformedError(reason string) *itemError {
	return &itemError{class: telemetry.ClassMalformed, reason: reason, invalid: true}
}

// rejectedOutcome returns the outcome of a rejected item. cause is the target at fault, or zero.
func rejectedOutcome(e *itemError, cause wire.PublicKey) pushOutcome {
	return pushOutcome{status: rejectedPrefix + e.reason, refusal: e, cause: cause}
}

// recordOutcomes counts the items of a request that were not accepted. The accepted ones
// are counted as effects.
func (r *Relay) recordOutcomes(from Caller, items []preparedItem, outcomes []pushOutcome) {
	for i, o := range outcomes {
		if o.status == StatusDuplicate {
			r.traffic.Duplicates.Add(1)
		}
		if o.refusal == nil {
			continue
		}
		r.traffic.Rejected[o.refusal.class].Add(1)
		if o.refusal.invalid {
			r.refusals.Add(from.Enrolment, items[i].id, o.refusal.reason, r.now())
		}
	}
	r.recordRejections(from, items, outcomes)
}

func (r *Relay) recordRateLimited(from Caller, items []preparedItem) {
	r.recordOutcomes(from, items, slices.Repeat([]pushOutcome{rejectedOutcome(errItemRate, wire.PublicKey{})}, len(items)))
}

// maxRecordedTargets limits the targets that one request records. Further items count
// without a target.
const maxRecordedTargets = 512

// recordRejections counts the rejected items of a request: once against each target at
// fault, and by ID for every target.
func (r *Relay) recordRejections(from Caller, items []preparedItem, outcomes []pushOutcome) {
	var list []telemetry.Rejection
	budget := maxRecordedTargets
	for i, o := range outcomes {
		if o.refusal == nil {
			continue
		}
		now := r.now()
		x := telemetry.Rejection{Sender: from.Key, Reason: wire.Cut(o.refusal.reason, telemetry.MaxText), Count: 1, FirstAt: now, LastAt: now}
		id, targets := items[i].id, items[i].targets
		if !wire.ValidItemID(id) || len(id) > wire.MaxItemID { // no envelope or receipt has an ID of more bytes
			id = ""
		}
		if budget -= max(len(targets), 1); budget < 0 || len(targets) == 0 {
			targets = []preparedTarget{{}}
		}
		for n, t := range targets {
			if n > 0 && t.keyOK && containsTarget(targets[:n], t.key) {
				continue
			}
			x.Target, x.TargetName = t.key, t.name
			total, item := x, x
			total.LastID, item.ItemID = id, id
			if o.cause.IsZero() || o.cause == t.key || budget < 0 {
				list = append(list, total)
			} else {
				item.Cause = o.cause
			}
			if id != "" && budget > -maxRecordedTargets {
				list = append(list, item)
			}
		}
	}
	if len(list) > 0 {
		r.rejections.Add(list)
	}
}
