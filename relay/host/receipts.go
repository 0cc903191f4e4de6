package host

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/relay/host/lan"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const (
	unsupportedReceiptDelay = time.Hour // the wait after a peer that takes no receipts

	maxConfirmations = 1000 // of one message
)

// queueReceipt signs a receipt for a delivery of the message id and
// queues it for the host that sent the message. What came over a relay may be
// confirmed over it at once.
func (h *Host) queueReceipt(t *tx, id, origin string, r wire.Receipt, mailbox string, overRelay bool) error {
	seq, err := nextReceiptSeq(t)
	if err != nil {
		return err
	}
	r.Seq = seq
	signed := wire.MakeReceipt(h.self.keyring().key, r)
	if err := t.exec("UPDATE deliveries SET receipt = NULL, seq = ? WHERE msg = ? AND mailbox = ?", seq, id, mailbox); err != nil {
		return err
	}
	return t.exec("INSERT INTO receipts_out (msg, recipient, seq, fold, wire, queued_at, next_at, relay) VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?6, ?7)",
		r.Msg, r.Recipient, seq, origin, signed, t.now, overRelay)
}

// signedByAnother is how a relay refuses a receipt whose signature is not of
// the pushing host: one that lost its store has lost this host's rotations, too.
const signedByAnother = "receipt is not signed by the sending host"

// handleRefusedReceipt signs a receipt again if the relay refused it for its old key,
// and otherwise records the reason.
func (h *Host) handleRefusedReceipt(t *tx, o pendingReceipt, refusal string) error {
	r, err := wire.CheckReceipt(o.wire)
	if err != nil || !strings.HasPrefix(refusal, signedByAnother) || r.SignedBy(h.Key()) {
		return t.exec("UPDATE receipts_out SET error = ? WHERE msg = ? AND recipient = ? AND seq = ?", o.relayError, o.msg, o.recipient, o.seq)
	}
	if err := o.deleteRow(t); err != nil {
		return err
	}
	box, _, _ := wire.SplitAddress(o.recipient)
	id, _, err := localMessageID(t, o.msg, o.hostID)
	if err != nil {
		return err
	}
	if newer, err := t.exists("SELECT 1 FROM deliveries WHERE msg = ? AND mailbox = ? AND seq > ?", id, box, o.seq); err != nil || newer {
		return err
	}
	return h.queueReceipt(t, id, o.hostID, r, box, true)
}

// markRelayed moves a receipt that the relay accepted to receipts_sent. If the relay
// loses a "delivered" receipt unnoticed, the sender's resend brings it back.
// Nothing asks for later states, so those are sent a second time.
func (o pendingReceipt) markRelayed(t *tx, keep time.Duration) error {
	r, err := wire.CheckReceipt(o.wire)
	err = t.exec(`INSERT INTO receipts_sent (msg, recipient, fold, seq, wire, expires_at, resend_at) VALUES (?1, ?2, ?3, ?4, ?5, ?6, iif(?7, ?8, NULL))
		ON CONFLICT DO UPDATE SET seq = ?4, wire = ?5, expires_at = ?6, resend_at = excluded.resend_at WHERE seq < ?4`,
		o.msg, o.recipient, o.hostID, o.seq, o.wire, t.now+keep.Milliseconds(), err == nil && r.State != StateDelivered, t.now+firstResend.Milliseconds())
	return errors.Join(err, o.deleteRow(t))
}

// nextReceiptSeq never goes back, whatever the clock does, and stays ahead of
// what a restored older copy of host.db has forgotten.
func nextReceiptSeq(t *tx) (int64, error) {
	last, err := value[int64](t, "SELECT CAST(value AS INTEGER) FROM facts WHERE name = 'receipt_seq'")
	if err != nil {
		return 0, err
	}
	seq := max(last+1, t.now)
	return seq, setFact(t, "receipt_seq", seq)
}

// confirmAgain queues new receipts for a message that arrived twice: its sender
// has evidently not got the first ones. The same bytes would not pass the relay's
// dedup.
func (h *Host) confirmAgain(t *tx, id string, e wire.Envelope, origin string, overRelay bool) error {
	var receipts []wire.Receipt
	var boxes []string
	err := t.each("SELECT mailbox, state, at, note, did FROM deliveries WHERE msg = ?", []any{id}, func(scan func(...any) error) error {
		var r wire.Receipt
		var box string
		err := scan(&box, &r.State, scanMillis(&r.At), &r.Note, &r.Did)
		boxes, receipts = append(boxes, box), append(receipts, r)
		return err
	})
	if err == nil && len(boxes) == 0 {
		boxes, err = h.prunedMailboxes(t, e, origin)
		receipts = slices.Repeat([]wire.Receipt{{State: StateDelivered, At: time.UnixMilli(t.now)}}, len(boxes))
	}
	if err != nil {
		return err
	}
	for i, r := range receipts {
		if err := h.ensureReceiptQueued(t, id, origin, r, boxes[i], overRelay); err != nil {
			return err
		}
	}
	return h.reportUnknown(t, id, e, origin, boxes, overRelay)
}

