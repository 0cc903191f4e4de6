package host

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// outboxRow is a row of the outbox: one message for one host.
type outboxRow struct {
	msg, hostID string
	repush      bool         // a relay accepted it before; its deadline is in relay_sent
	lastFault   hostdb.Fault // of the last attempt
	behind      bool         // it must wait for mail that is not in its batch
	size        int64        // size of the sealed message, or of the stored one until it is sealed
	overQuota   []blocker    // the peer's mail outside the batch that only smaller mail may pass
	waitsFor    string       // the earlier message because of which it was not pushed
	attempt
}

func scanMail(hostID string, scan func(...any) error) (outboxRow, error) {
	r := outboxRow{hostID: hostID}
	err := scan(&r.msg, &r.repush, &r.lastFault, &r.size, &r.attempts, &r.lastHour, &r.early)
	r.skipLAN = r.repush
	return r, err
}

func recordRelayError(t *hostdb.Tx, r *outboxRow, f hostdb.Fault, reason string) error {
	r.setRelayError(f, reason)
	return hostdb.SetOutboxError(t, r.msg, r.hostID, reason)
}

// maxPushBackoff limits the backoff after a failed or rate-limited push. Those causes usually end
// soon, and all of the peer's later mail waits too.
const maxPushBackoff = 5 * time.Minute

// postpone schedules the row's retry. cause is why the LAN did not deliver it.
func (r outboxRow) postpone(t *hostdb.Tx, cause error) error {
	f, reason := r.combinedFailure(cause)
	if r.waitsFor != "" && f == r.fault {
		return hostdb.PostponeBehind(t, r.msg, r.hostID, r.waitsFor, f)
	}
	// A message that was too large must not start to hold up smaller mail. The two exceptions
	// are harmless, because their backoff ends as soon as there is a relay.
	if r.lastFault.IsAboutSize() && f.DelaysLaterMail() && f != hostdb.FaultSession && f != hostdb.FaultNoRoute {
		f = r.lastFault
	}
	wait := hostdb.RetryDelay(r.attempts)
	if f == hostdb.FaultPush || f == hostdb.FaultRate {
		wait = min(wait, maxPushBackoff)
	}
	return hostdb.PostponeMail(t, r.msg, r.hostID, wait, f, reason)
}

// markUndelivered ends a route as undelivered and alerts the sender. relayState is the
// final state of the relay's copy, if there is one.
func (h *Host) markUndelivered(t *hostdb.Tx, msg, hostID, relayState, reason string) error {
	if kept, err := hostdb.KeepHandedOver(t, msg, hostID); err != nil || kept {
		return err
	}
	p, err := hostdb.PeerOrGone(t, hostID)
	if err != nil {
		return err
	}
	if err := hostdb.EndRoute(t, msg, hostID, relayState, "undelivered"); err != nil {
		return err
	}
	canReplace, err := hostdb.HasExpired(t, msg, hostID)
	if err != nil {
		return err
	}
	if canReplace { // the stored cause has no advice, which would not stay true
		return errors.Join(hostdb.SetRouteError(t, msg, hostID, reason), h.alertSender(t, msg, p.Name, "Undelivered", reason+resendAdvice(msg)))
	}
	return h.reportRouteFailure(t, msg, p.Name, "Undelivered", reason)
}

func (h *Host) reportRouteFailure(t *hostdb.Tx, msg, host, what, reason string) error {
	if err := hostdb.SetRouteError(t, msg, wire.FoldName(host), reason); err != nil {
		return err
	}
	return h.alertSender(t, msg, host, what, reason)
}

func (h *Host) alertSender(t *hostdb.Tx, msg, to, what, reason string) error {
	sender, subject, err := hostdb.SenderAndSubject(t, msg)
	if err != nil {
		return err
	}
	thread, err := hostdb.ThreadOf(t, msg) // where its sender may be waiting for a reply
	if err != nil {
		return err
	}
	_, err = h.storeAlertWithID(t, senderMailbox(sender), thread,
		fmt.Sprintf("%s to %s: %s", what, to, subject), fmt.Sprintf("Message %s to %s: %s.\n", msg, to, reason))
	return err
}

