package hostdb

import (
	"encoding/json"
	"time"
)

// A route is the progress of one message to one host. Four columns of routes hold its state:
//
//   - state is the latest step; host.Route lists the values.
//   - resend_at is NULL until the host accepts the message over the LAN. It is then the time at
//     which to send it again if no receipt arrives, or 0 once resends have ended. It stays set
//     when a resend changes state, so it shows that the host may have the message.
//   - unknown lists the recipients for which the host reported no mailbox.
//   - error is the cause of a failure. Its first word marks a route that was [Stopped] on purpose.
//     A confirmed route has one only if its host was removed before it had acked the message.
//
// These SQL conditions on the route r name the combinations.
const (
	neverHandedOver     = "r.resend_at IS NULL"
	endedWithoutReceipt = "(r.state IN ('undelivered', 'unconfirmed') OR (r.state = 'handed-over' AND r.resend_at = 0))"
	noUnknownRecipient  = "r.unknown = ''"
	notStopped          = Stopped + " = ''"
	awaitsAck           = "r.state = 'confirmed' AND r.error = '' AND EXISTS (SELECT 1 FROM confirmations c WHERE c.msg = r.msg AND c.fold = r.fold AND c.state <> 'acked')"
	removedBeforeAck    = "r.state = 'confirmed' AND r.error <> ''"
)

// WaitingRoute is a route that can be cancelled or sent again.
type WaitingRoute struct {
	ID, HostID, Host, Sender, Subject, Stage string
	To                                       []string
}

// AllWaiting returns the waiting routes, oldest first.
func AllWaiting(t *Tx) ([]WaitingRoute, error) { return waitingRoutes(t, "true") }

// FindWaiting returns a message's route to a host, if that is waiting.
func FindWaiting(t *Tx, msg, hostID string) ([]WaitingRoute, error) {
	return waitingRoutes(t, "r.msg = ? AND r.fold = ?", msg, hostID)
}

// WaitingFor returns the waiting routes to a host.
func WaitingFor(t *Tx, hostID string) ([]WaitingRoute, error) {
	return waitingRoutes(t, "r.fold = ?", hostID)
}

// StoppedBySender is the "did" of the ack of a stopped task. It lets a repeated request get the same outcome.
const StoppedBySender = "stopped by its sender"

// answersStoppedTask is an SQL condition on the message m and its route r.
const answersStoppedTask = "EXISTS (SELECT 1 FROM deliveries d WHERE d.msg = " + parentID + " AND d.did = '" + StoppedBySender + `'
	AND (SELECT origin FROM messages WHERE id = d.msg) = r.fold)`

// WaitingForStopped returns the waiting routes of the replies to tasks that a host has sent and then stopped.
func WaitingForStopped(t *Tx, hostID string) ([]WaitingRoute, error) {
	return waitingRoutes(t, "r.fold = ? AND "+answersStoppedTask, hostID)
}

// waitingRoutes returns the waiting routes that match where. A v2 push always stores its bytes
// first. An attempt over the LAN or v1 leaves no record while it runs, so one is assumed
// wherever it is possible.
func waitingRoutes(t *Tx, where string, args ...any) ([]WaitingRoute, error) {
	return queryRoutes(t, `SELECT r.msg, r.fold, p.name, r.recipients, m.sender, m.subject, CASE
			WHEN s.msg IS NOT NULL THEN 'relay-accepted'
			WHEN w.msg IS NOT NULL OR p.addr <> '' AND p.enc_key IS NOT NULL OR EXISTS (SELECT 1 FROM relays WHERE key IS NULL AND enrolled <> '') THEN 'attempted'
			ELSE 'unsent' END
		FROM routes r JOIN peers p USING (fold) LEFT JOIN relay_sent s USING (msg, fold) LEFT JOIN wires w USING (msg, fold) JOIN messages m ON m.id = r.msg
		WHERE r.state IN ('queued', 'relay-accepted') AND `+neverHandedOver+" AND "+where+" ORDER BY m.n, r.fold", args...)
}

