package host

import (
	"cmp"
	"context"
	"errors"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
)

// RelayReport is the result of one pass, the exchange with the relay during a tick. State
// is the relay's state, such as "ok" or "unreachable", or "" if no relay is set.
type RelayReport struct {
	State        string `json:"state"`
	Detail       string `json:"detail,omitempty"`
	Accepted     int    `json:"accepted"` // messages that the relay accepted
	Rejected     int    `json:"rejected"` // messages that it rejected, which stay queued
	Failed       int    `json:"failed"`   // items that could not be pushed, which stay queued
	ReceiptsSent int    `json:"receipts_sent"`
	Received     int    `json:"received"` // new mail
	Duplicates   int    `json:"duplicates"`
	Receipts     int    `json:"receipts"` // receipts applied
	Notices      int    `json:"notices"`  // expiry and discard notices
	Quarantined  int    `json:"quarantined"`
}

func (r *RelayReport) add(d RelayReport) {
	r.Accepted += d.Accepted
	r.Rejected += d.Rejected
	r.Failed += d.Failed
	r.ReceiptsSent += d.ReceiptsSent
	r.Received += d.Received
	r.Duplicates += d.Duplicates
	r.Receipts += d.Receipts
	r.Notices += d.Notices
	r.Quarantined += d.Quarantined
}

// receivedAny reports whether the relay delivered anything new.
func (r RelayReport) receivedAny() bool { return r.Received+r.Receipts+r.Notices > 0 }

// runPass opens a session, pushes the mail and receipts that should use the relay and, if
// pull is set, receives from it. Relay failures go into the report. An error means a local
// failure.
func (rt *relayTransport) runPass(ctx context.Context, rows []outboxRow, receipts []pendingReceipt, pull bool) (report RelayReport, more bool, err error) {
	url := rt.relayURL()
	if url == "" {
		rt.setSession(nil)
		return report, false, nil
	}
	defer settleBehind(rows)
	// While the long poll shows that the relay is up, new rows use the open session and save a
	// round trip. If they fail, the session may be the cause, so they are retried with the next one.
	s, kind := rt.currentSession(), hostdb.FaultSession
	if pull || !rt.isFresh(s) || (batch{rows: rows, receipts: receipts}).hasRetries() {
		if s, err = rt.openSession(ctx, url); err == nil {
			kind = hostdb.FaultPush
			rt.setSession(s)
		}
	}
	if err == nil {
		more, err = s.exchangeMail(ctx, rows, receipts, pull, &report)
	}
	if err != nil {
		if err := rt.recordPassFailure(ctx, rows, receipts, kind, err); err != nil {
			return report, false, err
		}
	}
	failure, failed := errors.AsType[*relayError](err)
	rt.unreachable.Store(failed && failure.state == hostdb.RelayDown && !failure.pushOnly)
	switch {
	case err == nil && s.v1:
		report.State = hostdb.RelayV1
	case err == nil:
		report.State = hostdb.RelayOK
	case failed:
		rt.setSession(nil)
		report.State, report.Detail = failure.state, failure.detail
		if kind == hostdb.FaultSession || s.v1 {
			if err := rt.recordBehind(ctx, url, true, ""); err != nil {
				return report, false, err
			}
		}
		if failure.backingOff {
			rt.logState(url, failure.state, failure.detail)
			return report, false, nil
		}
	default:
		rt.setSession(nil)
		return report, false, err
	}
	return report, more, rt.recordState(ctx, url, report.State, failure)
}

// recordPassFailure records cause as the failure reason of every item that was meant for
// the relay and has no reason yet.
func (rt *relayTransport) recordPassFailure(ctx context.Context, rows []outboxRow, receipts []pendingReceipt, kind hostdb.Fault, cause error) error {
	reason := "relay " + cause.Error()
	if failure, ok := errors.AsType[*relayError](cause); ok && failure.state == hostdb.RelayDown {
		reason = failure.detail // the detail already includes the state
	}
	items, err := rt.selectItems(ctx, rows, receipts)
	for _, p := range items {
		if p.relayError == "" && !p.untried {
			p.setRelayError(kind, reason)
		}
	}
	return err
}

func (s *session) exchangeMail(ctx context.Context, rows []outboxRow, receipts []pendingReceipt, pull bool, report *RelayReport) (more bool, err error) {
	if s.v1 {
		for i := range receipts {
			receipts[i].setRelayError(hostdb.NoFault, "a v1 relay does not support receipts")
		}
		if err := s.exchangeV1(ctx, rows, report); err != nil {
			return false, err
		}
		return false, s.transport.recordDrained(ctx, s.url, s.opened)
	}
	pushErr := s.pushMail(ctx, rows, receipts, report)
	if !pull || !mayStillPull(pushErr) {
		return false, pushErr
	}
	more, err = s.receiveMail(ctx, 0, report)
	return more, cmp.Or(err, pushErr)
}

// mayStillPull reports whether a pull is worth trying after a push that returned pushErr. A
// relay that rejects pushes, for example because its disk is full, may still serve pulls,
// which free space there.
func mayStillPull(pushErr error) bool {
	failure, ok := errors.AsType[*relayError](pushErr)
	if !ok {
		return pushErr == nil
	}
	return failure.state == hostdb.RelayUnavailable || failure.pushOnly
}
