package hostdb

import (
	"errors"
	"time"

	"github.com/agentmbx/agentmbx/relay/backoff"
	"github.com/agentmbx/agentmbx/relay/display"
)

// Retry schedule of queued messages and receipts.
const (
	FirstBackoff       = 5 * time.Second
	MaxBackoff         = time.Hour
	OutboxLife         = 72 * time.Hour // how long a row is retried if no relay has accepted it
	LastHourAge        = OutboxLife - time.Hour
	RelayAfterAttempts = 2 // LAN attempts before a row is pushed to the relay
)

// RetryDelay returns the delay before the next attempt, given the number of earlier attempts.
func RetryDelay(attempts int) time.Duration {
	return backoff.Double(FirstBackoff, MaxBackoff, attempts)
}

// InOutbox reports whether a message still waits in the outbox for a host.
func InOutbox(t *Tx, msg, hostID string) (bool, error) {
	return t.Exists("SELECT 1 FROM outbox WHERE msg = ? AND fold = ?", msg, hostID)
}

// RemoveFromOutbox deletes a message's outbox row for one host.
func RemoveFromOutbox(t *Tx, msg, hostID string) error {
	return t.Exec("DELETE FROM outbox WHERE msg = ? AND fold = ?", msg, hostID)
}

// SetRouteState sets the state of a message's route to a host, and clears the route's error.
func SetRouteState(t *Tx, msg, hostID, state string) error {
	return t.Exec("UPDATE routes SET state = ?, at = ?, error = '' WHERE msg = ? AND fold = ?", state, t.Now, msg, hostID)
}

// SetRouteError stores the explanation that agentmbx sent shows beside a route's state.
func SetRouteError(t *Tx, msg, hostID, cause string) error {
	return t.Exec("UPDATE routes SET error = ? WHERE msg = ? AND fold = ?", display.Line(cause), msg, hostID)
}

// EndRoute stops all attempts to send a message to a host, and deletes its sealed bytes.
// sent is the final state of the relay's copy, if one is outstanding, and route is the
// route's new state.
func EndRoute(t *Tx, msg, hostID, sent, route string) error {
	if err := RemoveFromOutbox(t, msg, hostID); err != nil {
		return err
	}
	err := t.Exec("UPDATE relay_sent SET state = ?, state_at = ? WHERE msg = ? AND fold = ? AND state IN ('relay-accepted', 'repush')", sent, t.Now, msg, hostID)
	if err != nil {
		return err
	}
	if err := t.Exec("DELETE FROM wires WHERE msg = ? AND fold = ?", msg, hostID); err != nil {
		return err
	}
	return SetRouteState(t, msg, hostID, route)
}

// The ways to end a route on purpose. Each is stored as the first word of the route's error,
// so that older versions can still open host.db and show the cause.
const (
	Discarded = "discarded"
	Cancelled = "cancelled"

	// Stopped is an SQL expression for that word in the route r, or for an empty string.
	Stopped = "CASE WHEN r.error GLOB 'discarded *' THEN 'discarded' WHEN r.error GLOB 'cancelled *' THEN 'cancelled' ELSE '' END"
)

// StopRoute is EndRoute for a message that was Discarded or Cancelled.
func StopRoute(t *Tx, msg, hostID, state, how, detail string) error {
	if err := EndRoute(t, msg, hostID, "unconfirmed", state); err != nil {
		return err
	}
	return SetRouteError(t, msg, hostID, how+" "+detail)
}

// MarkConfirmed records that a peer has confirmed a message, which ends its route.
func MarkConfirmed(t *Tx, msg string, p *Peer) error {
	if err := errors.Join(resendEarlier(t, msg, p.HostID), EndRoute(t, msg, p.HostID, "settled", "confirmed")); err != nil {
		return err
	}
	err := t.ExecAll([]string{
		// A late receipt overrides an earlier failure.
		"UPDATE relay_sent SET state = 'settled' WHERE msg = ?1 AND fold = ?2 AND state <> 'settled'",
		// The peer verified the message, so it knows the keys that this host had by then.
		`DELETE FROM rotation_peers WHERE fold = ?2 AND
			(SELECT at FROM rotations r WHERE r.new_key = rotation_peers.new_key) < (SELECT at FROM messages WHERE id = ?1)`,
	}, msg, p.HostID)
	if err != nil || p.Confirms {
		return err
	}
	return t.Exec("UPDATE peers SET confirms = 1 WHERE fold = ?", p.HostID)
}

// NextReceiptSeq returns the next sequence number for a receipt. The numbers increase even
// if the clock goes back. They are at least the current time, so they also stay ahead of
// numbers that were lost when host.db was restored from a backup.
func NextReceiptSeq(t *Tx) (int64, error) {
	last, err := Value[int64](t, "SELECT CAST(value AS INTEGER) FROM facts WHERE name = 'receipt_seq'")
	if err != nil {
		return 0, err
	}
	seq := max(last+1, t.Now)
	return seq, SetFact(t, "receipt_seq", seq)
}

// ExpireReceipts deletes queued receipts that could not be delivered in time, and the
// copies of relayed receipts whose retention at the relay has ended.
func ExpireReceipts(t *Tx, started int64) error {
	if err := t.Exec("DELETE FROM receipts_sent WHERE (msg, recipient, fold) IN (SELECT msg, recipient, fold FROM receipts_sent WHERE expires_at < ? LIMIT 1000)", t.Now); err != nil {
		return err
	}
	n, err := t.ExecCount("DELETE FROM receipts_out WHERE (msg, recipient, seq) IN (SELECT msg, recipient, seq FROM receipts_out WHERE "+Exhausted+" LIMIT 1000)", started)
	if err != nil || n == 0 {
		return err
	}
	return Audit(t, "receipt.expired", display.Plural(n, "receipt")+" dropped after 72 hours of failed delivery")
}
