package hostdb

import "strings"

// A relay drops the ID of an expired message as a duplicate, so a new message replaces it. The route
// keeps its state, so that a late receipt still confirms it.

const (
	// expiredUnseen is true of a route r and its copy s if that expired, and nothing shows that the host has the message.
	expiredUnseen = "s.state = 'expired' AND NOT s.uncertain AND r.state = 'undelivered' AND " + neverHandedOver + " AND " + noUnknownRecipient

	// Replacement is an SQL expression for the ID of the message that has replaced the route r, or NULL.
	Replacement = "(SELECT value FROM facts WHERE name = '" + mailPrefix + "' || r.msg || '" + replacedFact + "' || r.fold)"
)

// Superseded begins the detail of a replacement that was cancelled because the original had arrived.
// The original's ID follows. Like Cancelled, it is a stored format.
const Superseded = "after a receipt for "

// IsSuperseded reports whether the host itself has cancelled the route, with the detail Superseded.
func (r Route) IsSuperseded() bool { return strings.HasPrefix(r.Error, Cancelled+" "+Superseded) }

// AllExpired returns the routes to peers whose copy has expired and has no replacement, oldest first.
func AllExpired(t *Tx) ([]WaitingRoute, error) {
	return queryRoutes(t, `SELECT r.msg, r.fold, p.name, r.recipients, m.sender, m.subject, 'relay-accepted'
		FROM relay_sent s CROSS JOIN routes r USING (msg, fold) JOIN peers p USING (fold) JOIN messages m ON m.id = r.msg
		WHERE `+expiredUnseen+" AND "+Replacement+" IS NULL ORDER BY m.n, r.fold")
}

// HasExpired reports whether a route's copy has expired, with no sign that the host has the message.
func HasExpired(t *Tx, msg, hostID string) (bool, error) {
	return t.Exists("SELECT 1 FROM routes r JOIN relay_sent s USING (msg, fold) WHERE msg = ? AND fold = ? AND "+expiredUnseen, msg, hostID)
}

// DoubtEarlierEpoch marks a relay's copy as uncertain if the epoch has changed since the accept, because the
// relay may have lost the host's ack.
func DoubtEarlierEpoch(t *Tx, msg, hostID string) error {
	return t.Exec(`UPDATE relay_sent SET uncertain = 1 WHERE msg = ? AND fold = ?
		AND epoch <> (SELECT epoch FROM relays WHERE url = (SELECT value FROM facts WHERE name = ?))`, msg, hostID, RelayFact)
}

// CancelExpired marks a route as cancelled if its copy has expired. It keeps its state.
func CancelExpired(t *Tx, msg, hostID, detail string) error {
	if expired, err := HasExpired(t, msg, hostID); err != nil || !expired {
		return err
	}
	return SetRouteError(t, msg, hostID, Cancelled+" "+detail)
}

// ReplacementOf returns the ID of the newest message that has replaced a route, or "".
func ReplacementOf(t *Tx, msg, hostID string) (string, error) {
	return Fact(t, mailPrefix+msg+replacedFact+hostID)
}

// Replace stores the replacement of a route, and of those of the earlier messages that msg had replaced.
func Replace(t *Tx, msg, hostID, replacement string, earlier []string) error {
	for _, id := range earlier {
		if err := t.Exec("UPDATE facts SET value = ? WHERE name = ? AND value = ?", replacement, mailPrefix+id+replacedFact+hostID, msg); err != nil {
			return err
		}
	}
	return SetFact(t, mailPrefix+msg+replacedFact+hostID, replacement)
}

// WithReplacements returns msg, followed by the newest replacement of each of its routes, without duplicates.
func WithReplacements(t *Tx, msg string) ([]string, error) {
	ids, err := t.Column[string]("SELECT DISTINCT value FROM facts WHERE name > ?1 AND name < ?1 || '~' ORDER BY value", mailPrefix+msg+replacedFact)
	return append([]string{msg}, ids...), err
}
