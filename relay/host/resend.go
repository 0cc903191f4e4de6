package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/relay/host/relayclient"
)

// A relay's accept is not the end of a message: the relay or either host may be
// restored from an older copy. So a host sends unconfirmed mail again on any sign
// of loss, and on a slow backoff without one. Receivers drop the duplicates.
const (
	firstResend = time.Hour // the index relay_sent_waiting repeats this value
	maxResend   = 24 * time.Hour

	// redeliverFor is how long older hosts remember a pruned ID. Mail older than
	// that is not forced past the relay's dedup.
	redeliverFor = 21 * 24 * time.Hour

	// maxReplayed is how many receipts a peer gets again after a restore: half a
	// default sender share, which leaves space for mail while the peer is offline.
	maxReplayed = 1000
)

// requeue puts the relay-accepted mail that matches where back into the outbox,
// due now, and sets its resend count to the SQL expression resends. ?1 is the
// current time, and args start at ?2.
func requeue(t *tx, where, resends string, args ...any) (int64, error) {
	where = " WHERE state = 'relay-accepted' AND " + where
	args = append([]any{t.now}, args...)
	err := t.execAll([]string{
		"INSERT INTO outbox (msg, fold, state, queued_at, next_at) SELECT msg, fold, 'repush', ?1, ?1 FROM relay_sent" + where +
			" AND +fold IN (SELECT fold FROM peers) ON CONFLICT DO NOTHING",
		"UPDATE routes SET state = 'queued', at = ?1 WHERE (msg, fold) IN (SELECT msg, fold FROM relay_sent" + where + ")",
	}, args...)
	if err != nil {
		return 0, err
	}
	return t.execCount("UPDATE relay_sent SET state = 'repush', state_at = ?1, resends = "+resends+where, args...)
}

// requeueReceipts queues the relayed receipts that match where again. Its
// parameters are those of requeue.
func requeueReceipts(t *tx, where string, args ...any) error {
	return t.exec(`INSERT INTO receipts_out (msg, recipient, seq, fold, wire, queued_at, next_at, relay)
		SELECT msg, recipient, seq, fold, wire, ?1, ?1, 1 FROM receipts_sent WHERE `+where+` ON CONFLICT DO NOTHING`, append([]any{t.now}, args...)...)
}

// resendDue queues the mail and receipts whose resend time has come.
func resendDue(t *tx, through int64) error {
	_, err := requeue(t, "state_at + resend_after <= ?2 AND (deadline >= ?2 OR (SELECT at FROM messages WHERE id = msg) > ?1 - ?3)",
		"resends + 1", through, redeliverFor.Milliseconds())
	if err != nil {
		return err
	}
	if err := requeueReceipts(t, "resend_at <= ?2", through); err != nil {
		return err
	}
	return t.exec("UPDATE receipts_sent SET resend_at = NULL WHERE resend_at <= ?", through)
}

// resendEarlier brings forward the resend of mail that left for a host before
// msg, which that host has just confirmed. Mail that is never confirmed must not
// be resent with every later message, so the wait still doubles: 0, 1, 3, 7,
// 15 and 31 minutes.
func resendEarlier(t *tx, msg, hostID string) error {
	return t.exec(`UPDATE relay_sent SET resend_after = 60000 * ((1 << resends) - 1)
		WHERE fold = ?2 AND state = 'relay-accepted' AND resend_after >= 3600000 AND resends < 6
		AND state_at < (SELECT at FROM routes WHERE msg = ?1 AND fold = ?2 AND state IN ('relay-accepted', 'handed-over'))`, msg, hostID)
}

// unnoticedRestore is the age up to which a relay that starts on an older copy of
// its store cannot tell, and keeps its epoch.
const unnoticedRestore = 10 * time.Minute

// afterOutage retries what waited for the relay. The outage may have been a
// restore, so what the relay accepted just before it is sent again, too.
func afterOutage(t *tx, url string) error {
	if err := retryNow(t, "fault = ?2", string(faultSession)); err != nil {
		return err
	}
	l, err := loadLink(t, url)
	if err != nil || l.failures == 0 || l.failures == repeated && l.pullError != "" { // only pushes or only pulls fail
		return err
	}
	from, to := l.behindSince+(firstResend-unnoticedRestore).Milliseconds(), l.behindSince+firstResend.Milliseconds()
	err = t.exec("UPDATE relay_sent SET resend_after = 0 WHERE state = 'relay-accepted' AND resends = 0 AND state_at + resend_after BETWEEN ? AND ?", from, to)
	return errors.Join(err, requeueReceipts(t, "resend_at BETWEEN ?2 AND ?3", from, to))
}

