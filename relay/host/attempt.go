package host

import (
	"errors"
	"net/http"
	"strings"
)

// A fault is a kind of cause that stops mail, other than a peer being offline.
// It is stored with the row, and doctor chooses its advice by it.
type fault string

const (
	noFault        fault = ""
	faultSession   fault = "session"    // no session with the relay
	faultPush      fault = "push"       // the push failed, or its response was invalid
	faultProxySize fault = "proxy-size" // 413 for a single item
	faultItemSize  fault = "item-size"  // over the relay's max_item_bytes
	faultQuota     fault = "quota"
	faultRate      fault = "rate"
	faultTarget    fault = "target"   // the relay does not know the peer
	faultSender    fault = "sender"   // the peer does not accept this host's key
	faultMessage   fault = "message"  // the message cannot be read or sealed
	faultNoRoute   fault = "no-route" // the LAN is off and no relay is set
)

// repeated is the number of failures in a row that doctor reports.
const repeated = 2

// attempt is the state of a queued message or receipt within one tick. The relay
// pass fills it in; the LAN pass then postpones what it cannot deliver either.
type attempt struct {
	attempts   int    // before this tick
	lastHour   bool   // the row is about to be given up
	relayError string // why the relay did not take it
	fault      fault
	untried    bool // only the relay can take it, and the pass ran out of time
}

func (a *attempt) setRelayError(f fault, reason string) { a.fault, a.relayError = f, reason }

// combinedFailure returns the fault and the reason to store after the LAN failed too.
func (a *attempt) combinedFailure(cause error) (fault, string) {
	switch off := errors.Is(cause, errLANOff); {
	case errors.Is(cause, errUnreadable), errors.Is(cause, errSeal):
		return faultMessage, cause.Error()
	case off && a.relayError != "":
		return a.fault, a.relayError
	case off:
		return faultNoRoute, cause.Error() + ", and no relay is set"
	case a.relayError != "":
		return a.fault, lanReason(cause) + "; " + a.relayError
	case lanStatus(cause) == http.StatusUnauthorized:
		return faultSender, lanReason(cause)
	}
	return noFault, lanReason(cause)
}

// setFailure is the SQL that records a failed attempt in either queue. Its
// parameters are the next attempt's time, the reason and the fault.
const setFailure = " SET attempts = attempts + 1, next_at = ?1, error = ?2, fault = ?3, faults = iif(?3 = '', 0, faults + 1) "

// refusalFault classifies the reason that follows "rejected:" in a push result.
func refusalFault(refusal string) fault {
	switch {
	case strings.HasPrefix(refusal, "quota"):
		return faultQuota
	case strings.HasPrefix(refusal, "rate"):
		return faultRate
	case strings.HasPrefix(refusal, "target not enrolled"):
		return faultTarget
	case strings.HasPrefix(refusal, "sender not accepted"):
		return faultSender
	case strings.HasPrefix(refusal, "item over size"):
		return faultItemSize
	}
	return faultPush
}

// retryNow ends the backoff of the queued messages and receipts that match a
// condition with one parameter, ?2.
func retryNow(t *tx, where, arg string) error {
	for _, q := range queues {
		if err := t.exec("UPDATE "+q.table+" SET next_at = ?1 WHERE next_at > ?1 AND "+where, t.now, arg); err != nil {
			return err
		}
	}
	return nil
}

// retryRefusedByPeer ends the backoff of what the relay refused because of a peer, now
// that it has accepted an item for that peer.
func retryRefusedByPeer(t *tx, hostIDs map[string]bool) error {
	for hostID := range hostIDs {
		if err := retryNow(t, "fault IN ('target', 'sender') AND fold = ?2", hostID); err != nil {
			return err
		}
	}
	return nil
}
