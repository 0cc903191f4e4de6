package host

import (
	"context"
	"errors"
	"slices"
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
func (h *Host) Tick(ctx context.Context) (Report, error) { return h.tick(ctx, false) }

// tick with polled leaves the relay's queue to the long poll, and the relay
// alone for a while when there is nothing for it.
func (h *Host) tick(ctx context.Context, polled bool) (report Report, err error) {
	h.ticking.Lock()
	defer h.ticking.Unlock()
	if err := h.reload(ctx); err != nil {
		return report, err
	}
	started := h.now().UnixMilli()
	if err := errors.Join(h.relay.followRelay(ctx), h.extendOverdue(ctx)); err != nil {
		return report, err
	}
	var rows []row
	var receipts []owed
	var moreRows, moreReceipts, moreItems bool
	err = h.db.read(ctx, func(t *tx) (err error) {
		if rows, moreRows, err = due(t); err != nil {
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
	if quiet := polled && len(rows) == 0 && len(receipts) == 0 && h.relay.fresh(h.relay.sessionNow()); !quiet {
		report.Relay, moreItems, err = h.relay.relayPass(ctx, rows, receipts, !polled)
		try(err)
	}
	picked := len(rows) + len(receipts)
	rows = slices.DeleteFunc(rows, func(r row) bool { return r.untried })
	receipts = slices.DeleteFunc(receipts, func(o owed) bool { return o.untried })
	moreRows = moreRows || len(rows)+len(receipts) < picked
	try(h.lan.announceRotations(ctx))
	report.LAN, err = h.lan.lanPass(ctx, rows)
	try(err)
	receipts, err = h.stillOwed(ctx, receipts)
	try(err)
	report.Receipts, err = h.lan.lanReceipts(ctx, receipts)
	try(err)
	report.Retried, err = h.retryQuarantine(ctx)
	try(err)
	try(h.deadlines(ctx, started, &report))
	progress := report.LAN.Sent+report.LAN.Rejected+report.Relay.Accepted+report.Receipts.Sent+report.Relay.ReceiptsSent > 0
	report.More = moreItems || (moreRows || moreReceipts) && progress
	return report, errors.Join(errs...)
}

// stillOwed leaves out the receipts that the relay has taken.
func (h *Host) stillOwed(ctx context.Context, receipts []owed) (left []owed, err error) {
	if len(receipts) == 0 {
		return nil, nil
	}
	err = h.db.read(ctx, func(t *tx) error {
		for _, o := range receipts {
			owed, err := t.exists("SELECT 1 FROM receipts_out WHERE msg = ? AND recipient = ? AND seq = ?", o.msg, o.recipient, o.seq)
			if err != nil {
				return err
			}
			if owed {
				left = append(left, o)
			}
		}
		return nil
	})
	return left, err
}

// anyDue reports whether a message or a receipt is due.
func (h *Host) anyDue(ctx context.Context) (due bool, err error) {
	err = h.db.read(ctx, func(t *tx) error {
		for _, q := range queues {
			folds, err := q.hosts(t)
			due = len(folds) > 0
			if due || err != nil {
				return err
			}
		}
		return nil
	})
	return due, err
}