// senderMailbox returns the local mailbox in a sender's address, or "owner" if the name is
// invalid.
func senderMailbox(sender string) string {
	box, _, _ := wire.SplitAddress(sender)
	if !wire.ValidAgentName(box) {
		return "owner"
	}
	return box
}

// expireOutbox gives up on rows that were older than hostdb.OutboxLife when the tick
// started and whose last attempt failed. Mail that a relay once accepted has its own
// deadline.
func (h *Host) expireOutbox(t *hostdb.Tx, started int64) (n int, err error) {
	rows, err := hostdb.ExhaustedMail(t, started)
	if err != nil {
		return 0, err
	}
	for _, r := range rows {
		if err := h.markUndelivered(t, r.Msg, r.HostID, "rejected", "it could not be delivered for 72 hours: "+r.Reason); err != nil {
			return 0, err
		}
	}
	return len(rows), nil
}

// errUnreadable means that a stored message cannot be parsed. Callers must fail only that
// message, so that it does not block other mail.
var errUnreadable = errors.New("cannot read the message from host.db")

// errNotQueued means that a message left the outbox after it was selected, because it was
// confirmed or its peer was removed, or that its peer has been paused since. Callers must skip it.
var errNotQueued = errors.New("the message is no longer queued")

// load is loadEnvelope for a row that is about to be sent. It may return errNotQueued.
func (r outboxRow) load(t *hostdb.Tx) (wire.Envelope, error) {
	if queued, err := hostdb.InOutbox(t, r.msg, r.hostID); err != nil || !queued {
		return wire.Envelope{}, cmp.Or(err, errNotQueued)
	}
	if paused, err := hostdb.IsPaused(t, r.hostID); err != nil || paused {
		return wire.Envelope{}, cmp.Or(err, errNotQueued)
	}
	return loadEnvelope(t, r.msg)
}

// loadEnvelope loads a message that this host sent. It returns errUnreadable if the message
// is missing or malformed.
func loadEnvelope(t *hostdb.Tx, msg string) (wire.Envelope, error) {
	env, found, err := hostdb.Envelope(t, msg)
	if err != nil {
		return wire.Envelope{}, err
	}
	e, err := wire.ParseEnvelope(env)
	if !found || err != nil {
		return wire.Envelope{}, errUnreadable
	}
	return e, nil
}

// attempt is the state of a queued message or receipt within one tick. The relay pass
// records its failure here, and the LAN pass schedules the retry if it fails too.
type attempt struct {
	attempts   int    // attempts made before this tick
	lastHour   bool   // the row is in the last hour before it expires
	early      bool   // it is not due; only the LAN may take it, ahead of mail that is
	skipLAN    bool   // a relay accepted the message before, or carried the one that the receipt is for
	relayError string // why the relay did not accept it
	fault      hostdb.Fault
	untried    bool // the relay pass did not get to it, so it is still due
}

func (a *attempt) setRelayError(f hostdb.Fault, reason string) { a.fault, a.relayError = f, reason }

// combinedFailure returns the fault and the reason to store after the LAN failed too.
func (a *attempt) combinedFailure(cause error) (hostdb.Fault, string) {
	switch off := errors.Is(cause, errLANOff); {
	case errors.Is(cause, errUnreadable), errors.Is(cause, errSeal):
		return hostdb.FaultMessage, cause.Error()
	case errors.Is(cause, errRelayOnly), off && a.relayError != "":
		return a.fault, a.relayError
	case off:
		return hostdb.FaultNoRoute, cause.Error() + ", and no relay is set"
	case a.relayError != "":
		return a.fault, lanReason(cause) + "; " + a.relayError
	case isUnknownToPeer(cause):
		return hostdb.FaultSender, lanReason(cause)
	}
	return hostdb.NoFault, lanReason(cause)
}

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
	return hostdb.FaultItem
}
