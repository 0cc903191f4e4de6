package hostdb

import (
	"context"
	"errors"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// ReceiptID identifies a queued receipt.
type ReceiptID struct {
	Msg, Recipient string
	Seq            int64
}

// NextReceiptSeq returns the next sequence number for a receipt. The numbers increase even
// if the clock goes back. They are at least the current time, so they also stay ahead of
// numbers that were lost when host.db was restored from a backup.
func NextReceiptSeq(t *Tx) (int64, error) {
	last, err := t.Value[int64]("SELECT CAST(value AS INTEGER) FROM facts WHERE name = ?", receiptSeqFact)
	if err != nil {
		return 0, err
	}
	seq := max(last+1, t.Now)
	return seq, SetFact(t, receiptSeqFact, seq)
}

// ExpireReceipts deletes queued receipts that could not be delivered in time, and the
// copies of relayed receipts whose retention at the relay has ended.
func ExpireReceipts(t *Tx, started int64) error {
	if err := t.Exec("DELETE FROM receipts_sent WHERE (msg, recipient, fold) IN (SELECT msg, recipient, fold FROM receipts_sent WHERE expires_at < ? LIMIT 1000)", t.Now); err != nil {
		return err
	}
	n, err := t.ExecCount("DELETE FROM receipts_out WHERE (msg, recipient, seq) IN (SELECT msg, recipient, seq FROM receipts_out WHERE "+exhausted+" LIMIT 1000)", started)
	if err != nil || n == 0 {
		return err
	}
	return Audit(t, "receipt.expired", display.Plural(n, "receipt")+" dropped after 72 hours of failed delivery")
}

// Delete removes the receipt from the queue.
func (r ReceiptID) Delete(t *Tx) error {
	return t.Exec("DELETE FROM receipts_out WHERE msg = ? AND recipient = ? AND seq = ?", r.Msg, r.Recipient, r.Seq)
}

// IsQueued reports whether the receipt has yet to be sent.
func (r ReceiptID) IsQueued(t *Tx) (bool, error) {
	return t.Exists("SELECT 1 FROM receipts_out WHERE msg = ? AND recipient = ? AND seq = ?", r.Msg, r.Recipient, r.Seq)
}

// SetError stores why the receipt was refused.
func (r ReceiptID) SetError(t *Tx, reason string) error {
	return t.Exec("UPDATE receipts_out SET error = ? WHERE msg = ? AND recipient = ? AND seq = ?", reason, r.Msg, r.Recipient, r.Seq)
}

// Postpone records a failed attempt, and schedules the next one after wait.
func (r ReceiptID) Postpone(t *Tx, wait time.Duration, f Fault, reason string) error {
	return t.Exec("UPDATE receipts_out"+setFailure+"WHERE msg = ?4 AND recipient = ?5 AND seq = ?6",
		t.Now+wait.Milliseconds(), display.Line(reason), string(f), r.Msg, r.Recipient, r.Seq)
}

// QueueReceipt queues a signed receipt for a host. With overRelay, it does not try the LAN first.
func QueueReceipt(t *Tx, hostID string, r wire.Receipt, signed []byte, overRelay bool) error {
	return t.Exec("INSERT INTO receipts_out (msg, recipient, seq, fold, wire, queued_at, next_at, relay) VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?6, ?7)",
		r.Msg, r.Recipient, r.Seq, hostID, signed, t.Now, overRelay)
}

// QueuedReceipt is a receipt that has yet to be sent.
type QueuedReceipt struct {
	ReceiptID
	Wire      []byte
	OverRelay bool // its next attempt skips the LAN
}

// QueuedReceipts returns the receipts for r's message and recipient that are queued for a host.
func QueuedReceipts(t *Tx, hostID string, r wire.Receipt) (queued []QueuedReceipt, err error) {
	err = t.Each("SELECT seq, wire, relay OR attempts >= ? FROM receipts_out WHERE msg = ? AND recipient = ? AND +fold = ?",
		[]any{RelayAfterAttempts, r.Msg, r.Recipient, hostID}, func(scan func(...any) error) error {
			q := QueuedReceipt{ReceiptID: ReceiptID{Msg: r.Msg, Recipient: r.Recipient}}
			err := scan(&q.Seq, &q.Wire, &q.OverRelay)
			queued = append(queued, q)
			return err
		})
	return queued, err
}

// DelayNewestReceipt delays the first attempt to send the receipt that was just queued for r.
func DelayNewestReceipt(t *Tx, hostID string, r wire.Receipt, delay time.Duration) error {
	return t.Exec(`UPDATE receipts_out SET next_at = ?1 WHERE msg = ?2 AND recipient = ?3
		AND seq = (SELECT max(seq) FROM receipts_out WHERE msg = ?2 AND recipient = ?3 AND +fold = ?4)`,
		t.Now+delay.Milliseconds(), r.Msg, r.Recipient, hostID)
}

// EndReceiptDelays makes the receipts due that DelayNewestReceipt or StartOver has delayed.
func (d *DB) EndReceiptDelays(ctx context.Context) error {
	const delayed = " WHERE attempts = 0 AND next_at > ?1"
	return d.WriteIf(ctx, func(t *Tx) (bool, error) {
		return t.Exists("SELECT 1 FROM receipts_out"+delayed, t.Now)
	}, func(t *Tx) error {
		return t.Exec("UPDATE receipts_out SET next_at = ?1"+delayed, t.Now)
	})
}

// MakeReceiptsDue ends the delay or backoff of every receipt for a host.
func MakeReceiptsDue(t *Tx, hostID string) error {
	return t.Exec("UPDATE receipts_out SET next_at = ?2 WHERE fold = ?1 AND next_at > ?2", hostID, t.Now)
}

// MarkRelayed moves a receipt that the relay accepted to receipts_sent. The relay may lose
// it unnoticed. A lost "delivered" receipt is replaced when the sender resends the message,
// but nothing triggers that for later states, so those receipts are scheduled to be sent a
// second time.
func (r ReceiptID) MarkRelayed(t *Tx, hostID string, signed []byte, keep time.Duration) error {
	receipt, err := wire.CheckReceipt(signed)
	err = t.Exec(`INSERT INTO receipts_sent (msg, recipient, fold, seq, wire, expires_at, resend_at) VALUES (?1, ?2, ?3, ?4, ?5, ?6, iif(?7, ?8, NULL))
		ON CONFLICT DO UPDATE SET seq = ?4, wire = ?5, expires_at = ?6, resend_at = excluded.resend_at WHERE seq < ?4`,
		r.Msg, r.Recipient, hostID, r.Seq, signed, t.Now+keep.Milliseconds(), err == nil && receipt.State != "delivered", t.Now+FirstResend.Milliseconds())
	return errors.Join(err, r.Delete(t))
}

// RetryReceipts makes the queued receipts for r's message and recipient due, and returns their
// number.
func RetryReceipts(t *Tx, hostID string, r wire.Receipt, overRelay bool) (int64, error) {
	return t.ExecCount("UPDATE receipts_out SET next_at = ?, relay = max(relay, ?) WHERE msg = ? AND recipient = ? AND +fold = ?", t.Now, overRelay, r.Msg, r.Recipient, hostID)
}
