package host

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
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
	seq, err := hostdb.NextReceiptSeq(t)
	if err != nil {
		return err
	}
	r.Seq = seq
	signed := wire.MakeReceipt(h.self.Keyring().Key, r)
	if err := t.Exec("UPDATE deliveries SET receipt = NULL, seq = ? WHERE msg = ? AND mailbox = ?", seq, id, mailbox); err != nil {
		return err
	}
	return t.Exec("INSERT INTO receipts_out (msg, recipient, seq, fold, wire, queued_at, next_at, relay) VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?6, ?7)",
		r.Msg, r.Recipient, seq, origin, signed, t.Now, overRelay)
}

// signedByAnother is how a relay refuses a receipt whose signature is not of
// the pushing host: one that lost its store has lost this host's rotations, too.
const signedByAnother = "receipt is not signed by the sending host"

// handleRefusedReceipt signs a receipt again if the relay refused it for its old key,
// and otherwise records the reason.
func (h *Host) handleRefusedReceipt(t *tx, o pendingReceipt, refusal string) error {
	r, err := wire.CheckReceipt(o.wire)
	if err != nil || !strings.HasPrefix(refusal, signedByAnother) || r.SignedBy(h.Key()) {
		return t.Exec("UPDATE receipts_out SET error = ? WHERE msg = ? AND recipient = ? AND seq = ?", o.relayError, o.msg, o.recipient, o.seq)
	}
	if err := o.deleteRow(t); err != nil {
		return err
	}
	box, _, _ := wire.SplitAddress(o.recipient)
	id, _, err := localMessageID(t, o.msg, o.hostID)
	if err != nil {
		return err
	}
	if newer, err := t.Exists("SELECT 1 FROM deliveries WHERE msg = ? AND mailbox = ? AND seq > ?", id, box, o.seq); err != nil || newer {
		return err
	}
	return h.queueReceipt(t, id, o.hostID, r, box, true)
}

// markRelayed moves a receipt that the relay accepted to receipts_sent. If the relay
// loses a "delivered" receipt unnoticed, the sender's resend brings it back.
// Nothing asks for later states, so those are sent a second time.
func (o pendingReceipt) markRelayed(t *tx, keep time.Duration) error {
	r, err := wire.CheckReceipt(o.wire)
	err = t.Exec(`INSERT INTO receipts_sent (msg, recipient, fold, seq, wire, expires_at, resend_at) VALUES (?1, ?2, ?3, ?4, ?5, ?6, iif(?7, ?8, NULL))
		ON CONFLICT DO UPDATE SET seq = ?4, wire = ?5, expires_at = ?6, resend_at = excluded.resend_at WHERE seq < ?4`,
		o.msg, o.recipient, o.hostID, o.seq, o.wire, t.Now+keep.Milliseconds(), err == nil && r.State != StateDelivered, t.Now+hostdb.FirstResend.Milliseconds())
	return errors.Join(err, o.deleteRow(t))
}

// confirmAgain queues new receipts for a message that arrived twice: its sender
// has evidently not got the first ones. The same bytes would not pass the relay's
// dedup.
func (h *Host) confirmAgain(t *tx, id string, e wire.Envelope, origin string, overRelay bool) error {
	var receipts []wire.Receipt
	var boxes []string
	err := t.Each("SELECT mailbox, state, at, note, did FROM deliveries WHERE msg = ?", []any{id}, func(scan func(...any) error) error {
		var r wire.Receipt
		var box string
		err := scan(&box, &r.State, hostdb.ScanMillis(&r.At), &r.Note, &r.Did)
		boxes, receipts = append(boxes, box), append(receipts, r)
		return err
	})
	if err == nil && len(boxes) == 0 {
		boxes, err = h.prunedMailboxes(t, e, origin)
		receipts = slices.Repeat([]wire.Receipt{{State: StateDelivered, At: time.UnixMilli(t.Now)}}, len(boxes))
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
	n, err := t.ExecCount("UPDATE receipts_out SET next_at = ?, relay = max(relay, ?) WHERE msg = ? AND recipient = ? AND +fold = ?", t.Now, overRelay, r.Msg, r.Recipient, origin)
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
	p, err := hostdb.FindPeer(t, wire.FoldName(host))
	switch {
	case err != nil:
		return "", err
	case p == nil:
		return resultNotPaired, nil
	case caller != "" && wire.FoldName(caller) != p.HostID:
		return "rejected:recipient at another host", nil
	}
	keys, err := hostdb.KeysOf(t, p)
	if err != nil {
		return "", err
	}
	if !slices.ContainsFunc(keys, r.SignedBy) {
		return resultBadSignature, nil
	}
	found, err := t.Exists("SELECT 1 FROM routes WHERE msg = ? AND fold = ?", r.Msg, p.HostID)
	if err != nil {
		return "", err
	}
	if !found {
		if pruned, err := t.Exists("SELECT 1 FROM pruned_ids WHERE id = ? AND origin = ''", r.Msg); err != nil || pruned {
			return resultStale, err // mail of this host that it keeps no longer
		}
		return "rejected:unknown message", nil
	}
	if isUnknownReport(r) {
		return h.applyUnknownReport(t, r, p)
	}
	var state string
	var seq int64
	known, err := t.Get("SELECT state, seq FROM confirmations WHERE msg = ? AND recipient = ?", []any{r.Msg, r.Recipient}, &state, &seq)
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
		n, err := hostdb.Value[int](t, "SELECT count(*) FROM confirmations WHERE msg = ?", r.Msg)
		if err != nil {
			return "", err
		}
		if n >= maxConfirmations {
			return "rejected:too many recipients", nil
		}
	}
	err = t.Exec(`INSERT INTO confirmations (msg, recipient, fold, state, at, note, did, seq, receipt) VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9)
		ON CONFLICT (msg, recipient) DO UPDATE SET state = ?4, at = ?5, note = ?6, did = ?7, seq = ?8, receipt = ?9`,
		r.Msg, r.Recipient, p.HostID, r.State, r.At.UnixMilli(), r.Note, r.Did, r.Seq, raw)
	if err != nil {
		return "", err
	}
	return resultAccepted, hostdb.MarkConfirmed(t, r.Msg, p)
}
