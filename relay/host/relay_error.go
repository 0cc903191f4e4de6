package host

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/relayclient"
	"github.com/agentmbx/agentmbx/relay/outbound"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// relayError is a relay that can't be used in this pass, or not to the end: the
// state to show and why. With hold the relay is left alone for a while.
type relayError struct {
	state, detail string
	cause         hostdb.Cause
	hold          bool
	wait          time.Duration // left alone for so long, however often
	reason        string        // the relay's code of a refused token
	backingOff    bool          // still left alone for what went wrong before
	pushOnly      bool          // the relay responds, and only pushes fail
	rateLimited   bool          // an enrolment got 429
}

func (e *relayError) Error() string { return e.state + ": " + e.detail }

// translateError turns a call's error into a *relayError. A relay that no longer knows this
// host is asked again in the next pass; one that took it a moment ago and then
// refused it is left alone for a while.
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
		if d := s.now().Sub(status.Date); !status.Date.IsZero() && (d > wire.HopSkew || d < -wire.HopSkew) {
			return &relayError{state: hostdb.RelaySkew, hold: true,
				detail: fmt.Sprintf("the relay's clock differs from this host's by %s: correct the clock that is wrong", d.Abs().Round(time.Second))}
		}
		return &relayError{state: hostdb.RelayRefused, hold: true, detail: "a signed request was rejected right after enrolment: " + status.Error(), cause: causeOf(err)}
	case errors.As(err, &status):
		return &relayError{state: hostdb.RelayUnavailable, detail: status.Error(), cause: causeOf(err)}
	case errors.Is(err, relayclient.ErrUnreachable):
		return &relayError{state: hostdb.RelayDown, detail: err.Error(), cause: causeOf(err)}
	case errors.Is(err, relayclient.ErrBadAnswer):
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
	// relayclient keeps only the text of a TLS error and of its own hints.
	has := func(s string) bool { return strings.Contains(err.Error(), s) }
	switch {
	case responded && status.Code == "REVOKED":
		return hostdb.CauseRevoked
	case outbound.Failure(err) != nil, has("_PROXY"):
		return hostdb.CauseProxy
	case has("this port serves HTTPS"):
		return hostdb.CauseNeedsHTTPS
	case has("HTTP response to HTTPS client"), has("does not look like a TLS handshake"):
		return hostdb.CauseNoHTTPS
	case has("x509: certificate signed by unknown authority"):
		return hostdb.CauseUntrustedCert
	case has("x509: "):
		return hostdb.CauseInvalidCert
	}
	return ""
}
