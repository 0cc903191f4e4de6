package hostdb

import (
	"cmp"
	"errors"
	"time"

	"github.com/agentmbx/agentmbx/relay/backoff"
	"github.com/agentmbx/agentmbx/relay/display"
)

// Retry schedule of queued messages and receipts.
const (
	FirstBackoff       = 5 * time.Second
	MaxBackoff         = time.Hour
	OutboxLife         = 72 * time.Hour // of a row that no relay holds
	LastHourAge        = OutboxLife - time.Hour
	RelayAfterAttempts = 2 // attempts over the LAN before the relay takes a row
)

// RetryDelay is the wait after so many attempts.
func RetryDelay(attempts int) time.Duration {
	return backoff.Double(FirstBackoff, MaxBackoff, attempts)
}

// InOutbox reports whether a message still waits in the outbox for a host.
func InOutbox(t *Tx, msg, hostID string) (bool, error) {
	return t.Exists("SELECT 1 FROM outbox WHERE msg = ? AND fold = ?", msg, hostID)
}

// RemoveFromOutbox takes a row out of the outbox.
func RemoveFromOutbox(t *Tx, msg, hostID string) error {
	return t.Exec("DELETE FROM outbox WHERE msg = ? AND fold = ?", msg, hostID)
}

// SetRouteState sets a route's state and clears the cause of the previous one.
func SetRouteState(t *Tx, msg, hostID, state string) error {
	return t.Exec("UPDATE routes SET state = ?, at = ?, error = '' WHERE msg = ? AND fold = ?", state, t.Now, msg, hostID)
}

// SetRouteError stores what agentmbx sent shows beside a route's state.
func SetRouteError(t *Tx, msg, hostID, cause string) error {
	return t.Exec("UPDATE routes SET error = ? WHERE msg = ? AND fold = ?", display.Line(cause), msg, hostID)
}

// EndRoute ends a message's way to a host: nothing waits for it any more, neither
// here nor of what a relay holds. sent is the state of the relay's copy, if it
// has one that is open, route that of the way.
func EndRoute(t *Tx, msg, hostID, sent, route string) error {
	return cmp.Or(
		RemoveFromOutbox(t, msg, hostID),
		t.Exec("UPDATE relay_sent SET state = ?, state_at = ? WHERE msg = ? AND fold = ? AND state IN ('relay-accepted', 'repush')", sent, t.Now, msg, hostID),
		t.Exec("DELETE FROM wires WHERE msg = ? AND fold = ?", msg, hostID),
		SetRouteState(t, msg, hostID, route),
	)
}

// MarkConfirmed ends a message's way to a host: it is there.
func MarkConfirmed(t *Tx, msg string, p *Peer) error {
	if err := errors.Join(resendEarlier(t, msg, p.HostID), EndRoute(t, msg, p.HostID, "settled", "confirmed")); err != nil {
		return err
	}
	err := t.ExecAll([]string{
		// A late receipt corrects an earlier verdict.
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

// NextReceiptSeq never goes back, whatever the clock does, and stays ahead of
// what a restored older copy of host.db has forgotten.
func NextReceiptSeq(t *Tx) (int64, error) {
	last, err := Value[int64](t, "SELECT CAST(value AS INTEGER) FROM facts WHERE name = 'receipt_seq'")
	if err != nil {
		return 0, err
	}
	seq := max(last+1, t.Now)
	return seq, SetFact(t, "receipt_seq", seq)
}

// ExpireReceipts drops the receipts that could not be delivered, and the copies of
// those that the relay no longer keeps.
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
