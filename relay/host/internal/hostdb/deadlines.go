package hostdb

import (
	"context"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// Limits on how long mail waits for a confirmation.
const (
	MaxRetention  = 60 * 24 * time.Hour // cap on the retention that a relay advertises
	DeadlineGrace = 24 * time.Hour      // added to the retention to get the deadline
	NameWait      = 10 * time.Minute    // how long peers have to report an unknown bare name or role
)

// MaxExtensions limits how often ExtendOverdue extends a row, so that a host that runs only
// occasionally still gives up eventually.
const MaxExtensions = 5

// SQL conditions on a queued row. ?1 is the current time. No deadline applies while its host is paused.
var (
	// overdue matches rows near or past expiry that fell due while the host was not running.
	overdue = fmt.Sprintf("queued_at < ?1 - %d AND next_at < ?1 - %d AND extensions < %d AND %s",
		LastHourAge.Milliseconds(), MaxBackoff.Milliseconds(), MaxExtensions, notPaused)

	// exhausted matches rows older than OutboxLife that have no attempt due.
	exhausted = fmt.Sprintf("queued_at < ?1 - %d AND next_at > ?1 AND %s", OutboxLife.Milliseconds(), notPaused)
)

// ExtendOverdue gives another hour of quick retries to rows that aged while the host was
// asleep, because a laptop often wakes before its network does.
func (d *DB) ExtendOverdue(ctx context.Context) error {
	for _, q := range Queues {
		where := " WHERE " + q.expiring + " AND " + overdue
		err := d.WriteIf(ctx, func(t *Tx) (bool, error) {
			return t.Exists("SELECT 1 FROM "+q.Table+where, t.Now)
		}, func(t *Tx) error {
			return t.Exec("UPDATE "+q.Table+" SET queued_at = ?1 - ?2, next_at = ?1, attempts = 0, extensions = extensions + 1"+where,
				t.Now, LastHourAge.Milliseconds())
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// maxDeadline is the furthest in the future that the deadline of relayed mail can be.
const maxDeadline = MaxRetention + DeadlineGrace + wire.MaxAhead

// futureRows holds the SQL that finds and resets times written while the clock was ahead.
// ?1 is the current time, and ?2 is how far ahead such a time can legitimately be.
var futureRows = []struct {
	table, where, set string
	ahead             time.Duration
}{
	{"outbox", "state = 'queued' AND queued_at > ?1 + ?2", "queued_at = ?1", wire.MaxAhead},
	{"receipts_out", "queued_at > ?1 + ?2", "queued_at = ?1", wire.MaxAhead},
	{"name_checks", "next_at > ?1 + ?2", "next_at = ?1", NameWait + wire.MaxAhead},
	{"relay_sent", "state = 'relay-accepted' AND state_at + resend_after > ?1 + ?2", "state_at = ?1", MaxResend + wire.MaxAhead},
	{"relay_sent", "state IN ('relay-accepted', 'repush') AND deadline > ?1 + ?2", "deadline = ?1 + min(deadline - accepted_at, ?2)", maxDeadline},
}

// ResetFutureTimes corrects the times that were stored while the clock was ahead.
func ResetFutureTimes(t *Tx) error {
	for _, f := range futureRows {
		if err := t.Exec("UPDATE "+f.table+" SET "+f.set+" WHERE "+f.where, t.Now, f.ahead.Milliseconds()); err != nil {
			return err
		}
	}
	return nil
}

// AnyDeadlinePassed reports whether any row needs a resend, an expiry or a reset. Rows that
// wait for a receipt are compared with fetchedUntil, and the others with the current time.
func AnyDeadlinePassed(t *Tx, fetchedUntil int64) (bool, error) {
	for _, q := range []struct {
		from string
		at   int64
	}{
		{"relay_sent WHERE state IN ('relay-accepted', 'repush') AND deadline < ? AND " + notPaused, fetchedUntil},
		{"relay_sent WHERE state = 'relay-accepted' AND state_at + resend_after <= ?", fetchedUntil},
		{"routes WHERE " + handoverDue + "?", fetchedUntil},
		{"name_checks WHERE next_at <= ?", fetchedUntil},
		{"receipts_sent WHERE resend_at <= ?", fetchedUntil},
		{"receipts_sent WHERE expires_at < ?", t.Now},
		{"outbox WHERE state = 'queued' AND " + exhausted, t.Now},
		{"receipts_out WHERE " + exhausted, t.Now},
		{"pair_tokens WHERE expires_at <= ?", t.Now},
	} {
		if found, err := t.Exists("SELECT 1 FROM "+q.from, q.at); err != nil || found {
			return found, err
		}
	}
	for _, f := range futureRows {
		if found, err := t.Exists("SELECT 1 FROM "+f.table+" WHERE "+f.where, t.Now, f.ahead.Milliseconds()); err != nil || found {
			return found, err
		}
	}
	return false, nil
}
