package hostdb

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"
)

// A relay's accept does not guarantee delivery, because the relay or either host may be
// restored from an older backup. A host therefore resends unconfirmed mail on any sign of
// loss, and otherwise on a slow backoff. Receivers drop the duplicates.
const (
	FirstResend = time.Hour // the index relay_sent_waiting repeats this value
	MaxResend   = 24 * time.Hour

	// RedeliverFor is how long older hosts remember a pruned ID. For older mail, the host
	// does not ask the relay to bypass its duplicate check, because the recipient could get
	// the message twice.
	RedeliverFor = 21 * 24 * time.Hour

	// MaxReplayed is the most receipts that are resent to a peer after a restore. It is half
	// of a relay's default quota for one sender, which leaves space for mail while the peer
	// is offline.
	MaxReplayed = 1000

	// A restored relay probably still has the receipts that are older than a daily backup. A daemon
	// resends those at some time within replaySpread, so that a fleet's do not hold up its mail.
	replayAtOnce = 25 * time.Hour
	replaySpread = 55 * time.Minute // less than MaxBackoff
)

// requeue puts the relay-accepted mail that matches where back into the outbox,
// due now, and sets its resend count to the SQL expression resends. ?1 is the
// current time, and args start at ?2.
func requeue(t *Tx, where, resends string, args ...any) (int64, error) {
	where = " WHERE state = 'relay-accepted' AND " + where
	args = append([]any{t.Now}, args...)
	err := t.execAll([]string{
		"INSERT INTO outbox (msg, fold, state, queued_at, next_at) SELECT msg, fold, 'repush', ?1, ?1 FROM relay_sent" + where +
			" AND +fold IN (SELECT fold FROM peers) ON CONFLICT DO NOTHING",
		"UPDATE routes SET state = 'queued', at = ?1 WHERE (msg, fold) IN (SELECT msg, fold FROM relay_sent" + where + ")",
	}, args...)
	if err != nil {
		return 0, err
	}
	return t.ExecCount("UPDATE relay_sent SET state = 'repush', state_at = ?1, resends = "+resends+where, args...)
}

// RequeueReceipts queues the relayed receipts that match where again. ?1 is the current
// time, and args start at ?2.
func RequeueReceipts(t *Tx, where string, args ...any) error {
	return requeueReceiptsAt(t, "?1", where, args...)
}

// requeueReceiptsAt is RequeueReceipts with an SQL expression for the time at which they are due.
func requeueReceiptsAt(t *Tx, due, where string, args ...any) error {
	return t.Exec(`INSERT INTO receipts_out (msg, recipient, seq, fold, wire, queued_at, next_at, relay)
		SELECT msg, recipient, seq, fold, wire, ?1, `+due+`, 1 FROM receipts_sent WHERE `+where+` ON CONFLICT DO NOTHING`, append([]any{t.Now}, args...)...)
}

// resendPortion is how many sealed bytes ResendDue queues at a time. The relay probably still has that
// mail, so new mail must not wait behind all of it.
const resendPortion = 512 << 10

// ResendDue queues the receipts, and a portion of the mail, whose resend time has come. It reports
// whether more mail is due. Mail that is past its deadline is all queued, because it would be given up next.
func ResendDue(t *Tx, fetchedUntil int64) (more bool, err error) {
	const due = "state_at + resend_after <= ?2 AND (deadline >= ?2 OR (SELECT at FROM messages WHERE id = msg) > ?1 - ?3)"
	const portion = `SELECT msg, fold FROM (SELECT msg, fold,
		total(length(wire)) OVER (ORDER BY msg, fold ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING) AS earlier
		FROM relay_sent LEFT JOIN wires USING (msg, fold) WHERE state = 'relay-accepted' AND ` + due + ") WHERE earlier < ?4"
	_, err = requeue(t, due+" AND (deadline < ?2 OR (msg, fold) IN ("+portion+"))", "resends + 1", fetchedUntil, RedeliverFor.Milliseconds(), resendPortion)
	if err != nil {
		return false, err
	}
	if err := RequeueReceipts(t, "resend_at <= ?2", fetchedUntil); err != nil {
		return false, err
	}
	if err := t.Exec("UPDATE receipts_sent SET resend_at = NULL WHERE resend_at <= ?", fetchedUntil); err != nil {
		return false, err
	}
	return t.Exists("SELECT 1 FROM relay_sent WHERE state = 'relay-accepted' AND "+due, t.Now, fetchedUntil, RedeliverFor.Milliseconds())
}

