package hostdb

import (
	"encoding/json"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/backoff"
	"github.com/agentmbx/agentmbx/relay/util/display"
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

// IsTooLargeToLeave reports whether a queued message is over the relay's limit, and its host has no LAN address.
func IsTooLargeToLeave(t *Tx, msg, hostID string) (bool, error) {
	return t.Exists("SELECT 1 FROM outbox JOIN peers USING (fold) WHERE msg = ? AND fold = ? AND fault = ? AND addr = ''", msg, hostID, string(FaultItemSize))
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

// setFailure is the SQL that records a failed attempt in either queue. Its
// parameters are the next attempt's time, the reason and the fault.
const setFailure = " SET attempts = attempts + 1, next_at = ?1, error = ?2, fault = ?3, faults = iif(?3 = '', 0, faults + 1) "

// PostponeMail records a message's failed attempt, and schedules the next one after wait.
func PostponeMail(t *Tx, msg, hostID string, wait time.Duration, f Fault, reason string) error {
	return t.Exec("UPDATE outbox"+setFailure+"WHERE msg = ?4 AND fold = ?5", t.Now+wait.Milliseconds(), display.Line(reason), string(f), msg, hostID)
}

// SetOutboxError stores why a message is waiting.
func SetOutboxError(t *Tx, msg, hostID, reason string) error {
	return t.Exec("UPDATE outbox SET error = ? WHERE msg = ? AND fold = ?", display.Line(reason), msg, hostID)
}

// FailedMail is an outbox row with the reason for its last failure.
type FailedMail struct{ Msg, HostID, Reason string }

// ExhaustedMail returns up to MaxDue rows that had run out of attempts at the time started.
func ExhaustedMail(t *Tx, started int64) ([]FailedMail, error) {
	return t.Collect(func(r *FailedMail) []any { return []any{&r.Msg, &r.HostID, &r.Reason} },
		"SELECT msg, fold, error FROM outbox WHERE state = 'queued' AND "+exhausted+" ORDER BY queued_at LIMIT ?2", started, MaxDue)
}

// OldestQueued returns up to limit of a peer's queued messages.
func OldestQueued(t *Tx, hostID string, limit int) ([]string, error) {
	return t.Column[string]("SELECT msg FROM outbox WHERE fold = ? ORDER BY queued_at, msg LIMIT ?", hostID, limit)
}

// QueueMail adds a stored message's route to a host, and its outbox row.
func QueueMail(t *Tx, msg, hostID string, recipients []string) error {
	to, err := json.Marshal(recipients)
	if err != nil {
		return err
	}
	if err := t.Exec("INSERT INTO routes (msg, fold, recipients, state, at) VALUES (?, ?, ?, 'queued', ?)", msg, hostID, string(to), t.Now); err != nil {
		return err
	}
	return t.Exec("INSERT INTO outbox (msg, fold, queued_at, next_at) VALUES (?, ?, ?, ?)", msg, hostID, t.Now, t.Now)
}