// ensureReceiptQueued queues a receipt from a mailbox. If one is queued already, that one is
// made due instead: repeats must not grow the queue.
func (h *Host) ensureReceiptQueued(t *tx, id, origin string, r wire.Receipt, mailbox string, overRelay bool) error {
	r.Msg, r.Recipient = wireID(id), mailbox+"@"+h.Name()
	n, err := t.execCount("UPDATE receipts_out SET next_at = ?, relay = max(relay, ?) WHERE msg = ? AND recipient = ? AND +fold = ?", t.now, overRelay, r.Msg, r.Recipient, origin)
	if err != nil || n > 0 {
		return err
	}
	return h.queueReceipt(t, id, origin, r, mailbox, overRelay)
}

// Receipts takes delivery receipts that a peer brought over the LAN. It is part of lan.Node.
func (h *Host) Receipts(ctx context.Context, from lan.Peer, receipts [][]byte) (results []string, err error) {
	return applyAll(ctx, h.db, receipts, func(t *tx, raw []byte) (string, error) { return h.acceptReceipt(t, raw, from.Name) })
}

// acceptReceipt applies a receipt by rank, then by sequence. Caller names the
// peer that brought it over the LAN, "" for a relay. A receipt settles the
// message's way to that host, whichever transport it came by.
func (h *Host) acceptReceipt(t *tx, raw []byte, caller string) (result string, err error) {
	r, err := wire.CheckReceipt(raw)
	if err != nil {
		return "rejected:invalid receipt", nil
	}
	_, host, _ := wire.SplitAddress(r.Recipient)
	p, err := findPeer(t, wire.FoldName(host))
	switch {
	case err != nil:
		return "", err
	case p == nil:
		return resultNotPaired, nil
	case caller != "" && wire.FoldName(caller) != p.hostID:
		return "rejected:recipient at another host", nil
	}
	keys, err := keysOf(t, p)
	if err != nil {
		return "", err
	}
	if !slices.ContainsFunc(keys, r.SignedBy) {
		return resultBadSignature, nil
	}
	found, err := t.exists("SELECT 1 FROM routes WHERE msg = ? AND fold = ?", r.Msg, p.hostID)
	if err != nil {
		return "", err
	}
	if !found {
		if pruned, err := t.exists("SELECT 1 FROM pruned_ids WHERE id = ? AND origin = ''", r.Msg); err != nil || pruned {
			return resultStale, err // mail of this host that it keeps no longer
		}
		return "rejected:unknown message", nil
	}
	if isUnknownReport(r) {
		return h.applyUnknownReport(t, r, p)
	}
	var state string
	var seq int64
	known, err := t.get("SELECT state, seq FROM confirmations WHERE msg = ? AND recipient = ?", []any{r.Msg, r.Recipient}, &state, &seq)
	if err != nil {
		return "", err
	}
	if known {
		switch rank := stateRank[state]; {
		case r.Rank() < rank, r.Rank() == rank && r.Seq < seq:
			return resultStale, nil
		case r.Rank() == rank && r.Seq == seq:
			return resultDuplicate, nil
		}
	}
	if !known { // a host has only so many mailboxes, whatever it says
		n, err := value[int](t, "SELECT count(*) FROM confirmations WHERE msg = ?", r.Msg)
		if err != nil {
			return "", err
		}
		if n >= maxConfirmations {
			return "rejected:too many recipients", nil
		}
	}
	err = t.exec(`INSERT INTO confirmations (msg, recipient, fold, state, at, note, did, seq, receipt) VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9)
		ON CONFLICT (msg, recipient) DO UPDATE SET state = ?4, at = ?5, note = ?6, did = ?7, seq = ?8, receipt = ?9`,
		r.Msg, r.Recipient, p.hostID, r.State, r.At.UnixMilli(), r.Note, r.Did, r.Seq, raw)
	if err != nil {
		return "", err
	}
	return resultAccepted, markConfirmed(t, r.Msg, p)
}

// markConfirmed ends a message's way to a host: it is there.
func markConfirmed(t *tx, msg string, p *peer) error {
	if err := errors.Join(resendEarlier(t, msg, p.hostID), end(t, msg, p.hostID, "settled", "confirmed")); err != nil {
		return err
	}
	err := t.execAll([]string{
		// A late receipt corrects an earlier verdict.
		"UPDATE relay_sent SET state = 'settled' WHERE msg = ?1 AND fold = ?2 AND state <> 'settled'",
		// The peer verified the message, so it knows the keys that this host had by then.
		`DELETE FROM rotation_peers WHERE fold = ?2 AND
			(SELECT at FROM rotations r WHERE r.new_key = rotation_peers.new_key) < (SELECT at FROM messages WHERE id = ?1)`,
	}, msg, p.hostID)
	if err != nil || p.confirms {
		return err
	}
	return t.exec("UPDATE peers SET confirms = 1 WHERE fold = ?", p.hostID)
}

// expireReceipts drops the receipts that could not be delivered, and the copies of
// those that the relay no longer keeps.
func expireReceipts(t *tx, started int64) error {
	if err := t.exec("DELETE FROM receipts_sent WHERE (msg, recipient, fold) IN (SELECT msg, recipient, fold FROM receipts_sent WHERE expires_at < ? LIMIT 1000)", t.now); err != nil {
		return err
	}
	n, err := t.execCount("DELETE FROM receipts_out WHERE (msg, recipient, seq) IN (SELECT msg, recipient, seq FROM receipts_out WHERE "+exhausted+" LIMIT 1000)", started)
	if err != nil || n == 0 {
		return err
	}
	return audit(t, "receipt.expired", display.Plural(n, "receipt")+" dropped after 72 hours of failed delivery")
}
