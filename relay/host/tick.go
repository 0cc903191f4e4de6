package host

import (
	"context"
	"errors"
	"slices"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
)

// Report is the result of one tick.
type Report struct {
	Relay       RelayReport   `json:"relay"`
	LAN         LANReport     `json:"lan"`
	Receipts    ReceiptReport `json:"lan_receipts"`
	Unconfirmed int           `json:"unconfirmed"` // messages that were not confirmed by their deadline
	GivenUp     int           `json:"given_up"`    // messages abandoned after 72 hours of attempts
	Retried     int           `json:"retried"`     // items accepted from quarantine
	More        bool          `json:"more"`        // more work is due immediately
}

// Tick runs one round of the work that a daemon does every two seconds. It sends the mail
// and receipts that are due at its start, using the relay and then the LAN, and then
// enforces deadlines. Failures of peers or the relay go into the report. An error means a
// local failure.
func (h *Host) Tick(ctx context.Context) (Report, error) { return h.runTick(ctx, false) }

// runTick implements Tick. If polled is set, the long poll does the receiving, so the tick
// does not pull, and skips the relay if the session is fresh and there is nothing to send.
func (h *Host) runTick(ctx context.Context, polled bool) (report Report, err error) {
	h.tickMu.Lock()
	defer h.tickMu.Unlock()
	if err := h.reloadFiles(ctx); err != nil {
		return report, err
	}
	started := h.now().UnixMilli()
	if err := errors.Join(h.relay.handleRelayChange(ctx), h.db.ExtendOverdue(ctx)); err != nil {
		return report, err
	}
	var rows []outboxRow
	var receipts []pendingReceipt
	var moreRows, moreReceipts, moreItems bool
	err = h.db.Read(ctx, func(t *tx) (err error) {
		if rows, moreRows, err = dueMail(t); err != nil {
			return err
		}
		receipts, moreReceipts, err = dueReceipts(t)
		return err
	})
	if err != nil {
		return report, err
	}
	// Run every step, even if an earlier one fails.
	var errs []error
	try := func(err error) { errs = append(errs, err) }
	if skipRelay := polled && len(rows) == 0 && len(receipts) == 0 && h.relay.isFresh(h.relay.currentSession()); !skipRelay {
		report.Relay, moreItems, err = h.relay.runPass(ctx, rows, receipts, !polled)
		try(err)
	}
	picked := len(rows) + len(receipts)
	rows = slices.DeleteFunc(rows, func(r outboxRow) bool { return r.untried })
	receipts = slices.DeleteFunc(receipts, func(o pendingReceipt) bool { return o.untried })
	moreRows = moreRows || len(rows)+len(receipts) < picked
	try(h.lan.announceRotations(ctx))
	report.LAN, err = h.lan.sendMail(ctx, rows)
	try(err)
	report.Receipts, err = h.lan.sendReceipts(ctx, receipts)
	try(err)
	report.Retried, err = h.retryQuarantine(ctx)
	try(err)
	try(h.enforceDeadlines(ctx, started, &report))
	progress := report.LAN.Sent+report.LAN.Rejected+report.Relay.Accepted+report.Receipts.Sent+report.Relay.ReceiptsSent > 0
	report.More = moreItems || (moreRows || moreReceipts) && progress
	return report, errors.Join(errs...)
}

func (h *Host) anyDue(ctx context.Context) (due bool, err error) {
	err = h.db.Read(ctx, func(t *tx) error {
		for _, q := range hostdb.Queues {
			hostIDs, err := q.DueHosts(t)
			due = len(hostIDs) > 0
			if due || err != nil {
				return err
			}
		}
		return nil
	})
	return due, err
}