// resendEarlier brings forward the resend of unconfirmed mail that was sent to a host
// before msg, which that host has just confirmed. Mail that is never confirmed must not be
// resent with every later message, so the delay still grows: 0, 1, 3, 7, 15 and 31 minutes.
func resendEarlier(t *Tx, msg, hostID string) error {
	return t.Exec(`UPDATE relay_sent SET resend_after = 60000 * ((1 << resends) - 1)
		WHERE fold = ?2 AND state = 'relay-accepted' AND resend_after >= 3600000 AND resends < 6
		AND state_at < (SELECT at FROM routes WHERE msg = ?1 AND fold = ?2 AND state IN ('relay-accepted', 'handed-over'))`, msg, hostID)
}

// unnoticedRestore is the maximum age of a copy of its store that a relay can start from
// without noticing. In that case the relay keeps its epoch.
const unnoticedRestore = 10 * time.Minute

// The delays with which ResendAfterOutage repeats a resend.
const (
	outageResendStep    = 15 * time.Second
	outageReceiptsDelay = 2 * time.Minute
)

// Outage describes the reason for a resend.
type Outage struct {
	Since     int64 // the last contact before it
	Restarted bool  // the relay's start ID has changed
	Previous  int64 // when the last such resend was, or 0 if that is unknown
}

// ResendAfterOutage resends the mail, receipts and requests that the relay may have lost in an outage, and
// deletes the record of that outage.
//
// A network that keeps failing must not cause a resend each time, so the delay after a message's last
// push grows: 0, 15, 45 and 105 seconds, and so on. Receipts wait two minutes if the previous resend
// may have covered them. After a restart of the relay, neither delay applies.
func ResendAfterOutage(t *Tx, o Outage) error {
	from := min(o.Since, t.Now) - unnoticedRestore.Milliseconds()
	// A first resend is due in the past, so that it does not wait for the keep-alive of a poll that has just begun.
	err := t.Exec(`UPDATE relay_sent SET resends = iif(?2, 0, resends),
		resend_after = iif(?2 OR resends = 0, ?1 - state_at, min(resend_after, ?3 * ((1 << min(resends, 10)) - 1)))
		WHERE state = 'relay-accepted' AND state_at + resend_after >= ?1 AND state_at >= ?1 AND (resends = 0 OR accepted_at >= ?1)`,
		from, o.Restarted, outageResendStep.Milliseconds())
	if err != nil {
		return err
	}
	var delay time.Duration
	if o.Previous >= from && !o.Restarted {
		delay = outageReceiptsDelay
	}
	err = requeueReceiptsAt(t, "?1 + ?3", "resend_at >= ?2", from+FirstResend.Milliseconds(), delay.Milliseconds())
	return errors.Join(err, resendQueries(t, from), deleteFact(t, relayOutageFact))
}

// OutageSince returns when the first outage since the last ResendAfterOutage began, or 0.
func OutageSince(t *Tx) (int64, error) {
	text, err := Fact(t, relayOutageFact)
	since, malformed := strconv.ParseInt(text, 10, 64)
	if malformed != nil {
		return 0, err
	}
	return since, err
}

// SetOutageSince stores the result of OutageSince.
func SetOutageSince(t *Tx, since int64) error {
	return SetFact(t, relayOutageFact, strconv.FormatInt(since, 10))
}

// RelayStart returns the ID that the relay gave its last start, or "" if it gives none.
func RelayStart(t *Tx) (string, error) {
	text, err := Fact(t, relayStartFact)
	id, _, _ := strings.Cut(text, " ")
	return id, err
}

// SetRelayStart stores the result of RelayStart.
func SetRelayStart(t *Tx, id string) error {
	if id == "" {
		return deleteFact(t, relayStartFact)
	}
	return SetFact(t, relayStartFact, fmt.Sprint(id, " ", t.Now))
}

