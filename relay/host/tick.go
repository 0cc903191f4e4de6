package host

import (
	"context"
	"errors"
	"slices"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
)

// Report is what one tick did.
type Report struct {
	Relay       RelayReport   `json:"relay"`
	LAN         LANReport     `json:"lan"`
	Receipts    ReceiptReport `json:"lan_receipts"`
	Unconfirmed int           `json:"unconfirmed"` // mail whose deadline is over
	GivenUp     int           `json:"given_up"`    // mail that was tried for 72 hours
	Retried     int           `json:"retried"`     // mail accepted out of quarantine
	More        bool          `json:"more"`        // there is more to do at once
}

// Tick does once what a daemon does every two seconds: the relay, then the LAN,
// over the rows due at its start, then what has a deadline. Trouble with peers
// or the relay is part of the report; an error is this host's own.
func (h *Host) Tick(ctx context.Context) (Report, error) { return h.runTick(ctx, false) }

// runTick with polled leaves the relay's queue to the long poll, and the relay
// alone for a while when there is nothing for it.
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
	// What goes wrong in one of these is not a reason to leave out the others.
	var errs []error
	try := func(err error) { errs = append(errs, err) }
	if quiet := polled && len(rows) == 0 && len(receipts) == 0 && h.relay.isFresh(h.relay.currentSession()); !quiet {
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

// anyDue reports whether a message or a receipt is due.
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
