package host

import (
	"context"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/host/account"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/netutil"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// A hosted relay requires an account token when a host enrols, and serves the host until
// that token expires. The host presents the next token before then, so that receiving is
// not interrupted. A host sends a token only to a relay for which a token source is set up.

// Error codes that a hosted relay returns.
const (
	codeSessionExpired = "SESSION_EXPIRED"
	codeDenied         = "DENIED"
)

// timeReasons are the rejection codes which mean that a token's times, or a clock, are wrong.
var timeReasons = map[string]bool{"TOKEN_EXPIRED": true, "TOKEN_EARLY": true, "TOKEN_LIFETIME": true}

const (
	renewPause       = time.Minute      // delay after the relay rejects a renewal
	conflictRetry    = time.Minute      // delay while another host of the account is in the way
	harmlessSkew     = 30 * time.Second // between the clocks of this host and its issuer
	defaultTokenLife = 5 * time.Minute  // assumed for a token without an expiry time
)

// newSessionRow returns the session to store after a successful enrolment. cred is nil if
// no token was used.
func newSessionRow(cred *credential, now time.Time) (r hostdb.Session) {
	if cred == nil {
		return r
	}
	renew := cred.token.RenewAt()
	switch {
	case renew.IsZero():
		renew = now.Add(defaultTokenLife)
	case !now.Before(renew): // the new token has almost expired, so a clock is wrong
		renew = now.Add(account.MinFetchInterval)
	}
	r.Source, r.RenewAt = cred.kind, renew.UnixMilli()
	if !cred.token.Expires.IsZero() {
		r.Ends = cred.token.Expires.UnixMilli()
	}
	return r
}

// outageCodes mean that the relay could not decide about an enrolment. They cause no
// backoff beyond that of any failed request.
var outageCodes = []string{"STORE_UNAVAILABLE", "UNKNOWN_OUTCOME", "BUSY", "STARTING", "STOPPING"}

// isOutage reports whether the response to an enrolment is no decision about this host.
func isOutage(status *client.StatusError) bool {
	return slices.Contains(outageCodes, status.Code) || client.CauseOf(status).NoRelay
}

// answerChallenge enrols by signing the relay's challenge. It presents the token in cred
// or, if cred is nil, any saved invite.
func (s *session) answerChallenge(ctx context.Context, cred *credential) error {
	err := s.sendEnrolment(ctx, cred)
	for races := 0; races < maxRaces && isChallengeLost(err); races++ {
		err = s.sendEnrolment(ctx, cred)
	}
	if status, ok := errors.AsType[*client.StatusError](err); ok && !isOutage(status) {
		if err := s.checkKey(); err != nil {
			return err
		}
		failure := s.enrolmentError(status, cred)
		if failure.cause == hostdb.CauseRevoked {
			return s.handleRevokedKey(ctx, failure)
		}
		return failure
	}
	if err != nil {
		return s.translateError(err)
	}
	s.transport.dropInvite(s.url)
	return nil
}

// isChallengeLost reports whether the relay no longer had a challenge. It keeps one for each key,
// which another process can replace, and forgets it in a restart.
func isChallengeLost(err error) bool {
	status, ok := errors.AsType[*client.StatusError](err)
	return ok && status.Code == "BAD_CHALLENGE"
}

// sendEnrolment makes the two requests of an enrolment. Both count against the rate limit, so it
// keeps the challenge if only the second is limited.
func (s *session) sendEnrolment(ctx context.Context, cred *credential) (err error) {
	if s.transport.jobProof.Load() != nil { // an older relay would enrol it for ever
		if err := s.checkServesJobs(); err != nil {
			return err
		}
	}
	caller := s.relayCaller()
	c := enrolChallenge{url: s.url, enrolment: s.enrolmentID()}
	kept := s.transport.challenge.Swap(nil)
	reused := kept != nil && kept.url == c.url && kept.enrolment == c.enrolment
	if reused {
		c = *kept
	} else if c.text, err = s.client.Challenge(ctx, caller); err != nil {
		return err
	}
	// Leaving closes any earlier challenge, so no enrolment can pass this check and arrive after it.
	if err := s.checkNotLeft(ctx); err != nil {
		return err
	}
	var proof jsontext.Value
	if cred != nil {
		proof = cred.token.Proof(caller.Key, cred.cloud, c.text, s.url, s.now())
	} else {
		proof = s.transport.inviteProof(s.url)
	}
	s.transport.triedEnrolment.Store(true)
	err = s.client.Enrol(ctx, caller, "", c.text, proof)
	if statusOf(err) == http.StatusTooManyRequests {
		s.transport.challenge.Store(&c)
	}
	return err
}

// enrolChallenge is a challenge, with the relay and the enrolment that it is for.
type enrolChallenge struct{ url, enrolment, text string }

// withoutAdvice returns a refusal's text without the next step that a relay appends for older hosts.
func withoutAdvice(status client.StatusError) string {
	if i := strings.LastIndex(status.Reason, ": "); i > len(status.ReasonCode) {
		status.Reason = status.Reason[:i]
	}
	return status.Error()
}

func (s *session) enrolmentError(status *client.StatusError, cred *credential) *relayError {
	failure := &relayError{state: hostdb.RelayEnrolFailed, hold: true, detail: status.Error(), cause: causeOf(status), reason: status.ReasonCode}
	if failure.cause == hostdb.CauseNoSignIn || failure.cause.IsConflict() { // explainFailure gives a more exact step
		failure.detail = withoutAdvice(*status)
	}
	if s.opts.Temporary && status.ReasonCode == wire.ReasonBadInvite { // the rest of the text advises an approval
		failure.detail, _, _ = strings.Cut(status.Reason, ";")
	}
	switch {
	case status.ReasonCode == wire.ReasonPending, status.ReasonCode == wire.ReasonBadInvite:
		failure.state, failure.hold, failure.wait = hostdb.RelayPending, false, approvalRetry
	case failure.cause.IsConflict(): // the fix happens elsewhere, so it cannot end a long backoff
		failure.hold, failure.wait = false, conflictRetry
	case status.Status == http.StatusTooManyRequests:
		failure.rateLimited, failure.hold, failure.wait = true, false, rateLimitDelay(status)
	case status.ReasonCode == hostdb.ReasonKeysUnavailable:
		failure.state, failure.hold, failure.wait = hostdb.RelayKeysUnavailable, false, time.Minute
	case status.Status == http.StatusForbidden && status.Code == codeDenied && status.ReasonCode == "" && cred != nil:
		failure.state = hostdb.RelayDenied
	}
	failure.retry = client.CauseOf(status)
	if d := s.now().Sub(status.Date); timeReasons[status.ReasonCode] && !status.Date.IsZero() && d.Abs() > time.Minute {
		failure.detail += fmt.Sprintf("; the relay's clock differs from this host's by %s", d.Abs().Round(time.Second))
	}
	if status.ReasonCode == hostdb.ReasonBinding && cred != nil {
		if err := cred.token.CheckBinding(cred.cloud.Public()); err != nil {
			failure.detail += "; " + err.Error()
		}
	}
	return failure
}

// enrolWithNewToken enrols this host when the relay does not know it or its session has
// expired. expired reports whether the session had expired.
func (s *session) enrolWithNewToken(ctx context.Context) (expired bool, cred *credential, err error) {
	var stored hostdb.Session
	var state string
	err = s.db.Read(ctx, func(t *hostdb.Tx) (err error) {
		if stored, err = hostdb.LoadSession(t, s.url); err != nil {
			return err
		}
		r, err := hostdb.LoadRelay(t, s.url)
		state = r.State
		return err
	})
	if err != nil {
		return false, nil, err
	}
	now := s.now()
	expired = stored.Expired(now.UnixMilli(), state)
	cred, err = s.presentNewToken(ctx, stored, now)
	if err != nil && cred != nil && now.Before(cred.token.Expires) && !s.now().Before(cred.token.Expires) { // the machine slept
		cred, err = s.presentNewToken(ctx, stored, s.now())
	}
	var failure *relayError
	if !errors.As(err, &failure) || failure == errKeyRotated {
		return expired, cred, err
	}
	if failure.rateLimited && state == hostdb.RelayPending {
		// Hosts that await approval behind one address share its rate limit. They back off,
		// but their state stays pending.
		failure.state = hostdb.RelayPending
	}
	stored.Source, stored.Reason, stored.RenewError = s.transport.tokens.For(s.url), failure.reason, ""
	if saveErr := s.db.Write(ctx, func(t *hostdb.Tx) error { return s.saveSession(t, stored) }); saveErr != nil {
		return expired, nil, saveErr
	}
	return expired, nil, err
}

// saveSession stores the outcome of an enrolment, and the issuer that later advice may name.
func (s *session) saveSession(t *hostdb.Tx, row hostdb.Session) error {
	return errors.Join(row.Save(t, s.url), hostdb.SetRelayIssuer(t, s.url, s.published.issuer))
}

// presentNewToken fetches a token and enrols with it. stored is the previous session.
func (s *session) presentNewToken(ctx context.Context, stored hostdb.Session, now time.Time) (*credential, error) {
	cred, err := s.transport.tokens.fetch(ctx, s.url)
	if err != nil && ctx.Err() != nil {
		return nil, ctx.Err()
	}
	if err != nil {
		return nil, noTokenError(err)
	}
	if cred != nil && stored.Ends > 0 && cred.token.Expires.UnixMilli() <= stored.Ends && !now.Before(cred.token.Expires) {
		return nil, noTokenError(fmt.Errorf("%s still returns the token that expired at %s", cred.kind, wire.FormatTime(cred.token.Expires)))
	}
	return cred, s.answerChallenge(ctx, cred)
}

// noTokenError is the failure of an enrolment that has no usable token.
func noTokenError(cause error) error {
	failure := &relayError{state: hostdb.RelayNoToken, detail: cause.Error()}
	if netutil.IsCloudflare(cause) {
		failure.cause = hostdb.CauseCloudflare
	}
	// An issuer also returns invalid_client for an assertion from a wrong clock.
	if e, ok := errors.AsType[*account.IssuerError](cause); ok && e.Code == "invalid_client" && e.Skew.Abs() < harmlessSkew {
		failure.cause = hostdb.CauseIssuerDenied
	}
	if !errors.Is(cause, account.ErrWaiting) {
		failure.wait = account.MinFetchInterval
	}
	return failure
}

// renewToken presents a new token to the relay shortly before the current one expires. The
// current token is still valid, so a failed renewal is recorded and retried but does not
// fail the pass.
func (s *session) renewToken(ctx context.Context) error {
	if s.transport.tokens.For(s.url) == account.ByNone {
		return nil
	}
	row, err := s.db.Load(ctx, hostdb.LoadSession, s.url)
	if err != nil {
		return err
	}
	now := s.now()
	s.renewAt = time.UnixMilli(row.RenewAt)
	if now.Before(s.renewAt) {
		return nil
	}
	cred, err := s.transport.tokens.fetch(ctx, s.url)
	pause := account.MinFetchInterval
	var failure *relayError
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case errors.Is(err, account.ErrWaiting):
		return nil // the next pass picks up the token
	case err != nil:
		row.RenewError, row.Reason = err.Error(), ""
	case cred == nil:
		return nil
	case row.Ends > 0 && !cred.token.Expires.IsZero() && cred.token.Expires.UnixMilli() <= row.Ends:
		row.RenewError, row.Reason = fmt.Sprintf("%s still returns the token that expires at %s", cred.kind, wire.FormatTime(cred.token.Expires)), ""
	default:
		err = s.answerChallenge(ctx, cred)
		if err == nil {
			row = newSessionRow(cred, now)
			break
		}
		if !errors.As(err, &failure) || failure == errKeyRotated {
			return err
		}
		row.RenewError, row.Reason, pause = failure.detail, failure.reason, renewPause
		if failure.rateLimited {
			pause = failure.wait
		}
		pause = max(pause, failure.retry.After)
	}
	if row.RenewError != "" {
		row.RenewAt = now.Add(pause).UnixMilli()
		s.log.Warn("cannot renew the relay session; will retry", "relay", s.url, "reason", row.RenewError)
	}
	s.renewAt = time.UnixMilli(row.RenewAt)
	return s.db.Write(ctx, func(t *hostdb.Tx) error { return s.saveSession(t, row) })
}

