package service

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// describeState describes the state of an item in a few words.
func describeState(it admin.TracedItem, now time.Time) string {
	var parts []string
	switch it.State {
	case store.CopyQueued:
		if it.Position > 0 {
			parts = append(parts, positionText(it))
		}
		parts = append(parts, "target "+lastSeenText(it, now))
	case store.CopyHeld:
		parts = append(parts, strings.TrimSuffix(fmt.Sprintf("by %s at %s: %s", it.Held.Actor, display.Time(it.Held.At), it.Held.Reason), ": "))
	case store.CopyExpired, store.CopyDiscarded:
		parts = append(parts, "at "+display.Time(it.DroppedAt))
	case store.CopyUnknown:
		parts = append(parts, "no longer queued; the outcome was not recorded")
	}
	if it.Notice != "" {
		parts = append(parts, "notice to sender "+describe.CopyState(it.Notice))
	}
	if it.State != admin.StateRejected && it.TargetState != admin.StateLive {
		parts = append(parts, "target "+it.TargetState)
	}
	if x := it.Rejection; x != nil {
		text := fmt.Sprintf("%s (%s, last at %s)", x.Reason, display.Plural(x.Count, "attempt"), display.Time(x.LastAt))
		if x.Cause != nil {
			text = "because of " + causeName(*x) + ": " + text
		}
		if it.State != admin.StateRejected {
			text = "also rejected: " + text
		}
		parts = append(parts, text)
	}
	return strings.Join(parts, ", ")
}

func positionText(it admin.TracedItem) string {
	if it.PositionCapped {
		return fmt.Sprintf("position %d or later", it.Position)
	}
	return fmt.Sprintf("position %d", it.Position)
}

func lastSeenText(it admin.TracedItem, now time.Time) string {
	if !it.TargetOfflineSince.IsZero() { // it may still make other requests
		return "offline for " + display.Approx(max(now.Sub(it.TargetOfflineSince), 0))
	}
	if it.TargetLastSeen.IsZero() {
		return "never seen"
	}
	return "last seen " + display.Approx(max(now.Sub(it.TargetLastSeen), 0)) + " ago"
}

func causeName(r admin.Rejection) string { return admin.Route{Target: *r.Cause}.To() }

// byUrgency orders states by how much they need the operator.
var byUrgency = []string{admin.StateRejected, store.CopyHeld, store.CopyExpired, store.CopyDiscarded, store.CopyQueued, store.CopyUnknown, store.CopyAcked}

// diagnoseWorstCopy returns one sentence about the copy that most needs attention.
func diagnoseWorstCopy(t admin.Trace, now time.Time) string {
	// A copy that was pushed again replaces the earlier one, which sorts before it.
	var latest []admin.TracedItem
	senders := map[admin.Host]bool{}
	for i, it := range t.Targets {
		senders[it.Sender] = true
		if i+1 == len(t.Targets) || t.Targets[i+1].Route != it.Route {
			latest = append(latest, it)
		}
	}
	var worst admin.TracedItem
	var worstReceipt *admin.TracedItem
	worstRank, fetched := -1, 0
	for _, it := range latest {
		receipt := receiptFor(t, it)
		rank := 2 * slices.Index(byUrgency, it.State)
		switch {
		case provenDelivered(it, receipt):
			rank = 2 * len(byUrgency)
			if receipt.State == store.CopyAcked {
				rank++
			}
		case it.State == admin.StateRejected && it.Rejection.Cause != nil:
			rank++
		}
		if worstRank < 0 || rank < worstRank {
			worst, worstReceipt, worstRank = it, receipt, rank
		}
		if it.State == store.CopyAcked {
			fetched++
		}
	}
	text := diagnoseCopy(worst, worstReceipt, now)
	switch {
	case len(senders) > 1:
		return fmt.Sprintf("%s this ID; from %s, the message %s.", display.PluralOf(len(senders), "sender used", "senders used"), worst.From(), text)
	case len(latest) > 1:
		return fmt.Sprintf("%d of %s fetched it; the message %s.", fetched, display.Plural(len(latest), "target"), text)
	}
	return "The message " + text + "."
}

// receiptFor returns the receipt from an item's target to its sender that got furthest.
func receiptFor(t admin.Trace, it admin.TracedItem) (best *admin.TracedItem) {
	for i := range t.Receipts {
		r := &t.Receipts[i]
		if r.Sender != it.Target || r.Target != it.Sender {
			continue
		}
		if best == nil || slices.Index(byUrgency, r.State) > slices.Index(byUrgency, best.State) {
			best = r
		}
	}
	return best
}

// provenDelivered reports whether a receipt proves the delivery of an item that has left the relay.
func provenDelivered(it admin.TracedItem, receipt *admin.TracedItem) bool {
	return receipt != nil && receipt.State != admin.StateRejected && it.State != store.CopyQueued && it.State != store.CopyHeld
}

