package host

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/lan"
)

// ReceiptReport counts the outcomes of the receipts sent over the LAN in one tick.
type ReceiptReport struct {
	Sent     int `json:"sent"`
	Deferred int `json:"deferred"`
}

func (r ReceiptReport) plus(n ReceiptReport) ReceiptReport {
	return ReceiptReport{r.Sent + n.Sent, r.Deferred + n.Deferred}
}

// pendingReceipt is a row of receipts_out.
type pendingReceipt struct {
	hostdb.ReceiptID
	hostID string
	wire   []byte
	attempt
}

func scanReceipt(hostID string, scan func(...any) error) (pendingReceipt, error) {
	o := pendingReceipt{hostID: hostID}
	err := scan(&o.Msg, &o.Recipient, &o.Seq, &o.wire, &o.skipLAN, &o.attempts, &o.lastHour, &o.early)
	return o, err
}

// postponeAfter records a failed attempt and schedules a retry. If the peer does not
// support receipts, the retry is in an hour.
func (r pendingReceipt) postponeAfter(t *hostdb.Tx, cause error) error {
	wait := hostdb.RetryDelay(r.attempts)
	f, reason := r.combinedFailure(cause)
	if isUnsupported(cause) {
		wait, reason = unsupportedReceiptDelay, hostdb.ReceiptsUnsupported
	}
	return r.Postpone(t, wait, f, reason)
}

var errNoReceiptResult = errors.New("the host's response has no result for this receipt")

func (lt *lanTransport) sendReceiptsTo(ctx context.Context, hostID string, due []pendingReceipt) (report ReceiptReport, err error) {
	var all []pendingReceipt // receipts that the relay has not accepted in this tick
	p, err := lt.db.ReadValue(ctx, func(t *hostdb.Tx) (*hostdb.Peer, error) {
		for _, o := range due {
			if queued, err := o.IsQueued(t); err != nil {
				return nil, err
			} else if queued {
				all = append(all, o)
			}
		}
		return hostdb.FindPeer(t, hostID)
	})
	if err != nil || p == nil || p.Paused || len(all) == 0 {
		return report, err
	}
	wires := make([][]byte, len(all))
	for i, o := range all {
		wires[i] = o.wire
	}
	var results []string
	var cause error
	switch {
	case lt.off.Load():
		cause = errLANOff
	case p.Addr == "":
		cause = lan.ErrUnreachable
	default:
		cause = lt.budgetFor(hostID).Do(ctx, func() (err error) {
			results, err = lt.client.Receipts(ctx, lt.signingCaller(), p.Addr, wires)
			return err
		})
	}
	if ctx.Err() != nil {
		return report, ctx.Err()
	}
	err = lt.db.Write(ctx, func(t *hostdb.Tx) error {
		for i, o := range all {
			result := resultAt(results, i)
			switch after, rejected := strings.CutPrefix(result, "rejected:"); {
			case result == resultAccepted, result == resultDuplicate, result == resultStale:
				report.Sent++
				if err := o.Delete(t); err != nil {
					return err
				}
			case rejected:
				report.Sent++
				if err := errors.Join(o.Delete(t), hostdb.Audit(t, "receipt.rejected", p.Name+": "+after)); err != nil {
					return err
				}
			default:
				report.Deferred++
				if err := o.postponeAfter(t, cmp.Or(cause, errNoReceiptResult)); err != nil {
					return err
				}
			}
		}
		if cause != nil {
			return recordLANFailure(t, p, cause)
		}
		return nil
	})
	if err == nil && cause == nil {
		err = lt.recordContact(ctx, p)
	}
	return report, err
}
