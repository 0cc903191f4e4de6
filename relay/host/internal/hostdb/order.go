package hostdb

import "time"

// A host sends its mail to a peer in the order of the messages' IDs. The queries in this file
// find the mail that must go before a given message.

const (
	// onItsWay matches the routes whose message is not known to have arrived or failed.
	onItsWay = "state IN ('queued', 'relay-accepted')"

	// inLine matches the outbox rows that later mail must not overtake at the relay. It leaves out
	// the faults for which DelaysLaterMail is false, and conflicts, which the relay already has.
	inLine = "fault NOT IN ('item', 'item-size', 'proxy-size', 'quota-size', 'message') AND (state = 'queued' OR attempts = 0 OR fault <> '')"

	// overQuota matches the outbox rows that only smaller mail may overtake at the relay.
	overQuota = "fault = 'quota-size'"
)

// LastOnItsWay returns the highest ID of the mail that is on its way to a host, or "".
func LastOnItsWay(t *Tx, hostID string) (string, error) {
	return t.Value[string]("SELECT msg FROM routes WHERE fold = ? AND "+onItsWay+" ORDER BY msg DESC LIMIT 1", hostID)
}

// RelayHasAtLeast reports whether a relay has accepted n of the messages that are on their way
// to a host. It checks only the oldest n+MaxDue.
func RelayHasAtLeast(t *Tx, hostID string, n int64) (bool, error) {
	relayed, err := t.Column[bool](`SELECT EXISTS (SELECT 1 FROM relay_sent s WHERE s.msg = routes.msg AND s.fold = routes.fold)
		FROM routes WHERE fold = ? AND `+onItsWay+" ORDER BY msg LIMIT ?", hostID, n+MaxDue)
	for _, isRelayed := range relayed {
		if isRelayed {
			n--
		}
	}
	return n <= 0, err
}

// QueuedBetween returns, in order, the first MaxDue IDs between after and before in a host's
// outbox. It includes mail that a relay has accepted only if withRelayed is set.
func QueuedBetween(t *Tx, hostID, after, before string, withRelayed bool) ([]string, error) {
	const between = "SELECT msg FROM outbox WHERE fold = ?1 AND msg > ?2 AND msg < ?3 AND "
	return t.Column[string](between+"state = 'queued' UNION ALL "+between+"state = 'repush' AND ?4 ORDER BY msg LIMIT ?5",
		hostID, after, before, withRelayed, MaxDue)
}

// EachInLine is like MailQueue.EachDueFor for the rows, due or not, that must reach the relay
// before the message last, or are that message.
func EachInLine(t *Tx, hostID, last string, more func() bool, take func(scan func(...any) error) error) error {
	return eachWhile(t, outboxThrough(inLine), []any{hostID, t.Now, last}, more, take)
}

// EachOverQuota is like EachInLine for the rows with FaultQuotaSize. It stops one row after a full batch.
// Later mail waits only for the rows that it returns, so mail of any size may overtake the others.
func EachOverQuota(t *Tx, hostID, last string, take func(scan func(...any) error) error) error {
	return t.Each(outboxThrough(overQuota)+" LIMIT ?4", []any{hostID, t.Now, last, MaxDue + 1}, take)
}

func outboxThrough(where string) string {
	return "SELECT " + MailQueue.columns + " FROM outbox WHERE fold = ?1 AND msg <= ?3 AND " + where + " ORDER BY msg"
}

// PostponeBehind gives a message the retry time and the failure of an earlier one. If that no
// longer waits with the fault f, the message stays due.
func PostponeBehind(t *Tx, msg, hostID, earlier string, f Fault) error {
	var nextAt int64
	var reason string
	waits, err := t.Get("SELECT next_at, error FROM outbox WHERE msg = ? AND fold = ? AND fault = ? AND +next_at > ?",
		[]any{earlier, hostID, string(f), t.Now}, &nextAt, &reason)
	if err != nil || !waits {
		return err
	}
	return PostponeMail(t, msg, hostID, time.Duration(nextAt-t.Now)*time.Millisecond, f, reason)
}
