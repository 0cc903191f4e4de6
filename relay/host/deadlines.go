package host

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// maxExtensions lets a host that runs only now and then give up eventually.
const maxExtensions = 5

// Conditions on a queued row, with the time as ?1.
var (
	// overdue: near the end of its life, and the host was not running when it was due.
	overdue = fmt.Sprintf("queued_at < ?1 - %d AND next_at < ?1 - %d AND extensions < %d",
		lastHourAge.Milliseconds(), maxBackoff.Milliseconds(), maxExtensions)

	// exhausted: past the end of its life, with no attempt outstanding.
	exhausted = fmt.Sprintf("queued_at < ?1 - %d AND next_at > ?1", outboxLife.Milliseconds())
)

// extendOverdue gives rows that aged while the host was asleep another hour of
// quick retries: a laptop often wakes before its network does.
func (h *Host) extendOverdue(ctx context.Context) error {
	for _, q := range queues {
		where := " WHERE " + q.expiring + " AND " + overdue
		err := h.db.writeIf(ctx, func(t *tx) (bool, error) {
			return t.exists("SELECT 1 FROM "+q.table+where, t.now)
		}, func(t *tx) error {
			return t.exec("UPDATE "+q.table+" SET queued_at = ?1 - ?2, next_at = ?1, attempts = 0, extensions = extensions + 1"+where,
				t.now, lastHourAge.Milliseconds())
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// receiptsThrough returns the time up to which a missing receipt was really not
// sent, rather than still waiting at the relay. After an hour without reading the
// relay's queue to its end, the host stops waiting for it.
func (rt *relayTransport) receiptsThrough(t *tx) (int64, error) {
	url := rt.relayURL()
	l, err := loadLink(t, url)
	if url == "" || l.behindSteps == maxBehindSteps {
		return t.now, err
	}
	rt.mu.Lock()
	defer rt.mu.Unlock()
	return min(rt.drained.UnixMilli(), t.now), err
}

// enforceDeadlines resends or ends what has waited long enough. Most ticks write nothing.
func (h *Host) enforceDeadlines(ctx context.Context, started int64, report *Report) error {
	var through int64
	return h.db.writeIf(ctx, func(t *tx) (_ bool, err error) {
		if through, err = h.relay.receiptsThrough(t); err != nil {
			return false, err
		}
		return anyDeadlinePassed(t, through)
	}, func(t *tx) (err error) {
		if err := errors.Join(resetFutureTimes(t), resendDue(t, through), resendHandedOver(t, through)); err != nil {
			return err
		}
		if report.Unconfirmed, err = h.expireUnconfirmed(t, through); err != nil {
			return err
		}
		if report.GivenUp, err = h.expireOutbox(t, started); err != nil {
			return err
		}
		return errors.Join(h.checkNamesDue(t, through), expireReceipts(t, started), deleteExpiredTokens(t))
	})
}

// maxDeadline is the longest time that a relay's copy can have left.
const maxDeadline = maxRetention + deadlineGrace + wire.MaxAhead

// futureRows finds and resets times that were written while the clock was ahead.
// ?1 is now, and ?2 is how far ahead such a time can legitimately be.
var futureRows = []struct {
	table, where, set string
	ahead             time.Duration
}{
	{"outbox", "state = 'queued' AND queued_at > ?1 + ?2", "queued_at = ?1", wire.MaxAhead},
	{"receipts_out", "queued_at > ?1 + ?2", "queued_at = ?1", wire.MaxAhead},
	{"name_checks", "next_at > ?1 + ?2", "next_at = ?1", nameWait + wire.MaxAhead},
	{"relay_sent", "state = 'relay-accepted' AND state_at + resend_after > ?1 + ?2", "state_at = ?1", maxResend + wire.MaxAhead},
	{"relay_sent", "state IN ('relay-accepted', 'repush') AND deadline > ?1 + ?2", "deadline = ?1 + min(deadline - accepted_at, ?2)", maxDeadline},
}

func resetFutureTimes(t *tx) error {
	for _, f := range futureRows {
		if err := t.exec("UPDATE "+f.table+" SET "+f.set+" WHERE "+f.where, t.now, f.ahead.Milliseconds()); err != nil {
			return err
		}
	}
	return nil
}

func anyDeadlinePassed(t *tx, through int64) (bool, error) {
	for _, q := range []struct {
		from string
		at   int64
	}{
		{"relay_sent WHERE state IN ('relay-accepted', 'repush') AND deadline < ?", through},
		{"relay_sent WHERE state = 'relay-accepted' AND state_at + resend_after <= ?", through},
		{"routes WHERE " + handoverDue + "?", through},
		{"name_checks WHERE next_at <= ?", through},
		{"receipts_sent WHERE resend_at <= ?", through},
		{"receipts_sent WHERE expires_at < ?", t.now},
		{"outbox WHERE state = 'queued' AND " + exhausted, t.now},
		{"receipts_out WHERE " + exhausted, t.now},
		{"pair_tokens WHERE expires_at <= ?", t.now},
	} {
		if found, err := t.exists("SELECT 1 FROM "+q.from, q.at); err != nil || found {
			return found, err
		}
	}
	for _, f := range futureRows {
		if found, err := t.exists("SELECT 1 FROM "+f.table+" WHERE "+f.where, t.now, f.ahead.Milliseconds()); err != nil || found {
			return found, err
		}
	}
	return false, nil
}