// diagnoseCopy completes the sentence "The message".
func diagnoseCopy(it admin.TracedItem, receipt *admin.TracedItem, now time.Time) string {
	from, to := it.From(), it.To()
	if provenDelivered(it, receipt) {
		if receipt.State == store.CopyAcked {
			return fmt.Sprintf("arrived at %s, and %s has fetched the receipt", to, from)
		}
		return fmt.Sprintf("arrived at %s, whose receipt to %s is %s", to, from, strings.Replace(receipt.State, store.CopyUnknown, "no longer queued", 1))
	}
	switch it.State {
	case admin.StateRejected:
		return explainRejection(it)
	case store.CopyHeld:
		if it.Held.Actor == store.ActorIntegrity {
			return fmt.Sprintf("for %s was damaged on disk and is held: discard it, and have %s send it again", to, from)
		}
		return fmt.Sprintf("for %s is held by %s: release or discard it in the quarantine", to, it.Held.Actor)
	case store.CopyQueued:
		if it.TargetState != admin.StateLive {
			return fmt.Sprintf("is queued for %s, which is %s and cannot fetch it", to, it.TargetState)
		}
		return fmt.Sprintf("is queued at %s for %s (%s): if it stays there, run agentmbx doctor on %s", positionText(it), to, lastSeenText(it, now), to)
	case store.CopyExpired:
		return fmt.Sprintf("expired before %s fetched it: %s must send it again", to, from)
	case store.CopyDiscarded:
		return fmt.Sprintf("for %s was discarded by an operator: %s must send it again", to, from)
	case store.CopyUnknown:
		if it.Dropped {
			return fmt.Sprintf("for %s expired or was discarded, and older data does not say which: %s must send it again", to, from)
		}
		return fmt.Sprintf("left the queue of %s, but older data does not say whether it was delivered: run agentmbx sent on %s", to, from)
	}
	switch {
	case receipt != nil:
		return fmt.Sprintf("was fetched by %s, but its receipt %s", to, explainRejection(*receipt))
	case !wire.ValidID(it.ID): // receipts and notices are not confirmed
		return "was fetched by " + to
	}
	return fmt.Sprintf("was fetched by %s, which has sent no receipt through the relay: if it is missing there, run agentmbx doctor on %[1]s", to)
}

// explainRejection explains the rejection of an item and names the next step.
func explainRejection(it admin.TracedItem) string {
	from, to, x := it.From(), it.To(), it.Rejection
	switch kind := x.Kind; {
	case x.Cause != nil:
		return fmt.Sprintf("was rejected for all targets because of %s (%s)", causeName(*x), x.Reason)
	case kind == "rate":
		return fmt.Sprintf("was rejected because %s exceeded the rate limit: wait for it to retry, or raise MBX_RELAY_LIMIT_PUSHES_PER_MINUTE", from)
	case kind == "quota":
		return fmt.Sprintf("was rejected (%s): let the queue drain, or raise the quota", x.Reason)
	case kind == "sender-not-accepted":
		return fmt.Sprintf("was rejected because the sender list of %s does not include %s: pair the two hosts", to, from)
	case kind == "target-unknown" && x.Target != it.Target:
		return fmt.Sprintf("was rejected because %s used a former key of %s: run agentmbx doctor on %[1]s", from, to)
	case kind == "target-unknown" && it.TargetState == admin.StateRevoked:
		return fmt.Sprintf("was rejected because %s is revoked", to)
	case kind == "target-unknown" && it.TargetState == admin.StateLive:
		return fmt.Sprintf("was rejected (%s), but %s is enrolled now: %s must push it again", x.Reason, to, from)
	case kind == "target-unknown":
		return fmt.Sprintf("was rejected (%s): check the enrolment of %s", x.Reason, to)
	}
	return fmt.Sprintf("was rejected (%s): run agentmbx doctor on %s", x.Reason, from)
}

// diagnoseMissing is the diagnosis of a message without copies.
func (snap *snapshot) diagnoseMissing(t admin.Trace, notices []store.Copy) (string, error) {
	horizon := snap.relay.DedupHorizon()
	text := fmt.Sprintf("The relay has no record of this ID in the last %s", display.Plural(horizon/(24*time.Hour), "day"))
	if len(t.Receipts) > 0 {
		return fmt.Sprintf("%s, but %s pushed a receipt for it, so it probably arrived over the LAN or earlier.", text, t.Receipts[0].From()), nil
	}
	if len(notices) > 0 { // a notice outlasts the dedup row of its message
		sender, err := snap.currentHost(notices[0].Target)
		return fmt.Sprintf("The relay dropped the message undelivered and notified %s at %s; its record has since been purged or pruned.",
			admin.Route{Sender: sender}.From(), display.Time(notices[0].AcceptedAt)), err
	}
	if m, err := relay.ReadMaintenance(snap.Reader); err != nil {
		return "", err
	} else if m != nil {
		text += ", and maintenance mode has refused new mail since " + display.Time(m.Since)
		return text + ": senders retry until you run agentmbx relay admin maintenance off.", nil
	}
	restores, err := snap.Log("restore", 0, 1)
	switch {
	case len(restores) > 0 && snap.now.Sub(restores[0].At) < horizon:
		text += fmt.Sprintf(", and the restore at %s may have lost the record of mail that is newer than its backup", display.Time(restores[0].At))
	case !wire.ValidID(t.ID):
		text += ", and a message ID has 26 letters and digits (without one, search by sender, target or time)"
	}
	return text + ": run agentmbx sent on the sender.", err
}
