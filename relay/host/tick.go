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

// Tick runs one round of a daemon's work, and waits for all of it. It sends the mail and
// receipts that are due at its start, using the relay and then the LAN, and then enforces
// deadlines. Failures of peers or the relay go into the report. An error means a local
// failure.
func (h *Host) Tick(ctx context.Context) (report Report, err error) {
	h.tickMu.Lock()
	defer h.tickMu.Unlock()
	started := h.now().UnixMilli()
	if err := h.prepareTick(ctx); err != nil {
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
	report.Relay, moreItems, err = h.relay.runPass(ctx, rows, receipts, true)
	try(err)
	picked := len(rows) + len(receipts)
	rows = slices.DeleteFunc(rows, func(r outboxRow) bool { return r.untried })
	receipts = slices.DeleteFunc(receipts, func(o pendingReceipt) bool { return o.untried })
	moreRows = moreRows || len(rows)+len(receipts) < picked
	try(h.lan.announceRotations(ctx))
	report.LAN, err = h.lan.sendMail(ctx, rows)
	try(err)
	report.Receipts, err = h.lan.sendReceipts(ctx, receipts)
	try(err)
	try(h.finishTick(ctx, started, &report))
	progress := report.LAN.Sent+report.LAN.Rejected+report.Relay.Accepted+report.Receipts.Sent+report.Relay.ReceiptsSent > 0
	moreToSend := moreRows || moreReceipts
	keepSending := moreToSend && progress
	report.More = moreItems || keepSending
	return report, errors.Join(errs...)
}

// tickRelay is a tick without the LAN, for the rows in b. If polled is set, the long poll
// does the receiving, so the tick does not pull, and skips the relay if the session is fresh
// and there is nothing to send.
func (h *Host) tickRelay(ctx context.Context, b batch, polled bool) (report Report, err error) {
	started := h.now().UnixMilli()
	if !polled || !b.isEmpty() || !h.relay.isFresh(h.relay.currentSession()) {
		report.Relay, report.More, err = h.relay.runPass(ctx, b.rows, b.receipts, !polled)
	}
	for _, a := range b.all {
		report.More = report.More || a.untried
	}
	err = errors.Join(err, h.finishTick(ctx, started, &report))
	return report, err
}

// prepareTick picks up new keys or a new relay. No pass may be running.
func (h *Host) prepareTick(ctx context.Context) error {
	if err := h.reloadFiles(ctx); err != nil {
		return err
	}
	if err := h.relay.finishMove(ctx); err != nil {
		return err
	}
	return errors.Join(h.relay.handleRelayChange(ctx), h.db.ExtendOverdue(ctx))
}

func (h *Host) finishTick(ctx context.Context, started int64, report *Report) (err error) {
	report.Retried, err = h.retryQuarantine(ctx)
	if h.relay.currentSession() == nil { // no more notices are coming for now
		err = errors.Join(err, h.reportDiscards(ctx))
	}
	return errors.Join(err, h.enforceDeadlines(ctx, started, report))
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
