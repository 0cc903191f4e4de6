package host

import (
	"errors"
	"net/http"
	"strings"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
)

// attempt is the state of a queued message or receipt within one tick. The relay
// pass fills it in; the LAN pass then postpones what it cannot deliver either.
type attempt struct {
	attempts   int    // before this tick
	lastHour   bool   // the row is about to be given up
	relayError string // why the relay did not take it
	fault      hostdb.Fault
	untried    bool // only the relay can take it, and the pass ran out of time
}

func (a *attempt) setRelayError(f hostdb.Fault, reason string) { a.fault, a.relayError = f, reason }

// combinedFailure returns the fault and the reason to store after the LAN failed too.
func (a *attempt) combinedFailure(cause error) (hostdb.Fault, string) {
	switch off := errors.Is(cause, errLANOff); {
	case errors.Is(cause, errUnreadable), errors.Is(cause, errSeal):
		return hostdb.FaultMessage, cause.Error()
	case off && a.relayError != "":
		return a.fault, a.relayError
	case off:
		return hostdb.FaultNoRoute, cause.Error() + ", and no relay is set"
	case a.relayError != "":
		return a.fault, lanReason(cause) + "; " + a.relayError
	case lanStatus(cause) == http.StatusUnauthorized:
		return hostdb.FaultSender, lanReason(cause)
	}
	return hostdb.NoFault, lanReason(cause)
}

// setFailure is the SQL that records a failed attempt in either queue. Its
// parameters are the next attempt's time, the reason and the fault.
const setFailure = " SET attempts = attempts + 1, next_at = ?1, error = ?2, fault = ?3, faults = iif(?3 = '', 0, faults + 1) "

// refusalFault classifies the reason that follows "rejected:" in a push result.
func refusalFault(refusal string) hostdb.Fault {
	switch {
	case strings.HasPrefix(refusal, "quota"):
		return hostdb.FaultQuota
	case strings.HasPrefix(refusal, "rate"):
		return hostdb.FaultRate
	case strings.HasPrefix(refusal, "target not enrolled"):
		return hostdb.FaultTarget
	case strings.HasPrefix(refusal, "sender not accepted"):
		return hostdb.FaultSender
	case strings.HasPrefix(refusal, "item over size"):
		return hostdb.FaultItemSize
	}
	return hostdb.FaultPush
}
