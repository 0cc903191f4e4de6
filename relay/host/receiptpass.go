package host

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/relay/host/lan"
)

// ReceiptReport is what one pass over the owed receipts did.
type ReceiptReport struct {
	Sent     int `json:"sent"`
	Deferred int `json:"deferred"`
}

func (r ReceiptReport) plus(n ReceiptReport) ReceiptReport {
	return ReceiptReport{r.Sent + n.Sent, r.Deferred + n.Deferred}
}

// owed is a row of receipts_out.
type owed struct {
	msg, recipient string
	seq            int64
	fold           string
	wire           []byte
	overRelay      bool // it may go over the relay at once
	attempt
}

// dueReceipts are the receipts of this tick.
func dueReceipts(t *tx) (all []owed, more bool, err error) {
	more, err = receiptQueue.due(t, func(fold string, scan func(...any) error) error {
		o := owed{fold: fold}
		err := scan(&o.msg, &o.recipient, &o.seq, &o.wire, &o.overRelay, &o.attempts, &o.lastHour)
		all = append(all, o)
		return err
	})
	return all, more, err
}

func (o owed) drop(t *tx) error {
	return t.exec("DELETE FROM receipts_out WHERE msg = ? AND recipient = ? AND seq = ?", o.msg, o.recipient, o.seq)
}

// receiptsUnknown is what a row for a peer that knows no receipts says.
const receiptsUnknown = "an older peer: it takes no receipts"

// postpone notes a failed attempt; a peer that knows no receipts is left alone for an hour.
func (o owed) postpone(t *tx, cause error) error {
	wait := retryDelay(o.attempts)
	f, reason := o.failure(cause)
	if tooOld(cause) {
		wait, reason = receiptHold, receiptsUnknown
	}
	return t.exec("UPDATE receipts_out"+setFailure+"WHERE msg = ?4 AND recipient = ?5 AND seq = ?6",
		t.now+wait.Milliseconds(), display.Line(reason), string(f), o.msg, o.recipient, o.seq)
}

// lanReceipts brings receipts to their hosts over the LAN.
func (lt *lanTransport) lanReceipts(ctx context.Context, all []owed) (ReceiptReport, error) {
	return sendGrouped(ctx, all, func(o owed) string { return o.fold }, lt.bring)
}

var errNoReceiptResult = errors.New("the host's response has no result for this receipt")

// bring gives one host its receipts.
func (lt *lanTransport) bring(ctx context.Context, fold string, all []owed) (report ReceiptReport, err error) {
	p, err := lookUp(ctx, lt.db, findPeer, fold)
	if err != nil || p == nil {
		return report, err
	}
	wires := make([][]byte, len(all))
	for i, o := range all {
		wires[i] = o.wire
	}
	var results []string
	var cause error
	switch {
	case lt.lanIsOff():
		cause = errLANOff
	case p.addr == "":
		cause = lan.ErrUnreachable
	default:
		results, cause = lt.client.Receipts(ctx, lt.caller(), p.addr, wires)
	}
	if ctx.Err() != nil {
		return report, ctx.Err()
	}
	err = lt.db.write(ctx, func(t *tx) error {
		for i, o := range all {
			result := resultAt(results, i)
			switch after, rejected := strings.CutPrefix(result, "rejected:"); {
			case result == resultAccepted, result == resultDuplicate, result == resultStale:
				report.Sent++
				if err := o.drop(t); err != nil {
					return err
				}
			case rejected:
				report.Sent++
				if err := errors.Join(o.drop(t), audit(t, "receipt.rejected", p.name+": "+after)); err != nil {
					return err
				}
			default:
				report.Deferred++
				if err := o.postpone(t, cmp.Or(cause, errNoReceiptResult)); err != nil {
					return err
				}
			}
		}
		if cause != nil {
			return noteLANFailure(t, p, cause)
		}
		return nil
	})
	if err == nil && cause == nil {
		err = lt.reached(ctx, p)
	}
	return report, err
}
