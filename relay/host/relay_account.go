package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/go-json-experiment/json/jsontext"

	"github.com/agentmbx/agentmbx/relay/host/account"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/relayclient"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// A hosted relay takes a host by an account's token, shown when it enrols, and
// serves it until that token ends. The next one is shown before: receiving then
// goes on without a break. A relay that wants no token is shown none, unless one
// was set up for it.

// Codes of a relay that has sessions.
const (
	codeSessionExpired = "SESSION_EXPIRED"
	codeDenied         = "DENIED"
)

// timeReasons are the codes of tokens whose times are wrong, or the clock is.
var timeReasons = map[string]bool{"TOKEN_EXPIRED": true, "TOKEN_EARLY": true, "TOKEN_LIFETIME": true}

const (
	tokenTimeout     = 5 * time.Second  // how long a pass waits for a token: the LAN waits, too
	onceTokenTimeout = 40 * time.Second // of a host that is here for this only
	renewPause       = time.Minute      // after a renewal that the relay did not take
	defaultTokenLife = 5 * time.Minute  // of a token that does not say
)

// credential is what a host shows to a hosted relay.
type credential struct {
	kind  account.Kind
	token account.Token
	cloud wire.PrivateKey
}

// newSessionRow is the row of a host that the relay has taken, with a token or without.
func newSessionRow(cred *credential, now time.Time) (r hostdb.Session) {
	if cred == nil {
		return r
	}
	renew := cred.token.Renew()
	switch {
	case renew.IsZero():
		renew = now.Add(defaultTokenLife)
	case !now.Before(renew): // nearly over when it was given: one of the clocks is wrong
		renew = now.Add(account.AskEvery)
	}
	r.Source, r.RenewAt = cred.kind, renew.UnixMilli()
	if !cred.token.Expires.IsZero() {
		r.Ends = cred.token.Expires.UnixMilli()
	}
	return r
}

// fetchCredential asks for a token for a relay; nil where none comes from anywhere.
func (rt *relayTransport) fetchCredential(ctx context.Context, url string) (*credential, error) {
	kind := rt.tokens.For(url)
	if kind == account.ByNone {
		return nil, nil
	}
	timeout := tokenTimeout
	if rt.waitForToken.Load() {
		timeout = onceTokenTimeout
	}
	token, cloud, err := rt.tokens.Token(ctx, url, timeout)
	if err != nil {
		return nil, err
	}
	return &credential{kind, token, cloud}, nil
}

// outageCodes mean that the relay could not decide about an enrolment. They cause no
// backoff beyond that of any failed request.
var outageCodes = []string{"STORE_UNAVAILABLE", "UNKNOWN_OUTCOME"}

// answerChallenge answers the relay's challenge, with a token unless that is nil.
func (s *session) answerChallenge(ctx context.Context, cred *credential) error {
	caller := s.relayCaller()
	challenge, err := s.client.Challenge(ctx, caller)
	if err == nil {
		var proof jsontext.Value
		if cred != nil {
			proof = cred.token.Proof(caller.Key, cred.cloud, challenge, s.url, s.now())
		} else {
			proof = s.transport.inviteProof(s.url)
		}
		err = s.client.Enrol(ctx, caller, "", challenge, proof)
	}
	var status *relayclient.StatusError
	if errors.As(err, &status) && !slices.Contains(outageCodes, status.Code) {
		return s.enrolmentError(status, cred)
	}
	if err != nil {
		return s.translateError(err)
	}
	s.transport.dropInvite(s.url)
	return nil
}

