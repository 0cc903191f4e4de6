package hostdb

import (
	"time"

	"github.com/agentmbx/agentmbx/relay/host/account"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// SessionCheckInterval is how often an idle daemon checks whether a request to the relay is due
// while its long poll is open.
const SessionCheckInterval = 10 * time.Second

// Values of Session.Reason that the host acts on.
const (
	ReasonKeysUnavailable = "KEYS_UNAVAILABLE"
	ReasonBinding         = "TOKEN_BINDING"
)

// Session is the stored state of this host's session with a hosted relay.
type Session struct {
	Source     account.Kind
	Ends       int64 // when the token expires; 0 if unknown
	RenewAt    int64
	RenewError string // why the last renewal failed
	Reason     string // the relay's code for rejecting a token
}

// Expired reports whether the token has expired, according to now or to the relay's state.
func (s Session) Expired(now int64, state string) bool {
	if s.Ends <= 0 {
		return false
	}
	return s.Ends <= now || state == RelaySessionExpired
}

// LoadSession returns the session with a relay, or the zero value if there is none.
func LoadSession(t *Tx, url string) (s Session, err error) {
	_, err = t.Get("SELECT source, ends, renew_at, trouble, reason FROM sessions WHERE url = ?", []any{url},
		&s.Source, &s.Ends, &s.RenewAt, &s.RenewError, &s.Reason)
	return s, err
}

// Save stores s as the session with the relay at url.
func (s Session) Save(t *Tx, url string) error {
	return t.Exec(`INSERT INTO sessions (url, source, ends, renew_at, trouble, reason) VALUES (?1, ?2, ?3, ?4, ?5, ?6)
		ON CONFLICT (url) DO UPDATE SET source = ?2, ends = ?3, renew_at = ?4, trouble = ?5, reason = ?6`,
		url, string(s.Source), s.Ends, s.RenewAt, display.Line(s.RenewError), display.Line(s.Reason))
}

// SessionInputs is the stored state that opening a session acts on.
type SessionInputs struct {
	Relay  string // changes with the relay's pin, enrolment and backoff, the token's renewal, the pairings and the peers' keys
	State  string // the relay's
	Groups string // changes with the groups
}

// LoadSessionInputs returns the inputs of a session with the relay at url.
func LoadSessionInputs(t *Tx, url string) (in SessionInputs, err error) {
	_, err = t.Get(`SELECT json_array(
		(SELECT json_array(hex(key), expected, served, epoch, enrolled, ad_for, senders_for, hold_until) FROM relays WHERE url = ?1),
		(SELECT renew_at FROM sessions WHERE url = ?1),
		(SELECT group_concat(value) FROM facts WHERE name IN (?2, ?3, ?5)),
		(SELECT group_concat(hex(key)) FROM peers)),
		coalesce((SELECT state FROM relays WHERE url = ?1), ''),
		coalesce((SELECT value FROM facts WHERE name = ?4), '')`,
		[]any{url, pairingsFact, pairingsWithTermsFact, groupChangesFact, jobLinksFact}, &in.Relay, &in.State, &in.Groups)
	return in, err
}

// RenewSessionNow makes the next pass fetch a new token.
func RenewSessionNow(t *Tx, url string) error {
	return t.Exec("UPDATE sessions SET renew_at = 0 WHERE url = ?", url)
}

// RelayIssuer returns the unchecked URL of the accounts issuer that a relay last named, or "".
func RelayIssuer(t *Tx, url string) (string, error) { return Fact(t, issuerFact+url) }

// SetRelayIssuer stores the result of RelayIssuer.
func SetRelayIssuer(t *Tx, url, issuer string) error {
	if issuer == "" {
		return deleteFact(t, issuerFact+url)
	}
	return SetFact(t, issuerFact+url, issuer)
}

// RecordLogin ends a relay's backoff, and any refusal that a new sign-in fixes.
func RecordLogin(t *Tx, url string) error {
	r, err := LoadRelay(t, url)
	if err != nil {
		return err
	}
	if r.Cause.needsLogin() {
		r.State, r.StateAt, r.Cause, r.Detail = RelaySessionExpired, t.Now, "", "this host has signed in, and has yet to enrol"
	}
	r.HoldUntil, r.Holds = 0, 0
	return r.SaveState(t)
}
