package host

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/relayclient"
	"github.com/agentmbx/agentmbx/relay/outbound"
	"github.com/agentmbx/agentmbx/relay/wire"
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
	left, err := hostdb.ReadValue(ctx, rt.db, hostdb.HasLeft)
	if url == "" || left || err != nil {
		rt.setSession(nil)
		return report, false, err
	}
	defer settleBehind(rows)
	// While the long poll shows that the relay is up, new rows use the open session and save a
	// round trip. If they fail, the session may be the cause, so they are retried with the next one.
	s, kind := rt.currentSession(), hostdb.FaultSession
	reopen := pull || (batch{rows: rows, receipts: receipts}).hasRetries()
	if !reopen && !rt.isFresh(s) {
		s, err = rt.continueSession(ctx, s)
		reopen = s == nil && err == nil
	}
	if reopen {
		if s, err = rt.openSession(ctx, url, false); err == nil {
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
		report.State, report.Detail = failure.state, rt.explainFailure(ctx, url, failure)
		if s == nil || s.v1 { // otherwise receiveMail has recorded any failure to read the queue
			if err := rt.recordBehind(ctx, url, true, ""); err != nil {
				return report, false, err
			}
		}
		if failure.backingOff {
			rt.logState(ctx, url, failure.state, failure)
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

// relayError reports that the relay cannot be used for the rest of this pass.
type relayError struct {
	state, detail string // shown to the operator
	cause         hostdb.Cause
	hold          bool          // back off before contacting the relay again
	wait          time.Duration // a fixed delay that replaces the growing backoff
	reason        string        // the relay's code for a refused token
	backingOff    bool          // the backoff from an earlier failure has not ended
	pushOnly      bool          // the relay responds, and only pushes fail
	rateLimited   bool          // a request got 429
}

func (e *relayError) Error() string { return e.state + ": " + e.detail }

func (e *relayError) Is(target error) bool { return e.rateLimited && target == ErrRateLimited }

// translateError converts a request's error to a *relayError. If the relay no longer knows
// this host, the host enrols again in the next pass. If the relay rejects it right after an
// enrolment, the host backs off.
func (s *session) translateError(err error) error {
	var status *relayclient.StatusError
	switch {
	case errors.Is(err, context.Canceled):
		return err
	case errors.As(err, &status) && status.Status == http.StatusUnauthorized:
		if err := s.checkKey(); err != nil {
			return err
		}
		if err := s.checkNotLeft(context.Background()); err != nil {
			return err
		}
		if err := s.db.Write(context.Background(), func(t *tx) error { return hostdb.ForgetEnrolment(t, s.url) }); err != nil {
			return err
		}
		token, readErr := hostdb.Load(context.Background(), s.db, hostdb.LoadSession, s.url)
		if readErr != nil {
			return readErr
		}
		// The machine may have slept since it enrolled.
		justEnrolled := s.enrolled && !s.isRenewalDue()
		mayHaveExpired := !justEnrolled || token.Expired(s.now().UnixMilli(), "")
		switch {
		case status.Code == codeDenied:
			return &relayError{state: hostdb.RelayDenied, hold: true, detail: status.Error(), cause: causeOf(err)}
		case status.Code == codeSessionExpired && mayHaveExpired:
			return &relayError{state: hostdb.RelaySessionExpired, detail: "the account token for this session has expired"}
		case !justEnrolled:
			return &relayError{state: hostdb.RelayUnavailable, detail: "a signed request was rejected: " + status.Error(), cause: causeOf(err)}
		}
		if d := s.now().Sub(status.Date); !status.Date.IsZero() && d.Abs() > wire.HopSkew {
			return &relayError{state: hostdb.RelaySkew, hold: true,
				detail: fmt.Sprintf("the relay's clock differs from this host's by %s: correct the clock that is wrong", d.Abs().Round(time.Second))}
		}
		return &relayError{state: hostdb.RelayRefused, hold: true, detail: "a signed request was rejected right after enrolment: " + status.Error(), cause: causeOf(err)}
	case errors.As(err, &status):
		return &relayError{state: hostdb.RelayUnavailable, detail: status.Error(), cause: causeOf(err), rateLimited: status.Status == http.StatusTooManyRequests}
	case outbound.IsCloudflare(err): // a rule may match only some requests, so others are still tried
		return &relayError{state: hostdb.RelayUnavailable, detail: err.Error(), cause: causeOf(err)}
	case errors.Is(err, relayclient.ErrUnreachable):
		return &relayError{state: hostdb.RelayDown, detail: err.Error(), cause: causeOf(err)}
	case errors.Is(err, relayclient.ErrBadResponse):
		return &relayError{state: hostdb.RelayBadResponse, detail: err.Error()}
	}
	return err
}

// statusOf returns the HTTP status of a relay's error response, or 0. A refusal by Cloudflare
// counts as 403, so that a rule that matches one item does not hold up the others.
func statusOf(err error) int {
	if outbound.IsCloudflare(err) {
		return http.StatusForbidden
	}
	if status, ok := errors.AsType[*relayclient.StatusError](err); ok {
		return status.Status
	}
	return 0
}

// causeOf classifies the error of a request to the relay. It returns "" for most errors.
func causeOf(err error) hostdb.Cause {
	status, responded := errors.AsType[*relayclient.StatusError](err)
	_, notTLS := errors.AsType[tls.RecordHeaderError](err)
	_, untrusted := errors.AsType[x509.UnknownAuthorityError](err)
	_, invalid := errors.AsType[*tls.CertificateVerificationError](err)
	switch {
	case responded && status.Code == "REVOKED":
		return hostdb.CauseRevoked
	case responded && status.Code == "NAME_TAKEN" && status.Status == http.StatusConflict:
		return hostdb.CauseNameTaken
	case responded && status.ByIssuer:
		return hostdb.CauseIssuerDenied
	case responded && hostdb.CauseOfReason[status.ReasonCode] != "":
		return hostdb.CauseOfReason[status.ReasonCode]
	case outbound.Failure(err) != nil, responded && status.MaybeProxy:
		return hostdb.CauseProxy
	case outbound.IsCloudflare(err):
		return hostdb.CauseCloudflare
	case responded && status.NeedsHTTPS:
		return hostdb.CauseNeedsHTTPS
	case notTLS:
		return hostdb.CauseNoHTTPS
	case untrusted:
		return hostdb.CauseUntrustedCert
	case invalid:
		return hostdb.CauseInvalidCert
	}
	return ""
}