// StartOver assumes that a relay has lost its store. It resets the cursor, and arranges for
// this host's rotations to be checked, and its published records and receipts to be sent
// again. The caller requeues mail.
func StartOver(t *Tx, url string) error {
	err := t.execAll([]string{
		"UPDATE relays SET position = 0, acked = 0, ad_for = '', senders_for = '' WHERE url = ?",
		"UPDATE links SET enrolled = 0 WHERE url = ?",
	}, url)
	if err != nil {
		return err
	}
	const newest = `(msg, recipient, fold) IN (SELECT msg, recipient, fold FROM (
		SELECT msg, recipient, fold, row_number() OVER (PARTITION BY fold ORDER BY seq DESC) AS n FROM receipts_sent) WHERE n <= ?2)`
	// A receipt's seq is the time of its signing, so their sum gives each host another delay.
	const due = "?1 + iif(seq > ?1 - ?3, 0, (SELECT sum(seq % ?4) % ?4 FROM receipts_sent))"
	errReplay := requeueReceiptsAt(t, due, newest, MaxReplayed, replayAtOnce.Milliseconds(), replaySpread.Milliseconds())
	return errors.Join(errReplay, uncheckRotations(t), RetryAllFaults(t), RecheckGroups(t))
}

// MarkHandedOver records that a host accepted a message over the LAN. Its receipt can still
// be lost, so the message is resent until it is confirmed.
func MarkHandedOver(t *Tx, msg, hostID string) error {
	if err := EndRoute(t, msg, hostID, "settled", "handed-over"); err != nil {
		return err
	}
	return scheduleHandover(t, "msg = ?2 AND fold = ?3", msg, hostID)
}

// scheduleHandover sets the next resend of the routes that match where. The delay equals
// the message's age, so it doubles each time. ?1 is the current time, and args start at ?2.
func scheduleHandover(t *Tx, where string, args ...any) error {
	return t.Exec(fmt.Sprintf("UPDATE routes SET resend_at = (SELECT iif(?1 - m.at < %d, ?1 + min(max(?1 - m.at, %d), %d), 0) FROM messages m WHERE m.id = msg) WHERE %s",
		RedeliverFor.Milliseconds(), FirstResend.Milliseconds(), MaxResend.Milliseconds(), where), append([]any{t.Now}, args...)...)
}

const handoverDue = "state = 'handed-over' AND resend_at > 0 AND resend_at <= "

// ResendHandedOver requeues mail that was delivered over the LAN and whose receipt is
// overdue. It considers only mail for name@host, since other mail may get no receipt. A
// peer that has never sent a receipt may be too old to support them, so resends to it stop
// once an attempt has ended after OutboxLife.
func ResendHandedOver(t *Tx, fetchedUntil int64) error {
	err := t.Exec(`INSERT OR IGNORE INTO outbox (msg, fold, queued_at, next_at) SELECT msg, fold, ?1, ?1 FROM routes WHERE `+handoverDue+`?2
		AND instr(recipients, '@') AND (SELECT at FROM messages WHERE id = msg) > (SELECT max(?1 - ?3, iif(confirms, 0, routes.at - ?4)) FROM peers p WHERE p.fold = routes.fold)`,
		t.Now, fetchedUntil, RedeliverFor.Milliseconds(), OutboxLife.Milliseconds())
	if err != nil {
		return err
	}
	return scheduleHandover(t, handoverDue+"?2", fetchedUntil)
}

// KeepHandedOver reports whether the host accepted this message over the LAN earlier. If
// so, it restores the handed-over state, because a failed resend must not mark the message
// as undelivered.
func KeepHandedOver(t *Tx, msg, hostID string) (bool, error) {
	stored, err := t.Exists("SELECT 1 FROM routes WHERE msg = ? AND fold = ? AND resend_at IS NOT NULL", msg, hostID)
	if err != nil || !stored {
		return false, err
	}
	return true, MarkHandedOver(t, msg, hostID)
}

// RequeueOtherRelays requeues the unconfirmed mail that any relay but url accepted.
func RequeueOtherRelays(t *Tx, url string) (int64, error) {
	return requeue(t, "relay <> ?2", "0", url)
}

// RequeueRelay requeues the unconfirmed mail that a relay accepted.
func RequeueRelay(t *Tx, url string) (int64, error) {
	return requeue(t, "relay = ?2", "0", url)
}

// RequeueOtherEpochs requeues the unconfirmed mail of other epochs, or with all of every epoch.
func RequeueOtherEpochs(t *Tx, epoch string, all bool) (int64, error) {
	return requeue(t, "(?2 OR epoch <> ?3)", "0", all, epoch)
}