// enrolmentError is a relay that refuses to enrol this host.
func (s *session) enrolmentError(status *relayclient.StatusError, cred *credential) *relayError {
	failure := &relayError{state: hostdb.RelayEnrolFailed, hold: true, detail: status.Error(), cause: causeOf(status), reason: status.ReasonCode}
	switch {
	case status.ReasonCode == wire.ReasonPending, status.ReasonCode == wire.ReasonBadInvite:
		failure.state, failure.hold, failure.wait = hostdb.RelayPending, false, approvalRetry
	case status.Status == http.StatusTooManyRequests:
		failure.rateLimited = true
	case status.ReasonCode == hostdb.ReasonKeysUnavailable:
		failure.state, failure.hold, failure.wait = hostdb.RelayKeysUnavailable, false, time.Minute
	case status.Status == http.StatusForbidden && status.Code == codeDenied && status.ReasonCode == "" && cred != nil:
		failure.state = hostdb.RelayDenied
	}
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

// enrolWithNewToken enrols a host that the relay does not know, or whose session is over.
func (s *session) enrolWithNewToken(ctx context.Context) (over bool, cred *credential, err error) {
	var stored hostdb.Session
	var state string
	err = s.db.Read(ctx, func(t *tx) (err error) {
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
	over = stored.Expired(now.UnixMilli(), state)
	cred, err = s.transport.fetchCredential(ctx, s.url)
	if err != nil && ctx.Err() != nil {
		return over, nil, ctx.Err()
	}
	if err == nil && cred != nil && stored.Ends > 0 && cred.token.Expires.UnixMilli() <= stored.Ends && !now.Before(cred.token.Expires) {
		err = fmt.Errorf("%s still returns the token that expired at %s", cred.kind, wire.FormatTime(cred.token.Expires))
	}
	var failure *relayError
	if err == nil {
		err = s.answerChallenge(ctx, cred)
	} else {
		failure = &relayError{state: hostdb.RelayNoToken, detail: err.Error()}
		if !errors.Is(err, account.ErrWaiting) {
			failure.wait = account.AskEvery
		}
		err = failure
	}
	if !errors.As(err, &failure) {
		return over, cred, err
	}
	if failure.rateLimited && state == hostdb.RelayPending {
		// Waiting hosts behind one address share its rate limit. They back off and still wait.
		failure.state = hostdb.RelayPending
	}
	stored.Source, stored.Reason, stored.RenewError = s.transport.tokens.For(s.url), failure.reason, ""
	return over, nil, cmp.Or(s.db.Write(ctx, func(t *tx) error { return stored.Save(t, s.url) }), err)
}

// renewToken shows the relay the next token when the one that it has is nearly over.
// While it has not ended nothing that goes wrong here is trouble of the pass.
func (s *session) renewToken(ctx context.Context) error {
	if s.transport.tokens.For(s.url) == account.ByNone {
		return nil
	}
	row, err := hostdb.Load(ctx, s.db, hostdb.LoadSession, s.url)
	if err != nil {
		return err
	}
	now := s.now()
	s.renewAt = time.UnixMilli(row.RenewAt)
	if now.Before(s.renewAt) {
		return nil
	}
	cred, err := s.transport.fetchCredential(ctx, s.url)
	pause := account.AskEvery
	var failure *relayError
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case errors.Is(err, account.ErrWaiting):
		return nil // the next pass takes it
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
		if !errors.As(err, &failure) {
			return err
		}
		row.RenewError, row.Reason, pause = failure.detail, failure.reason, renewPause
	}
	if row.RenewError != "" {
		row.RenewAt = now.Add(pause).UnixMilli()
		s.log.Warn("cannot renew the relay session; will retry", "relay", s.url, "reason", row.RenewError)
	}
	s.renewAt = time.UnixMilli(row.RenewAt)
	return s.db.Write(ctx, func(t *tx) error { return row.Save(t, s.url) })
}

// Login signs this host in at an accounts issuer; see account.Login.
func (h *Host) Login(ctx context.Context, base string, show func(account.Prompt) error) (account.Record, error) {
	r, err := account.Login(ctx, account.LoginOptions{
		Home: h.opts.Home, Base: base, Host: h.Name(), Key: h.self.Keyring().Key, Show: show, Now: h.now,
		Noted: func(text string) {
			h.log.Warn("sign-out failed: revoke this login's session in your account at the issuer", "reason", text)
		},
	})
	if err != nil {
		return r, err
	}
	return r, h.db.Write(context.WithoutCancel(ctx), func(t *tx) error {
		// A relay that wanted a token need not be left alone any longer.
		return cmp.Or(
			t.Exec("UPDATE relays SET hold_until = 0, holds = 0 WHERE url = ?", r.Resources.Relay),
			t.Exec("UPDATE sessions SET renew_at = 0 WHERE url = ?", r.Resources.Relay),
			hostdb.Audit(t, "account.login", r.Base+" "+r.ClientID),
		)
	})
}

// Logout forgets the sign-in. The cloud key stays, and so does a session with a
// relay until its token ends. It returns account.ErrNoRecord when there is none.
func (h *Host) Logout(ctx context.Context) error {
	if err := account.Remove(h.opts.Home); err != nil {
		return err
	}
	return h.db.Write(ctx, func(t *tx) error { return hostdb.Audit(t, "account.logout", "") })
}

// AccountRelay is the relay that the sign-in names. It returns
// account.ErrNoRecord when there is no sign-in.
func (h *Host) AccountRelay() (string, error) {
	r, err := account.ReadRecord(h.opts.Home)
	if err == nil && r.Resources.Relay == "" {
		err = fmt.Errorf("the issuer %s did not provide a relay: run agentmbx relay set URL", r.Base)
	}
	return r.Resources.Relay, err
}