// AllFailed returns the routes that QueueAgain accepts, oldest first.
func AllFailed(t *Tx) ([]WaitingRoute, error) { return failedRoutes(t, "true") }

// failedRoutes returns the routes that match where, and that a former peer had not acked or that
// have ended without a receipt. It leaves out those that were stopped on purpose or replaced, and those that
// reached the relay or the host during the current pairing, because a second copy would be dropped as a duplicate.
func failedRoutes(t *Tx, where string, args ...any) ([]WaitingRoute, error) {
	return queryRoutes(t, `SELECT r.msg, r.fold, p.name, r.recipients, m.sender, m.subject, iif(s.msg IS NOT NULL, 'relay-accepted', 'attempted')
		FROM routes r JOIN peers p USING (fold) LEFT JOIN relay_sent s USING (msg, fold) JOIN messages m ON m.id = r.msg
		WHERE ((`+removedBeforeAck+") OR ("+endedWithoutReceipt+`
			AND (r.at <= p.paired_at OR (s.msg IS NULL AND `+neverHandedOver+`))
			AND `+noUnknownRecipient+" AND "+notStopped+" AND "+Replacement+" IS NULL)) AND "+where+" ORDER BY m.n, r.fold", args...)
}

// QueueAgain puts a failed route back in the outbox and returns it. If the route is not one of
// AllFailed, it returns nothing.
func QueueAgain(t *Tx, msg, hostID string) ([]WaitingRoute, error) {
	found, err := failedRoutes(t, "r.msg = ? AND r.fold = ?", msg, hostID)
	if err != nil || len(found) == 0 {
		return nil, err
	}
	err = t.execAll([]string{
		"DELETE FROM relay_sent WHERE msg = ? AND fold = ?",
		"DELETE FROM confirmations WHERE msg = ? AND fold = ?", // the new machine's receipts would count as stale
		"DELETE FROM routes WHERE msg = ? AND fold = ?",
	}, msg, hostID)
	if err != nil {
		return nil, err
	}
	return found, QueueMail(t, msg, hostID, found[0].To)
}

func queryRoutes(t *Tx, query string, args ...any) (list []WaitingRoute, err error) {
	err = t.Each(query, args, func(scan func(...any) error) error {
		var w WaitingRoute
		var to []byte
		if err := scan(&w.ID, &w.HostID, &w.Host, &to, &w.Sender, &w.Subject, &w.Stage); err != nil {
			return err
		}
		list = append(list, w)
		return json.Unmarshal(to, &list[len(list)-1].To)
	})
	return list, err
}

// HandedOverTo returns the unconfirmed messages that a peer has accepted over the LAN.
func HandedOverTo(t *Tx, hostID string) ([]string, error) {
	return t.Column[string]("SELECT msg FROM routes WHERE fold = ? AND resend_at IS NOT NULL AND state IN ('queued', 'relay-accepted', 'handed-over')", hostID)
}

// SenderCount is the number of messages from one address.
type SenderCount struct {
	Sender   string
	Messages int
}

func (s *SenderCount) columns() []any { return []any{&s.Sender, &s.Messages} }

// QueuedBySender counts a peer's mail in the outbox.
func QueuedBySender(t *Tx, hostID string) ([]SenderCount, error) {
	return t.Collect((*SenderCount).columns, "SELECT m.sender, count(*) FROM outbox o JOIN messages m ON m.id = o.msg WHERE o.fold = ? GROUP BY m.sender", hostID)
}

// RelayedBySender counts a peer's unconfirmed mail at the relay.
func RelayedBySender(t *Tx, hostID string) ([]SenderCount, error) {
	return t.Collect((*SenderCount).columns, `SELECT m.sender, count(*) FROM relay_sent s JOIN messages m ON m.id = s.msg
		WHERE s.fold = ? AND s.state = 'relay-accepted' GROUP BY m.sender`, hostID)
}

// NotAckedBySender counts the mail that a peer has confirmed, and that one of its mailboxes has not acked.
func NotAckedBySender(t *Tx, hostID string) ([]SenderCount, error) {
	return notAckedBySender(t, hostID, "true")
}