// handleRelayChange notices that the relay was changed or unset, and queues again what
// the previous one accepted.
func (rt *relayTransport) handleRelayChange(ctx context.Context) error {
	url := rt.relayURL()
	return rt.db.writeIf(ctx, func(t *tx) (bool, error) {
		same, err := t.exists("SELECT 1 FROM facts WHERE name = 'relay' AND value = ?", url)
		return !same, err
	}, func(t *tx) error {
		changed, err := t.exists("SELECT 1 FROM facts WHERE name = 'relay'")
		if err == nil && changed {
			err = startOver(t, url)
		}
		if err != nil {
			return err
		}
		if err := setFact(t, "relay", url); err != nil {
			return err
		}
		n, err := requeue(t, "relay <> ?2", "0", url)
		if err != nil || n == 0 {
			return err
		}
		return audit(t, "relay.changed", fmt.Sprintf("%s: %s queued for resending", cmp.Or(url, "no relay"), display.Plural(n, "message")))
	})
}

// startOver assumes that a relay has lost whatever this host gave it, apart from
// mail: its rotations, published records and receipts are sent again.
func startOver(t *tx, url string) error {
	err := t.execAll([]string{
		"UPDATE relays SET position = 0, acked = 0, ad_for = '', senders_for = '' WHERE url = ?",
		"UPDATE links SET enrolled = 0 WHERE url = ?",
		"UPDATE rotations SET relay = '' WHERE relay = ?",
	}, url)
	if err != nil {
		return err
	}
	const newest = `(msg, recipient, fold) IN (SELECT msg, recipient, fold FROM (
		SELECT msg, recipient, fold, row_number() OVER (PARTITION BY fold ORDER BY seq DESC) AS n FROM receipts_sent) WHERE n <= ?2)`
	return errors.Join(requeueReceipts(t, newest, maxReplayed), retryNow(t, "fault <> ?2", string(noFault)))
}

// detectRestore compares a relay's info with what this host has stored, to find out
// whether either was restored. A long poll may move the position meanwhile, so
// before is the row as it was before the request.
func (s *session) detectRestore(ctx context.Context, before *relayRow, info relayclient.Info) error {
	r, err := lookUp(ctx, s.db, loadRelay, s.url)
	if err != nil {
		return err
	}
	you := info.You
	switch {
	case r.epoch != info.Epoch:
		return s.recoverFromRestore(ctx, info.Epoch, "")
	case you == nil || you.Key != s.self.publicKey():
		return nil
	case you.HeadSeq < min(before.position, r.position):
		return s.recoverFromRestore(ctx, info.Epoch, fmt.Sprintf("the relay's last sequence number is %d, but this host already received %d", you.HeadSeq, r.position))
	case r.enrolled != s.enrolmentID():
		return nil // the position may belong to an earlier key
	case you.AckedThrough < min(before.acked, r.acked):
		return s.recoverFromRestore(ctx, info.Epoch, fmt.Sprintf("the relay lost this host's ack of item %d", r.acked))
	case 0 < r.position && r.position < you.AckedThrough && you.AckedThrough <= you.HeadSeq:
		// This host acked items that it no longer has, and receipts may be among them.
		return s.db.write(ctx, func(t *tx) error {
			if err := t.exec("UPDATE relays SET position = 0, acked = 0 WHERE url = ?", s.url); err != nil {
				return err
			}
			n, err := requeue(t, "relay = ?2", "0", s.url)
			if err != nil {
				return err
			}
			return audit(t, "host.restored", "host.db is older than this host's last ack at the relay; "+display.Plural(n, "message")+" queued for resending")
		})
	}
	return nil
}

// recoverFromRestore starts over with a relay whose store was replaced: it has a new
// epoch, or rewind says what gave it away.
func (s *session) recoverFromRestore(ctx context.Context, epoch, rewind string) error {
	return s.db.write(ctx, func(t *tx) error {
		r, err := loadRelay(t, s.url)
		if err != nil {
			return err
		}
		if err := t.exec("UPDATE relays SET epoch = ? WHERE url = ?", epoch, s.url); err != nil || r.epoch == "" {
			return err
		}
		if err := startOver(t, s.url); err != nil {
			return err
		}
		n, err := requeue(t, "(?2 OR epoch <> ?3)", "0", rewind != "", epoch)
		if err != nil {
			return err
		}
		if rewind != "" {
			return audit(t, "relay.rewind", fmt.Sprintf("%s: %s; %s queued for resending", s.url, rewind, display.Plural(n, "message")))
		}
		return audit(t, "relay.epoch_changed", fmt.Sprintf("%s: epoch changed from %s to %s; %s queued for resending", s.url, r.epoch, epoch, display.Plural(n, "message")))
	})
}
