package relay

import (
	"slices"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// itemError is the reason why one item of a push is rejected.
type itemError struct {
	class   rejectionClass
	reason  string // sent to the host after "rejected:"
	invalid bool   // no host should have sent the item, so it is listed in Relay.Refusals
}

func (e *itemError) Error() string { return e.reason }

var (
	errItemRate           = &itemError{class: classRate, reason: reasonRate}
	errTargetUnknown      = &itemError{class: classTargetUnknown, reason: reasonTargetUnknown}
	errRecipientUnknown   = &itemError{class: classTargetUnknown, reason: reasonRecipient + "not enrolled"}
	errRecipientAmbiguous = &itemError{class: classTargetUnknown, reason: reasonRecipient + "ambiguous"}
	errSenderNotAccepted  = &itemError{class: classSenderNotAccepted, reason: reasonSenderNotAccepted}
	errItemSize           = malformed("item over size limit")
)

func malformed(reason string) *itemError {
	return &itemError{class: classMalformed, reason: reason, invalid: true}
}

// reject returns the outcome of a rejected item. cause is the target at fault, or zero.
func reject(e *itemError, cause wire.PublicKey) outcome {
	return outcome{status: rejected + e.reason, refusal: e, cause: cause}
}

// recordOutcomes counts the items of a request that were not accepted. The accepted ones
// are counted as effects.
func (r *Relay) recordOutcomes(from Caller, items []prepared, outcomes []outcome) {
	for i, o := range outcomes {
		if o.status == StatusDuplicate {
			r.activity.counts.duplicates.Add(1)
		}
		if o.refusal == nil {
			continue
		}
		r.activity.counts.refused[o.refusal.class].Add(1)
		if o.refusal.invalid {
			r.refusals.note(from, items[i].id, o.refusal.reason, r.now())
		}
	}
	r.noteRejections(from, items, outcomes)
}

func (r *Relay) noteRateLimited(from Caller, items []prepared) {
	r.recordOutcomes(from, items, slices.Repeat([]outcome{reject(errItemRate, wire.PublicKey{})}, len(items)))
}

// noteRejections counts the rejected items of a request: once against each target at
// fault, and by ID for every target.
func (r *Relay) noteRejections(from Caller, items []prepared, outcomes []outcome) {
	var list []Rejection
	budget := maxNotedTargets
	for i, o := range outcomes {
		if o.refusal == nil {
			continue
		}
		now := r.now()
		x := Rejection{Sender: from.Key, Reason: wire.Cut(o.refusal.reason, maxRefusedText), Count: 1, FirstAt: now, LastAt: now}
		id, targets := items[i].id, items[i].targets
		if !wire.ValidItemID(id) {
			id = ""
		}
		if budget -= max(len(targets), 1); budget < 0 || len(targets) == 0 {
			targets = []preparedTarget{{}}
		}
		for n, t := range targets {
			if n > 0 && t.keyOK && repeats(targets[:n], t.key) {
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
			if id != "" && budget > -maxNotedTargets {
				list = append(list, item)
			}
		}
	}
	if len(list) > 0 {
		r.rejections.add(list)
	}
}