// NotAckedWorkBySender is like NotAckedBySender, but leaves out progress notes, which ask for nothing,
// and the replies to tasks that their sender has stopped.
func NotAckedWorkBySender(t *Tx, hostID string) ([]SenderCount, error) {
	return notAckedBySender(t, hostID, "NOT ("+isProgressNote+" AND "+parentID+" IS NOT NULL) AND NOT "+answersStoppedTask)
}

func notAckedBySender(t *Tx, hostID, where string) ([]SenderCount, error) {
	return t.Collect((*SenderCount).columns,
		"SELECT m.sender, count(*) FROM routes r CROSS JOIN messages m ON m.id = r.msg WHERE r.fold = ? AND "+awaitsAck+" AND "+where+" GROUP BY m.sender", hostID)
}

// CountNotAcked is the sum of NotAckedBySender for all peers.
func CountNotAcked(t *Tx) (int, error) {
	return t.Value[int]("SELECT count(*) FROM routes r JOIN peers USING (fold) WHERE " + awaitsAck)
}

// Recipients returns the JSON array of the addresses that resolved to a host.
func Recipients(t *Tx, msg, hostID string) ([]byte, error) {
	return t.Value[[]byte]("SELECT recipients FROM routes WHERE msg = ? AND fold = ?", msg, hostID)
}

// HasRoute reports whether a stored message was sent to a host.
func HasRoute(t *Tx, msg, hostID string) (bool, error) {
	return t.Exists("SELECT 1 FROM routes WHERE msg = ? AND fold = ?", msg, hostID)
}

// Route is the progress of a message to one host. host.Route describes the fields.
type Route struct {
	Host           string
	To             []string
	State          string
	At             time.Time
	Relay          string
	Attempts       int
	Error, Stopped string
	ResentAs       string
}

// RoutesOf returns a message's routes, ordered by host.
func RoutesOf(t *Tx, id string) (routes []Route, err error) {
	routes = []Route{}
	err = t.Each(`SELECT coalesce(p.name, r.fold), r.recipients, r.state, r.at, coalesce(s.state, ''), coalesce(o.attempts, 0),
		coalesce(nullif(o.error, ''), nullif(r.error, ''), iif(r.unknown = '', '', 'the host has no mailbox for ' || r.unknown)), `+Stopped+`, coalesce(`+Replacement+`, '')
		FROM routes r LEFT JOIN peers p ON p.fold = r.fold LEFT JOIN relay_sent s ON s.msg = r.msg AND s.fold = r.fold
		LEFT JOIN outbox o ON o.msg = r.msg AND o.fold = r.fold WHERE r.msg = ? ORDER BY r.fold`, []any{id}, func(scan func(...any) error) error {
		var r Route
		var to []byte
		if err := scan(&r.Host, &to, &r.State, scanMillis(&r.At), &r.Relay, &r.Attempts, &r.Error, &r.Stopped, &r.ResentAs); err != nil {
			return err
		}
		if r.Stopped == Discarded {
			r.Relay = r.Stopped
		}
		routes = append(routes, r)
		return json.Unmarshal(to, &routes[len(routes)-1].To)
	})
	return routes, err
}

// CountOnItsWay counts the routes that are queued here, and those that are unconfirmed at the relay.
func CountOnItsWay(t *Tx) (queued, atRelay int64, err error) {
	_, err = t.Get("SELECT count(*) FILTER (WHERE state = 'queued'), count(*) FILTER (WHERE state <> 'queued') FROM routes WHERE "+onItsWay, nil, &queued, &atRelay)
	return queued, atRelay, err
}

// HasEndedWithoutReceipt reports whether this host has stopped waiting for a route's receipt.
func HasEndedWithoutReceipt(t *Tx, msg, hostID string) (bool, error) {
	return t.Exists("SELECT 1 FROM routes r WHERE msg = ? AND fold = ? AND "+endedWithoutReceipt, msg, hostID)
}
