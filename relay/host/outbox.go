package host

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/relay/backoff"
	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Retry schedule of queued messages and receipts.
const (
	firstBackoff       = 5 * time.Second
	maxBackoff         = time.Hour
	outboxLife         = 72 * time.Hour // of a row that no relay holds
	lastHourAge        = outboxLife - time.Hour
	relayAfterAttempts = 2 // attempts over the LAN before the relay takes a row
)

// outboxRow is a row of the outbox: one message for one host.
type outboxRow struct {
	msg, hostID string
	repush      bool  // a relay has held it; its deadline is in relay_sent
	pushFailed  bool  // the last attempt ended with faultPush
	size        int64 // of the sealed message, or of the stored one until it is sealed
	attempt
}

// dueMail are the rows of this tick.
func dueMail(t *tx) (rows []outboxRow, more bool, err error) {
	more, err = mailQueue.due(t, func(hostID string, scan func(...any) error) error {
		r := outboxRow{hostID: hostID}
		err := scan(&r.msg, &r.repush, &r.pushFailed, &r.size, &r.attempts, &r.lastHour)
		rows = append(rows, r)
		return err
	})
	return rows, more, err
}

// retryDelay is the wait after so many attempts.
func retryDelay(attempts int) time.Duration {
	return backoff.Double(firstBackoff, maxBackoff, attempts)
}

// postponeMail records that neither the relay nor the LAN took a row.
func postponeMail(t *tx, r outboxRow, cause error) error {
	f, reason := r.combinedFailure(cause)
	return t.exec("UPDATE outbox"+setFailure+"WHERE msg = ?4 AND fold = ?5",
		t.now+retryDelay(r.attempts).Milliseconds(), display.Line(reason), string(f), r.msg, r.hostID)
}

// recordRelayError records why the relay did not take a row.
func recordRelayError(t *tx, r *outboxRow, f fault, reason string) error {
	r.setRelayError(f, reason)
	return t.exec("UPDATE outbox SET error = ? WHERE msg = ? AND fold = ?", display.Line(reason), r.msg, r.hostID)
}

// inOutbox reports whether a message still waits in the outbox for a host.
func inOutbox(t *tx, msg, hostID string) (bool, error) {
	return t.exists("SELECT 1 FROM outbox WHERE msg = ? AND fold = ?", msg, hostID)
}

// leave takes a row out of the outbox.
func leave(t *tx, msg, hostID string) error {
	return t.exec("DELETE FROM outbox WHERE msg = ? AND fold = ?", msg, hostID)
}

// setRoute sets a route's state and clears the cause of the previous one.
func setRoute(t *tx, msg, hostID, state string) error {
	return t.exec("UPDATE routes SET state = ?, at = ?, error = '' WHERE msg = ? AND fold = ?", state, t.now, msg, hostID)
}

// setCause stores what agentmbx sent shows beside a route's state.
func setCause(t *tx, msg, hostID, cause string) error {
	return t.exec("UPDATE routes SET error = ? WHERE msg = ? AND fold = ?", display.Line(cause), msg, hostID)
}

// end ends a message's way to a host: nothing waits for it any more, neither
// here nor of what a relay holds. sent is the state of the relay's copy, if it
// has one that is open, route that of the way.
func end(t *tx, msg, hostID, sent, route string) error {
	return cmp.Or(
		leave(t, msg, hostID),
		t.exec("UPDATE relay_sent SET state = ?, state_at = ? WHERE msg = ? AND fold = ? AND state IN ('relay-accepted', 'repush')", sent, t.now, msg, hostID),
		t.exec("DELETE FROM wires WHERE msg = ? AND fold = ?", msg, hostID),
		setRoute(t, msg, hostID, route),
	)
}

// markUndelivered ends a row for good and tells the local sender.
func (h *Host) markUndelivered(t *tx, msg string, p *peer, reason string) error {
	if kept, err := keepHandedOver(t, msg, p.hostID); err != nil || kept {
		return err
	}
	if err := end(t, msg, p.hostID, "rejected", "undelivered"); err != nil {
		return err
	}
	return h.reportRouteFailure(t, msg, p.name, "Undelivered", reason)
}

// reportRouteFailure stores why a route failed and alerts the sending mailbox.
func (h *Host) reportRouteFailure(t *tx, msg, host, what, reason string) error {
	if err := setCause(t, msg, wire.FoldName(host), reason); err != nil {
		return err
	}
	return h.alertSender(t, msg, host, what, reason)
}

// alertSender leaves an alert in the mailbox that a message was sent from.
func (h *Host) alertSender(t *tx, msg, to, what, reason string) error {
	var sender, subject string
	if _, err := t.get("SELECT sender, subject FROM messages WHERE id = ?", []any{msg}, &sender, &subject); err != nil {
		return err
	}
	return h.storeAlert(t, senderMailbox(sender), fmt.Sprintf("%s to %s: %s", what, to, subject), fmt.Sprintf("Message %s to %s: %s.\n", msg, to, reason))
}

// senderMailbox is the mailbox that a message of this host was sent from.
func senderMailbox(sender string) string {
	box, _, _ := wire.SplitAddress(sender)
	if !wire.ValidAgentName(box) {
		return "owner"
	}
	return box
}

// expireOutbox ends the rows that were older than outboxLife when the tick started and
// have failed their last attempt. Mail that a relay has held has its own deadline.
func (h *Host) expireOutbox(t *tx, started int64) (n int, err error) {
	type failed struct{ msg, hostID, reason string }
	rows, err := collect(t, func(r *failed) []any { return []any{&r.msg, &r.hostID, &r.reason} },
		"SELECT msg, fold, error FROM outbox WHERE state = 'queued' AND "+exhausted+" ORDER BY queued_at LIMIT ?2", started, maxDue)
	if err != nil {
		return 0, err
	}
	for _, r := range rows {
		p, err := peerOrGone(t, r.hostID)
		if err == nil {
			err = h.markUndelivered(t, r.msg, p, "it could not be delivered for 72 hours: "+r.reason)
		}
		if err != nil {
			return 0, err
		}
	}
	return len(rows), nil
}

// peerOrGone stands in for a peer that was removed.
func peerOrGone(t *tx, hostID string) (*peer, error) {
	p, err := findPeer(t, hostID)
	if err == nil && p == nil {
		p = &peer{hostID: hostID, name: hostID}
	}
	return p, err
}

// errUnreadable is a stored message that can't be read: its own trouble, which
// must not become that of all others.
var errUnreadable = errors.New("cannot read the message from host.db")

// loadEnvelope reads a message that was written here, or returns errUnreadable.
func loadEnvelope(t *tx, msg string) (wire.Envelope, error) {
	var env []byte
	found, err := t.get("SELECT envelope FROM messages WHERE id = ?", []any{msg}, &env)
	if err != nil {
		return wire.Envelope{}, err
	}
	e, err := wire.ParseEnvelope(env)
	if !found || err != nil {
		return wire.Envelope{}, errUnreadable
	}
	return e, nil
}
