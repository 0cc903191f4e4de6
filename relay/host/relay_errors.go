package host

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"time"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/host/internal/doctor"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/netutil"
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
	rateLimited   bool          // a request got 429
	status        int           // of the response, if the state is hostdb.RelayUnavailable for that alone
	retry         client.Cause
}

func (e *relayError) Error() string { return e.state + ": " + e.detail }

func (e *relayError) Is(target error) bool { return e.rateLimited && target == ErrRateLimited }

// mayEndByItself reports whether the relay may just be restarting, overloaded or in maintenance.
// Some reverse proxies return 404 or a page of their own meanwhile.
func (e *relayError) mayEndByItself() bool {
	switch {
	case e.retry.NoRelay, e.retry.Busy:
		return true
	case e.cause != "": // such as a certificate or a proxy's password
		return false
	case e.state == hostdb.RelayUnavailable:
		return e.status >= http.StatusInternalServerError || e.status == http.StatusNotFound
	}
	return e.state == hostdb.RelayDown || e.state == hostdb.RelayBadResponse
}

// markOutage makes a request's error match ErrRelayDown if its cause may end by itself.
func (s *session) markOutage(err error) error {
	if failure, ok := errors.AsType[*relayError](s.translateError(err)); ok && failure.mayEndByItself() {
		return fmt.Errorf("%w at %s: %w", ErrRelayDown, s.url, err)
	}
	return err
}

// translateError converts a request's error to a *relayError. If the relay no longer knows
// this host, the host enrols again in the next pass. If the relay rejects it right after an
// enrolment, the host backs off.
func (s *session) translateError(err error) error {
	var status *client.StatusError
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
		if err := s.db.Write(context.Background(), func(t *hostdb.Tx) error { return hostdb.ForgetEnrolment(t, s.url) }); err != nil {
			return err
		}
		token, readErr := s.db.Load(context.Background(), hostdb.LoadSession, s.url)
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
		return &relayError{state: hostdb.RelayUnavailable, detail: status.Error(), cause: causeOf(err),
			rateLimited: status.Status == http.StatusTooManyRequests, status: status.Status, retry: client.CauseOf(err)}
	case netutil.IsCloudflare(err): // a rule may match only some requests, so others are still tried
		return &relayError{state: hostdb.RelayUnavailable, detail: err.Error(), cause: causeOf(err), status: statusOf(err)}
	case errors.Is(err, client.ErrUnreachable):
		return &relayError{state: hostdb.RelayDown, detail: err.Error(), cause: causeOf(err), retry: client.CauseOf(err)}
	case errors.Is(err, client.ErrBadResponse):
		return &relayError{state: hostdb.RelayBadResponse, detail: err.Error()}
	}
	return err
}

// statusOf returns the HTTP status of a relay's error response, or 0. A refusal by Cloudflare
// counts as 403, so that a rule that matches one item does not hold up the others.
func statusOf(err error) int {
	if netutil.IsCloudflare(err) {
		return http.StatusForbidden
	}
	if status, ok := errors.AsType[*client.StatusError](err); ok {
		return status.Status
	}
	return 0
}

// causeOf classifies the error of a request to the relay. It returns "" for most errors.
func causeOf(err error) hostdb.Cause {
	status, responded := errors.AsType[*client.StatusError](err)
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
	case netutil.ProxyFailure(err) != nil, responded && status.MaybeProxy:
		return hostdb.CauseProxy
	case netutil.IsCloudflare(err):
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

const (
	rateLimitWindow = time.Minute      // assumed if a 429 has no Retry-After
	rateLimitJitter = 15 * time.Second // keeps the hosts of one address from returning together
)

// rateLimitDelay returns how long to wait after a 429. It does not grow with further refusals:
// hosts that share an address would then leave most of its limit unused.
func rateLimitDelay(status *client.StatusError) time.Duration {
	return min(cmp.Or(status.RetryAfter, rateLimitWindow), client.MaxRetryAfter) + rand.N(rateLimitJitter)
}

// translateSetupError is translateError for a request without which no session opens. After a 429,
// the host waits until the limit allows another.
func (s *session) translateSetupError(err error) error {
	translated := s.translateError(err)
	status, responded := errors.AsType[*client.StatusError](err)
	if failure, ok := errors.AsType[*relayError](translated); ok && responded && failure.rateLimited {
		failure.wait = rateLimitDelay(status)
	}
	return translated
}

// describeAccount is doctor.DescribeAccount for this host.
func (e *env) describeAccount(t *hostdb.Tx, url string, cause hostdb.Cause) (problem, fix string, err error) {
	self := doctor.Self{
		Home: e.opts.Home, Name: e.self.Name(), Fingerprint: e.self.PublicKey().Fingerprint(),
		Rotated: len(e.self.Keyring().Rotations) > 0,
	}
	return doctor.DescribeAccount(t, self, url, cause)
}

// accountWarning is describeAccount in one line, which is empty if there is no such problem.
func (e *env) accountWarning(t *hostdb.Tx, url string, cause hostdb.Cause) (string, error) {
	problem, fix, err := e.describeAccount(t, url, cause)
	if problem == "" {
		return "", err
	}
	return problem + ": " + fix, err
}

// explainFailure returns a failure's detail, and the next step if the host's owner can take one.
func (e *env) explainFailure(ctx context.Context, url string, failure *relayError) string {
	if !failure.cause.IsAboutAccount() {
		return failure.detail
	}
	fix, err := e.db.ReadValue(ctx, func(t *hostdb.Tx) (string, error) {
		_, fix, err := e.describeAccount(t, url, failure.cause)
		return fix, err
	})
	if err != nil {
		fix = "run agentmbx doctor, because the next step cannot be read: " + err.Error()
	}
	return failure.detail + "; " + fix
}
