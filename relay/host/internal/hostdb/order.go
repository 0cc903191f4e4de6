package hostdb

// A host sends its mail to a peer in the order of the messages' IDs. The queries in this file
// find the mail that must go before a given message.

const (
	// onItsWay matches the routes whose message is not known to have arrived or failed.
	onItsWay = "state IN ('queued', 'relay-accepted')"

	// inLine matches the outbox rows that later mail must not overtake at the relay. It leaves out
	// the faults for which DelaysLaterMail is false, and conflicts, which the relay already has.
	inLine = "fault NOT IN ('item', 'item-size', 'proxy-size', 'quota-size', 'message') AND (state = 'queued' OR attempts = 0 OR fault <> '')"
)

// LastOnItsWay returns the highest ID of the mail that is on its way to a host, or "".
func LastOnItsWay(t *Tx, hostID string) (string, error) {
	return Value[string](t, "SELECT msg FROM routes WHERE fold = ? AND "+onItsWay+" ORDER BY msg DESC LIMIT 1", hostID)
}

// IsOnItsWay reports whether a message for a host is queued here or at the relay.
func IsOnItsWay(t *Tx, msg, hostID string) (bool, error) {
	return t.Exists("SELECT 1 FROM routes WHERE msg = ? AND fold = ? AND "+onItsWay, msg, hostID)
}

// FirstIsAtRelay reports whether the relay has the oldest message that is on its way to a host.
func FirstIsAtRelay(t *Tx, hostID string) (bool, error) {
	return Value[bool](t, "SELECT state = 'relay-accepted' FROM routes WHERE fold = ? AND "+onItsWay+" ORDER BY msg LIMIT 1", hostID)
}

// MailOnItsWay returns, in order, the first MaxDue IDs between after and before of the mail that
// is on its way to a host. It leaves out relayed mail that is older than RedeliverFor.
func MailOnItsWay(t *Tx, hostID, after, before string) ([]string, error) {
	return Column[string](t, "SELECT msg FROM routes WHERE fold = ? AND msg > ? AND msg < ? AND "+onItsWay+`
		AND (state = 'queued' OR (SELECT at FROM messages WHERE id = msg) > ?) ORDER BY msg LIMIT ?`,
		hostID, after, before, t.Now-RedeliverFor.Milliseconds(), MaxDue)
}

// EachInLine is like MailQueue.EachDueFor for the rows, due or not, that must reach the relay
// before the message last, or are that message.
func EachInLine(t *Tx, hostID, last string, more func() bool, take func(scan func(...any) error) error) error {
	query := "SELECT " + MailQueue.columns + " FROM outbox WHERE fold = ?1 AND msg <= ?3 AND " + inLine + " ORDER BY msg"
	return eachWhile(t, query, []any{hostID, t.Now, last}, more, take)
}

// RetryNextInLine ends the backoff of a host's first MaxDue messages after the message with
// the ID after, which has just got through.
func RetryNextInLine(t *Tx, hostID, after string) error {
	return t.Exec(`UPDATE outbox SET next_at = ?2 WHERE +next_at > ?2 AND (msg, fold) IN
		(SELECT msg, fold FROM outbox WHERE fold = ?1 AND msg > ?3 AND `+inLine+" ORDER BY msg LIMIT ?4)", hostID, t.Now, after, MaxDue)
}