// Login signs this host in at an accounts issuer; see account.Login.
func (h *Host) Login(ctx context.Context, base string, show func(account.Prompt) error) (account.Record, error) {
	url := h.relayURL()
	last, err := h.db.Load(ctx, hostdb.LoadSession, url)
	if err != nil {
		return account.Record{}, err
	}
	source := h.relay.tokens.For(url)
	r, err := account.Login(ctx, account.LoginOptions{
		NewKey:  last.Reason == wire.ReasonSignInUsed,
		KeepKey: source == account.ByCommand || source == account.ByFile, // their tokens are bound to the current key
		Home:    h.opts.Home, Base: base, Host: h.Name(), Key: h.self.Keyring().Key, Show: show, Now: h.now,
		Noted: func(text string) {
			h.log.Warn("sign-out failed: revoke this login's session in your account at the issuer", "reason", text)
		},
	})
	if err != nil {
		return r, err
	}
	return r, h.db.Write(context.WithoutCancel(ctx), func(t *hostdb.Tx) error {
		if err := hostdb.RecordLogin(t, r.Resources.Relay); err != nil {
			return err
		}
		if err := hostdb.RenewSessionNow(t, r.Resources.Relay); err != nil {
			return err
		}
		return hostdb.Audit(t, "account.login", r.Base+" "+r.ClientID)
	})
}

// Logout deletes the saved sign-in. It keeps the cloud key, and a relay session stays valid
// until its token expires. It returns account.ErrNoRecord if the host is not signed in.
func (h *Host) Logout(ctx context.Context) error {
	if err := account.Remove(h.opts.Home); err != nil {
		return err
	}
	return h.db.Write(ctx, func(t *hostdb.Tx) error { return hostdb.Audit(t, "account.logout", "") })
}

// AccountRelay returns the URL of the relay that the issuer provided at sign-in. It returns
// account.ErrNoRecord if the host is not signed in.
func (h *Host) AccountRelay() (string, error) {
	r, err := account.ReadRecord(h.opts.Home)
	if err != nil {
		return "", err
	}
	if r.Resources.Relay == "" {
		return "", fmt.Errorf("the issuer %s did not provide a relay: run agentmbx relay set URL", r.Base)
	}
	return r.Resources.Relay, nil
}
