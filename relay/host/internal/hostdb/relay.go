package hostdb

import "github.com/agentmbx/agentmbx/relay/wire"

// States of the relay after its last pass.
const (
	RelayOK             = "ok"
	RelayV1             = "ok-v1"               // a relay of before v2
	RelayDown           = "unreachable"         // no connection, or no answer in time
	RelayBadResponse    = "bad-answer"          // an answer that the protocol does not allow
	RelayUnavailable    = "unavailable"         // an error status
	RelayMismatch       = "key-mismatch"        // it shows another key than the pinned one
	RelayEnrolFailed    = "enrol-failed"        // it does not take this host
	RelaySkew           = "clock-skew"          // its clock and ours are too far apart
	RelayRefused        = "refused-after-enrol" // it took this host and then did not know it
	RelayQuarantineFull = "quarantine-full"     // nothing more is received until a person has looked

	RelayRotationLimit = "rotation-limit"   // this host rotated its key too often
	RelayPending       = "pending-approval" // the relay's operator has not approved this host yet

	// Of a hosted relay, which takes a host by an account's token.
	RelayNoToken         = "no-token"         // there is none to show
	RelaySessionExpired  = "session-over"     // the token that it took has ended
	RelayDenied          = "denied"           // its deny list names this host
	RelayKeysUnavailable = "keys-unavailable" // it can't check tokens now
)

// IsWorking reports whether the last pass went well.
func IsWorking(state string) bool {
	return state == RelayOK || state == RelayV1
}

// IsRefusal are the states of a relay that works and does not take this host.
func IsRefusal(state string) bool {
	switch state {
	case RelayEnrolFailed, RelayRefused, RelaySkew, RelayDenied, RelayNoToken, RelayKeysUnavailable, RelayPending:
		return true
	}
	return false
}

// Cause is a code for a relay failure that has advice of its own. It is stored beside
// the relay's state, so that doctor does not have to interpret the error's text.
type Cause string

// The causes.
const (
	CauseRevoked       Cause = "revoked"        // the relay has revoked this host's key
	CauseNeedsHTTPS    Cause = "needs-https"    // an http:// URL for a port that serves HTTPS
	CauseNoHTTPS       Cause = "no-https"       // an https:// URL for a port that does not
	CauseUntrustedCert Cause = "untrusted-cert" // the certificate's authority is unknown
	CauseInvalidCert   Cause = "invalid-cert"   // the certificate has the wrong name or dates
	CauseProxy         Cause = "proxy"          // the outbound proxy failed
)

// Relay is what is known of a relay.
type Relay struct {
	URL              string
	Key              wire.PublicKey // pinned; zero for none
	PinSource        string         // owner or first-use
	Expected         string         // the only fingerprint that may be pinned
	Served           string         // fingerprint of another key it showed
	Epoch            string
	Position, Acked  int64
	V1Cursor         int64
	Enrolled         string
	AdAt             int64
	AdFor            string
	SendersFor       string
	SendersIAT       int64
	State, Detail    string
	Cause            Cause // stored in the table facts
	StateAt, OKAt    int64
	HoldUntil, Holds int64
}

// LoadRelay reads what is known of a relay; for a new one, nothing.
func LoadRelay(t *Tx, url string) (*Relay, error) {
	r := &Relay{URL: url}
	_, err := t.Get(`SELECT key, pin_source, expected, served, epoch, position, acked, v1_cursor, enrolled, ad_at, ad_for,
		senders_for, senders_iat, state, detail, state_at, ok_at, hold_until, holds,
		coalesce((SELECT value FROM facts WHERE name = 'cause ' || url), '') FROM relays WHERE url = ?`, []any{url},
		KeyColumn(r.Key[:]), &r.PinSource, &r.Expected, &r.Served, &r.Epoch, &r.Position, &r.Acked, &r.V1Cursor, &r.Enrolled, &r.AdAt, &r.AdFor,
		&r.SendersFor, &r.SendersIAT, &r.State, &r.Detail, &r.StateAt, &r.OKAt, &r.HoldUntil, &r.Holds, &r.Cause)
	return r, err
}

// EnsureRelay is like LoadRelay, but first creates the row if it does not exist.
func EnsureRelay(t *Tx, url string) (*Relay, error) {
	if err := t.Exec("INSERT INTO relays (url) VALUES (?) ON CONFLICT DO NOTHING", url); err != nil {
		return nil, err
	}
	return LoadRelay(t, url)
}

// ForgetEnrolment makes the next session enrol and publish its records again.
func ForgetEnrolment(t *Tx, url string) error {
	return t.Exec("UPDATE relays SET enrolled = '', ad_for = '', senders_for = '' WHERE url = ?", url)
}

// PinRelay pins a relay's key. Its epoch stays: a relay that has another key
// has another epoch, and that sends again whatever the old one may have lost.
func PinRelay(t *Tx, r *Relay, key wire.PublicKey, byOwner bool) (source string, err error) {
	source = r.PinSource
	if byOwner {
		source = "owner"
	} else if source == "" {
		source = "first-use"
	}
	changed := !r.Key.IsZero() && r.Key != key
	event := "relay.pinned"
	switch {
	case changed:
		event = "relay.key_confirmed"
		err = ForgetEnrolment(t, r.URL)
	case r.Key == key && source == r.PinSource:
		event = ""
	}
	if err == nil {
		err = t.Exec("UPDATE relays SET key = ?, pin_source = ?, expected = '', served = '', hold_until = 0, holds = 0 WHERE url = ?", key[:], source, r.URL)
	}
	if err == nil && event != "" {
		err = Audit(t, event, r.URL+" "+key.Fingerprint())
	}
	return source, err
}
