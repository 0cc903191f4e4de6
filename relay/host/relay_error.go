package host

import (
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

// relayError reports that the relay cannot be used for the rest of this pass.
type relayError struct {
	state, detail string // shown to the operator
	cause         hostdb.Cause
	hold          bool          // back off before contacting the relay again
	wait          time.Duration // a fixed delay that replaces the growing backoff
	reason        string        // the relay's code for a refused token
	backingOff    bool          // the backoff from an earlier failure has not ended
	pushOnly      bool          // the relay responds, and only pushes fail
	rateLimited   bool          // an enrolment got 429
}

func (e *relayError) Error() string { return e.state + ": " + e.detail }

// translateError converts a request's error to a *relayError. If the relay no longer knows
// this host, the host enrols again in the next pass. If the relay rejects it right after an
// enrolment, the host backs off.
func (s *session) translateError(err error) error {
	var status *relayclient.StatusError
	switch {
	case errors.Is(err, context.Canceled):
		return err
	case errors.As(err, &status) && status.Status == http.StatusUnauthorized:
		if err := s.db.Write(context.Background(), func(t *tx) error { return hostdb.ForgetEnrolment(t, s.url) }); err != nil {
			return err
		}
		switch {
		case status.Code == codeDenied:
			return &relayError{state: hostdb.RelayDenied, hold: true, detail: status.Error()}
		case status.Code == codeSessionExpired && !s.enrolled:
			return &relayError{state: hostdb.RelaySessionExpired, detail: "the account token for this session has expired"}
		case !s.enrolled:
			return &relayError{state: hostdb.RelayUnavailable, detail: "a signed request was rejected: " + status.Error(), cause: causeOf(err)}
		}
		if d := s.now().Sub(status.Date); !status.Date.IsZero() && d.Abs() > wire.HopSkew {
			return &relayError{state: hostdb.RelaySkew, hold: true,
				detail: fmt.Sprintf("the relay's clock differs from this host's by %s: correct the clock that is wrong", d.Abs().Round(time.Second))}
		}
		return &relayError{state: hostdb.RelayRefused, hold: true, detail: "a signed request was rejected right after enrolment: " + status.Error(), cause: causeOf(err)}
	case errors.As(err, &status):
		return &relayError{state: hostdb.RelayUnavailable, detail: status.Error(), cause: causeOf(err)}
	case errors.Is(err, relayclient.ErrUnreachable):
		return &relayError{state: hostdb.RelayDown, detail: err.Error(), cause: causeOf(err)}
	case errors.Is(err, relayclient.ErrBadResponse):
		return &relayError{state: hostdb.RelayBadResponse, detail: err.Error()}
	}
	return err
}

// statusOf returns the HTTP status of a relay's error response, or 0.
func statusOf(err error) int {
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
	case outbound.Failure(err) != nil, responded && status.MaybeProxy:
		return hostdb.CauseProxy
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
