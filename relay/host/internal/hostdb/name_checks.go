package hostdb

import "strings"

// AddNameCheck schedules the check of whether any host has a bare name or role.
func AddNameCheck(t *Tx, msg, name string) error {
	return t.Exec("INSERT OR IGNORE INTO name_checks (msg, name, next_at) VALUES (?, ?, ?)", msg, name, t.Now+NameWait.Milliseconds())
}

// SetUnknownNames stores the names for which a host has no mailbox. It returns 0 for a repeated
// report.
func SetUnknownNames(t *Tx, msg, hostID string, names []string) (int64, error) {
	return t.ExecCount("UPDATE routes SET unknown = ? WHERE msg = ? AND fold = ? AND unknown = ''", strings.Join(names, " "), msg, hostID)
}

// HasUnknownNames reports whether a host has reported that it has no mailbox for some recipients of a message.
func HasUnknownNames(t *Tx, msg, hostID string) (bool, error) {
	return t.Exists("SELECT 1 FROM routes WHERE msg = ? AND fold = ? AND unknown <> ''", msg, hostID)
}

// HasOnlyRecipients reports whether a route is unconfirmed and has exactly n recipients.
func HasOnlyRecipients(t *Tx, msg, hostID string, n int) (bool, error) {
	return t.Exists("SELECT 1 FROM routes WHERE msg = ? AND fold = ? AND state IN ('queued', 'relay-accepted', 'handed-over') AND json_array_length(recipients) = ?", msg, hostID, n)
}

// ReachedNoMailbox reports whether a host has reported that it has none of a message's recipients.
func ReachedNoMailbox(t *Tx, msg, hostID string) (bool, error) {
	return t.Exists("SELECT 1 FROM routes WHERE msg = ? AND fold = ? AND state = 'handed-over' AND unknown <> '' AND error <> ''", msg, hostID)
}

// NameChecksDue returns the message IDs of up to MaxDue checks that are due.
func NameChecksDue(t *Tx, fetchedUntil int64) ([]string, error) {
	return t.Column[string]("SELECT msg FROM name_checks WHERE next_at <= ? LIMIT ?", fetchedUntil, MaxDue)
}

// UncheckedNames returns a message's names that are undecided.
func UncheckedNames(t *Tx, msg string) ([]string, error) {
	return t.Column[string]("SELECT name FROM name_checks WHERE msg = ?", msg)
}

// EndNameCheck deletes the check of a name that is decided.
func EndNameCheck(t *Tx, msg, name string) error {
	return t.Exec("DELETE FROM name_checks WHERE msg = ? AND name = ?", msg, name)
}

// PostponeNameChecks schedules the next check of a message's names.
func PostponeNameChecks(t *Tx, msg string) error {
	return t.Exec("UPDATE name_checks SET next_at = ? WHERE msg = ?", t.Now+NameWait.Milliseconds(), msg)
}

// NameOutcomes returns what each of a message's routes shows about a name: found, unknown, failed,
// pending or silent.
func NameOutcomes(t *Tx, msg, name string, fetchedUntil int64) ([]string, error) {
	return t.Column[string](`SELECT CASE
			WHEN instr(' ' || r.unknown || ' ', ' ' || ?2 || ' ') THEN 'unknown'
			WHEN r.unknown <> '' THEN 'found'
			WHEN r.state IN ('undelivered', 'unconfirmed') THEN 'failed'
			WHEN r.at > ?3 OR r.state IN ('queued', 'relay-accepted') AND coalesce(s.fetched, 0) < ?4 THEN 'pending'
			WHEN EXISTS (SELECT 1 FROM confirmations c WHERE c.msg = r.msg AND c.fold = r.fold
				AND (?2 GLOB 'role:*' OR instr(c.recipient, ?2 || '@') = 1)) THEN 'found'
			ELSE 'silent' END
		FROM routes r LEFT JOIN relay_sent s USING (msg, fold) WHERE r.msg = ?1`, msg, name, fetchedUntil-NameWait.Milliseconds(), RepeatedFailures)
}

// FailUnmatchedRoutes ends a message's handed-over routes that reached no mailbox.
func FailUnmatchedRoutes(t *Tx, msg, state, reason string) error {
	return t.Exec(`UPDATE routes SET state = ?2, at = ?3, error = ?4 WHERE msg = ?1 AND state = 'handed-over'
		AND (unknown <> '' AND error <> '' OR json_array_length(recipients) = 1)`, msg, state, t.Now, reason)
}
