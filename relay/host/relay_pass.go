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
	Notices      int    `json:"notices"`  // expiry and discard notices, and member lists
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
	left, err := rt.db.ReadValue(ctx, hostdb.HasLeft)
	if url == "" || left || err != nil {
		rt.sessions.set(nil)
		return report, false, err
	}
	p := &pass{relayTransport: rt, url: url, batch: batch{rows: rows, receipts: receipts}, pull: pull, session: rt.sessions.current(), fault: hostdb.FaultSession}
	defer settleBehind(rows)
	more, err = p.run(ctx)
	switch {
	case errors.Is(err, errNotDue):
		return p.report, false, nil
	case errors.Is(err, errMailFirst):
		rt.unreachable.Store(false)
		rt.sessions.set(nil)
		rt.requestTick()
		return RelayReport{State: hostdb.RelayOK}, false, nil
	case err != nil:
		if err := rt.recordPassFailure(ctx, rows, receipts, p.fault, err); err != nil {
			return p.report, false, err
		}
	}
	failure, failed := errors.AsType[*relayError](err)
	rt.unreachable.Store(failed && failure.state == hostdb.RelayDown && !failure.pushOnly)
	switch {
	case err == nil && p.session.v1:
		p.report.State = hostdb.RelayV1
	case err == nil:
		p.report.State = hostdb.RelayOK
	case failed:
		rt.retireSession(failure)
		p.report.State, p.report.Detail = failure.state, rt.explainFailure(ctx, url, failure)
		if p.session == nil || p.session.v1 { // otherwise receiveMail has recorded any failure to read the queue
			if err := rt.recordBehind(ctx, url, true, ""); err != nil {
				return p.report, false, err
			}
		}
		// A new stored state would cost a relay that is too busy for a push another session.
		busyPush := rt.isDaemon.Load() && failure.pushOnly && failure.retry.Busy
		if failure.backingOff || busyPush {
			rt.logState(ctx, url, failure.state, failure)
			return p.report, false, nil
		}
	default:
		rt.sessions.set(nil)
		return p.report, false, err
	}
	return p.report, more, rt.recordState(ctx, url, p.report.State, failure)
}

// retireSession makes the next pass open a new session after a failure. A daemon's long poll
// keeps the present one if the relay is only busy, or has refused only a push.
func (rt *relayTransport) retireSession(failure *relayError) {
	switch daemon := rt.isDaemon.Load(); {
	case daemon && failure.retry.Busy:
	case daemon && failure.pushOnly:
		rt.sessions.markStale()
	default:
		rt.sessions.set(nil)
	}
}

// pass is the state of one call of runPass.
type pass struct {
	*relayTransport
	url   string
	batch batch
	pull  bool

	session *session     // nil if none could be opened
	fault   hostdb.Fault // of the rows, if the pass fails
	pushed  bool
	pushErr error
	report  RelayReport
}

// These end a daemon's pass without a result.
var (
	errNotDue    = errors.New("the backoff has not ended")
	errMailFirst = errors.New("the next pass has the mail that a new epoch has queued")
)

func (p *pass) run(ctx context.Context) (more bool, err error) {
	if p.isDaemon.Load() && p.pull && p.backoff.pull.Remaining() > 0 {
		if p.batch.isEmpty() {
			return false, errNotDue
		}
		p.pull = false
	}
	if err := p.ensureSession(ctx); err != nil {
		return false, err
	}
	s := p.session
	if s.v1 {
		return false, p.exchangeV1(ctx)
	}
	p.push(ctx, s)
	if !p.pull || !mayStillPull(p.pushErr) {
		return false, p.pushErr
	}
	more, err = s.receiveMail(ctx, 0, &p.report)
	return more, cmp.Or(err, p.pushErr)
}

// ensureSession sets p.session. While the long poll shows that the relay is up, new rows use the open
// session and save a round trip. If they fail, the session may be the cause, so they are retried with
// the next one, unless the relay was busy.
func (p *pass) ensureSession(ctx context.Context) (err error) {
	retries := p.batch.hasRetries() && !p.backoff.push.WasBusy()
	if !p.pull && !retries {
		if p.isFresh(p.session) {
			return nil
		}
		if p.session, err = p.continueSession(ctx, p.session); err != nil {
			p.backoff.recordOpen(err)
			return err
		}
		if p.session != nil {
			return nil
		}
	}
	p.session = nil
	var beforePublishing func(*session) error
	if p.isDaemon.Load() {
		if failure := p.backoff.pendingFailure(); failure != nil && p.batch.isEmpty() {
			return errNotDue
		} else if failure != nil {
			return failure
		}
		beforePublishing = func(s *session) error { return p.pushFirst(ctx, s) }
	}
	p.session, err = p.openSession(ctx, p.url, false, beforePublishing)
	p.backoff.recordOpen(err)
	if err == nil {
		p.fault = hostdb.FaultPush
		p.sessions.set(p.session)
	}
	return err
}

// pushFirst pushes the mail before s publishes its records again, because it needs none of them.
func (p *pass) pushFirst(ctx context.Context, s *session) error {
	if s.newEpoch { // the batch lacks the mail that was requeued, which is older
		due, err := p.db.ReadValue(ctx, hostdb.MailQueue.DueHosts)
		if err != nil || len(due) == 0 {
			return err
		}
		return errMailFirst
	}
	if len(p.batch.rows) == 0 {
		return nil
	}
	if p.push(ctx, s); mayStillPull(p.pushErr) {
		return nil
	}
	return p.pushErr
}

// push pushes the batch, unless it has done so.
func (p *pass) push(ctx context.Context, s *session) {
	if p.pushed {
		return
	}
	p.pushed, p.pushErr = true, s.pushMail(ctx, p.batch.rows, p.batch.receipts, &p.report)
	p.backoff.recordPush(p.pushErr)
	if failure := outageOf(p.pushErr); failure != nil && failure.status != 0 {
		failure.pushOnly = true
	}
}

func (p *pass) exchangeV1(ctx context.Context) error {
	for i := range p.batch.receipts {
		p.batch.receipts[i].setRelayError(hostdb.NoFault, "a v1 relay does not support receipts")
	}
	err := p.session.exchangeV1(ctx, p.batch.rows, &p.report)
	p.backoff.recordPull(err)
	if err != nil {
		return err
	}
	return p.recordDrained(ctx, p.url, p.session.opened)
}

// recordPassFailure records cause as the failure reason of every item that was meant for
// the relay and has no reason yet.
func (rt *relayTransport) recordPassFailure(ctx context.Context, rows []outboxRow, receipts []pendingReceipt, kind hostdb.Fault, cause error) error {
	reason := "relay " + cause.Error()
	if failure, ok := errors.AsType[*relayError](cause); ok && failure.state == hostdb.RelayDown {
		reason = failure.detail // the detail already includes the state
	}
	items, err := rt.selectItems(ctx, rows, receipts)
	if errors.Is(cause, errKeyRotated) {
		rt.markUntried(items)
	}
	for _, p := range items {
		if p.relayError == "" && !p.untried {
			p.setRelayError(kind, reason)
		}
	}
	return err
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
