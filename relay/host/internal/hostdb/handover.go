package hostdb

import "fmt"

// MarkHandedOver records that a host took a message over the LAN. Its receipt can
// still be lost, so the message is sent again until it is confirmed.
func MarkHandedOver(t *Tx, msg, hostID string) error {
	if err := EndRoute(t, msg, hostID, "settled", "handed-over"); err != nil {
		return err
	}
	return scheduleHandover(t, "msg = ?2 AND fold = ?3", msg, hostID)
}

// scheduleHandover sets the next resend of the routes that match where. The wait
// is the message's age, so it doubles. ?1 is the current time, and args start at ?2.
func scheduleHandover(t *Tx, where string, args ...any) error {
	return t.Exec(fmt.Sprintf("UPDATE routes SET resend_at = (SELECT iif(?1 - m.at < %d, ?1 + min(max(?1 - m.at, %d), %d), 0) FROM messages m WHERE m.id = msg) WHERE %s",
		RedeliverFor.Milliseconds(), FirstResend.Milliseconds(), MaxResend.Milliseconds(), where), append([]any{t.Now}, args...)...)
}

const handoverDue = "state = 'handed-over' AND resend_at > 0 AND resend_at <= "

// ResendHandedOver queues handed-over mail whose receipt is overdue. Only mail
// for name@host is sure to get one. A peer that has never sent a receipt may be
// too old for them, so it is tried for a shorter time.
func ResendHandedOver(t *Tx, through int64) error {
	err := t.Exec(`INSERT OR IGNORE INTO outbox (msg, fold, queued_at, next_at) SELECT msg, fold, ?1, ?1 FROM routes WHERE `+handoverDue+`?2
		AND instr(recipients, '@') AND (SELECT at FROM messages WHERE id = msg) > ?1 - (SELECT iif(confirms, ?3, ?4) FROM peers p WHERE p.fold = routes.fold)`,
		t.Now, through, RedeliverFor.Milliseconds(), OutboxLife.Milliseconds())
	if err != nil {
		return err
	}
	return scheduleHandover(t, handoverDue+"?2", through)
}

// KeepHandedOver ends a failed resend of a message that the host took earlier,
// and reports whether this is one. Such a message is not undelivered.
func KeepHandedOver(t *Tx, msg, hostID string) (bool, error) {
	stored, err := t.Exists("SELECT 1 FROM routes WHERE msg = ? AND fold = ? AND resend_at IS NOT NULL", msg, hostID)
	if err != nil || !stored {
		return false, err
	}
	return true, MarkHandedOver(t, msg, hostID)
}
