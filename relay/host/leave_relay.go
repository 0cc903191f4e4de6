package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Values of Departure.Enrolment.
const (
	EnrolmentEnded       = "ended"       // the relay no longer serves this host, and its name is free
	EnrolmentDenied      = "denied"      // the issuer has denied this host, so a new host may take its name
	EnrolmentHeldMail    = "held-mail"   // the relay's operator must first release or discard held mail
	EnrolmentUnsupported = "unsupported" // the relay is too old, so its operator must revoke this host
	EnrolmentFailed      = "failed"      // see Departure.Problem
)

// maxLeaveRequests limits the attempts to end an enrolment while mail arrives or responses are lost.
const maxLeaveRequests = 6

// errLeft stops a host that has left from enrolling by itself.
var errLeft = &relayError{state: hostdb.RelayUnavailable, detail: "this host has left the relay: to use it again, run agentmbx join LINK"}

func (e *env) checkNotLeft(ctx context.Context) error {
	left, err := e.db.ReadValue(ctx, hostdb.HasLeft)
	if left {
		return errLeft
	}
	return err
}

// undoLeave lets a host that has left enrol again.
func (e *env) undoLeave(ctx context.Context) error {
	return e.db.WriteIf(ctx, hostdb.HasLeft, hostdb.ClearLeft)
}

// HasTriedToEnrol reports whether this process has sent an enrolment request. Until then, no relay
// knows a host that the process has created.
func (h *Host) HasTriedToEnrol() bool { return h.relay.triedEnrolment.Load() }

// declinesApproval reports whether a refused enrolment must leave no entry in the relay's pending list.
// A temporary host waits for approval only if it has no invite, and only until it leaves.
func (rt *relayTransport) declinesApproval(invite string) bool {
	if !rt.opts.Temporary {
		return false
	}
	return invite != "" || rt.leaving.Load()
}

// relayExit is the part of [Host.Leave] that uses the relay.
type relayExit struct {
	*Host
	url     string   // "" if this host has no relay
	session *session // nil if openErr is set
	openErr error
	fetched RelayReport

	notified []string // the peers that have been sent the notice
}

// open opens a session, and then stops the daemon from using the relay: a peer would quarantine
// what followed the notice. It returns only local errors.
func (x *relayExit) open(ctx context.Context) error {
	x.session, x.openErr = x.relay.connectTo(ctx, x.url)
	return x.db.Write(ctx, hostdb.Left{Relay: x.url}.Save)
}

// reopen is like open, but enrols even after an earlier attempt to leave, and also returns openErr.
func (x *relayExit) reopen(ctx context.Context) error {
	errUndo := x.undoLeave(ctx)
	errOpen := x.open(ctx)
	return cmp.Or(errUndo, errOpen, x.openErr)
}

func (x *relayExit) fetchMail(ctx context.Context) error {
	for {
		var report RelayReport
		more, err := x.session.receiveMail(ctx, 0, &report)
		x.fetched.add(report)
		if err != nil || !more || !report.receivedAny() {
			return err
		}
	}
}

// endEnrolment returns a value for Departure.Enrolment, and the cause of EnrolmentFailed.
func (x *relayExit) endEnrolment(ctx context.Context) (outcome string, err error) {
	if x.url == "" {
		return "", nil
	}
	if x.session != nil && x.session.v1 {
		return EnrolmentUnsupported, nil
	}
	// A host that cannot renew its session can still leave.
	if x.openErr != nil && !errors.Is(x.openErr, ErrNotEnrolled) {
		return EnrolmentFailed, x.openErr
	}
	relayClient, err := x.relay.clientFor(x.url)
	if err != nil {
		return EnrolmentFailed, err
	}
	lost := false
	for range maxLeaveRequests {
		caller := client.Caller{Host: x.Name(), Key: x.self.Keyring().Key}
		if err = relayClient.Leave(ctx, caller); err == nil {
			return EnrolmentEnded, nil
		}
		status, responded := errors.AsType[*client.StatusError](err)
		switch {
		case !responded || status.Status >= http.StatusInternalServerError:
			if lost {
				return EnrolmentFailed, err
			}
			lost = true
		case status.Status == http.StatusNotFound:
			return EnrolmentUnsupported, nil
		case status.ByIssuer, status.Code == codeSessionExpired: // only a host that was denied needs a session to leave
			return EnrolmentDenied, nil
		case status.Code == wire.CodeHasHeldMail:
			return EnrolmentHeldMail, nil
		case status.Code == wire.CodeHasMail:
			if err := x.emptyQueue(ctx); err != nil {
				return EnrolmentFailed, err
			}
		case status.Status == http.StatusUnauthorized && status.Code == "":
			if err := x.confirmNotEnrolled(ctx, caller, status); err != nil {
				return EnrolmentFailed, err
			}
			return EnrolmentEnded, nil
		case !isChallengeLost(err):
			return EnrolmentFailed, err
		}
	}
	return EnrolmentFailed, err
}

// confirmNotEnrolled returns an error if a refusal may have another cause: a wrong clock, or an
// enrolment under another of this host's keys.
func (x *relayExit) confirmNotEnrolled(ctx context.Context, caller client.Caller, refusal *client.StatusError) error {
	if x.self.HasReplaced(caller.Key.Public()) {
		return errKeyRotated
	}
	if x.session != nil { // the relay has just accepted this key and clock
		return nil
	}
	lost, err := x.db.ReadValue(ctx, x.lostKeys)
	if err != nil {
		return err
	}
	if len(lost) == 1 && lost[0].Loss == hostdb.LossRevoked { // a revocation covers all the host's keys
		return nil
	}
	if !refusal.Date.IsZero() && x.now().Sub(refusal.Date).Abs() > wire.HopSkew {
		return errors.New("the relay's clock differs from this host's: correct the clock that is wrong")
	}
	unsent, err := x.db.ReadValue(ctx, func(t *hostdb.Tx) ([]string, error) { return hostdb.RotationRefusals(t, x.url) })
	if len(unsent) > 0 {
		return errors.New("the relay has not accepted this host's key rotation")
	}
	errIdentity := x.checkIdentity(ctx)
	return cmp.Or(err, errIdentity)
}

// emptyQueue makes the relay refuse further mail for this host, and fetches what it has. That may be
// the member list of an introducer that has only just admitted this host, and so lacks its notice.
func (x *relayExit) emptyQueue(ctx context.Context) error {
	if x.session == nil { // this host is still enrolled, so it may renew its session
		if err := x.reopen(ctx); err != nil {
			return fmt.Errorf("fetch the mail that waits at the relay: %w", err)
		}
	}
	if err := x.session.publishSenders(ctx, nil); err != nil {
		return err
	}
	if err := x.fetchMail(ctx); err != nil {
		return err
	}
	if err := x.pushNotices(ctx, func(p Peer) bool { return p.Introducer }); err != nil { // the result lists it as not notified
		x.log.Warn("cannot notify an introducer", "err", err)
	}
	return nil
}
