package hostdb

import (
	"strings"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// States of the relay after the host's last contact with it.
const (
	RelayOK             = "ok"
	RelayV1             = "ok-v1"               // the relay supports only protocol v1
	RelayDown           = "unreachable"         // no connection, or a timeout
	RelayBadResponse    = "bad-answer"          // a response that violates the protocol
	RelayUnavailable    = "unavailable"         // an HTTP error status
	RelayMismatch       = "key-mismatch"        // the relay's key differs from the pinned one
	RelayEnrolFailed    = "enrol-failed"        // the relay rejected this host's enrolment
	RelaySkew           = "clock-skew"          // the two clocks are too far apart
	RelayRefused        = "refused-after-enrol" // the relay enrolled this host, then rejected its requests
	RelayQuarantineFull = "quarantine-full"     // receiving is paused until the operator clears the quarantine

	RelayRotationLimit = "rotation-limit"   // this host rotated its key too often
	RelayPending       = "pending-approval" // the relay's operator has not approved this host yet

	// States that occur only with a hosted relay, which requires an account token.
	RelayNoToken         = "no-token"         // no token is available
	RelaySessionExpired  = "session-over"     // the session's token has expired
	RelayDenied          = "denied"           // this host is on the relay's deny list
	RelayKeysUnavailable = "keys-unavailable" // the relay cannot verify tokens at the moment
)

// IsWorking reports whether state means that the last contact with the relay succeeded.
func IsWorking(state string) bool {
	return state == RelayOK || state == RelayV1
}

// IsUnusable reports whether state is a failure. An expired session is not, because the host
// replaces it at once.
func IsUnusable(state string) bool {
	return state != "" && state != RelaySessionExpired && !IsWorking(state)
}

// IsRefusal reports whether state means that the relay is reachable but does not admit this host.
func IsRefusal(state string) bool {
	switch state {
	case RelayEnrolFailed, RelayRefused, RelaySkew, RelayDenied, RelayNoToken, RelayKeysUnavailable, RelayPending:
		return true
	}
	return false
}

// Cause identifies a relay failure for which doctor has specific advice. It is stored
// beside the relay's state, so that doctor does not have to interpret the error's text.
type Cause string

// The known causes.
const (
	CauseRevoked       Cause = "revoked"        // the relay has revoked this host's key
	CauseNeedsHTTPS    Cause = "needs-https"    // an http:// URL for a port that serves HTTPS
	CauseNoHTTPS       Cause = "no-https"       // an https:// URL for a port that does not
	CauseUntrustedCert Cause = "untrusted-cert" // the certificate's authority is unknown
	CauseInvalidCert   Cause = "invalid-cert"   // the certificate has the wrong name or dates
	CauseProxy         Cause = "proxy"          // the outbound proxy failed
	CauseCloudflare    Cause = "cloudflare"     // Cloudflare challenged or blocked the request

	CauseNoSignIn     Cause = "no-sign-in"    // the relay requires an account token, and this host has no source
	CauseSignInUsed   Cause = "sign-in-used"  // another host has enrolled with this host's cloud key
	CauseIssuerDenied Cause = "issuer-denied" // the issuer has denied this host, or refuses its credential
	CauseNameTaken    Cause = "name-taken"    // another host of the account has this host's name
	CauseAccountFull  Cause = "account-full"  // the account has reached its limit of hosts
)

// CauseOfReason maps the reasons for which a relay refuses an enrolment to their causes.
var CauseOfReason = map[string]Cause{
	wire.ReasonProofMissing: CauseNoSignIn,
	wire.ReasonSignInUsed:   CauseSignInUsed,
	wire.ReasonAccountFull:  CauseAccountFull,
}

// needsLogin reports whether a new sign-in fixes c.
func (c Cause) needsLogin() bool {
	return c == CauseNoSignIn || c == CauseSignInUsed || c == CauseIssuerDenied
}

// IsConflict reports whether c lasts until another enrolment of the account ends.
func (c Cause) IsConflict() bool {
	return c == CauseNameTaken || c == CauseSignInUsed || c == CauseAccountFull
}

// IsAboutAccount reports whether the owner of the host's account can fix c.
func (c Cause) IsAboutAccount() bool { return c.needsLogin() || c.IsConflict() }

// Relay is the host's stored state for one relay.
type Relay struct {
	URL              string
	Key              wire.PublicKey // the pinned key, or zero
	PinSource        string         // "owner" or "first-use"
	Expected         string         // the only fingerprint that may be pinned
	PinIsInherited   bool           // the three fields above are stored only for another spelling of URL
	Served           string         // fingerprint of an unexpected key that the relay presented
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

// LoadRelay returns the stored state of a relay. For an unknown relay, only URL is set, and the
// pin if another spelling of the URL has one.
func LoadRelay(t *Tx, url string) (*Relay, error) {
	r, err := loadRelayRow(t, url)
	if err != nil || r.hasPin() || url == "" {
		return r, err
	}
	return r, r.inheritPin(t)
}

func loadRelayRow(t *Tx, url string) (*Relay, error) {
	r := &Relay{URL: url}
	var fact string
	_, err := t.Get(`SELECT key, pin_source, expected, served, epoch, position, acked, v1_cursor, enrolled, ad_at, ad_for,
		senders_for, senders_iat, state, detail, state_at, ok_at, hold_until, holds,
		coalesce((SELECT value FROM facts WHERE name = '`+causeFact+`' || url), '') FROM relays WHERE url = ?`, []any{url},
		keyColumn(r.Key[:]), &r.PinSource, &r.Expected, &r.Served, &r.Epoch, &r.Position, &r.Acked, &r.V1Cursor, &r.Enrolled, &r.AdAt, &r.AdFor,
		&r.SendersFor, &r.SendersIAT, &r.State, &r.Detail, &r.StateAt, &r.OKAt, &r.HoldUntil, &r.Holds, &fact)
	if cause, ok := strings.CutPrefix(fact, r.State+" "); ok {
		r.Cause = Cause(cause)
	}
	return r, err
}

// RelayInUse returns the relay that the daemon used last, which MBX_RELAY_URL may have selected.
func RelayInUse(t *Tx) (*Relay, error) {
	url, err := Fact(t, RelayFact)
	if err != nil {
		return nil, err
	}
	return LoadRelay(t, url)
}

// setRelayCause stores the cause of a relay's state. LoadRelay ignores it once the state
// differs, because version 0.7.0 can change the state without updating the cause.
func setRelayCause(t *Tx, url, state string, cause Cause) error {
	return SetFact(t, causeFact+url, state+" "+string(cause))
}

// EnsureRelay is like LoadRelay, but creates the row if it does not exist, and stores an inherited pin in it.
func EnsureRelay(t *Tx, url string) (*Relay, error) {
	if err := t.Exec("INSERT INTO relays (url) VALUES (?) ON CONFLICT DO NOTHING", url); err != nil {
		return nil, err
	}
	r, err := LoadRelay(t, url)
	if err != nil || !r.PinIsInherited {
		return r, err
	}
	return r, r.saveInheritedPin(t)
}

// ForgetEnrolment makes the next session enrol and publish its records again.
func ForgetEnrolment(t *Tx, url string) error {
	return t.Exec("UPDATE relays SET enrolled = '', ad_for = '', senders_for = '' WHERE url = ?", url)
}

// EndRelayBackoff lets the next pass contact a relay that has refused this host.
func EndRelayBackoff(t *Tx, url string) error {
	return t.Exec("UPDATE relays SET hold_until = 0, holds = 0 WHERE url = ?", url)
}

// SetAdPublished records the publication of the encryption key. The sender list must follow it.
func SetAdPublished(t *Tx, url, adFor string, at int64) error {
	return t.Exec("UPDATE relays SET ad_at = ?, ad_for = ?, senders_for = '' WHERE url = ?", at, adFor, url)
}

// SetSendersTime stores the time after which the next sender list is dated.
func SetSendersTime(t *Tx, url string, iat int64) error {
	return t.Exec("UPDATE relays SET senders_iat = ? WHERE url = ?", iat, url)
}

// SetSendersPublished records the publication of a sender list.
func SetSendersPublished(t *Tx, url, sendersFor string, iat int64) error {
	return t.Exec("UPDATE relays SET senders_for = ?, senders_iat = ? WHERE url = ?", sendersFor, iat, url)
}

// AdvanceCursor moves the receive cursor. It returns 0 if the cursor or the epoch has changed.
func AdvanceCursor(t *Tx, url, epoch string, from, to int64) (int64, error) {
	return t.ExecCount("UPDATE relays SET position = ? WHERE url = ? AND position = ? AND epoch = ?", to, url, from, epoch)
}

// SetAcked records an ack, unless the cursor was reset meanwhile.
func SetAcked(t *Tx, url, epoch string, seq int64) error {
	return t.Exec("UPDATE relays SET acked = max(acked, ?) WHERE url = ? AND epoch = ? AND position >= ?", seq, url, epoch, seq)
}

// SetServedKey stores the fingerprint of an unexpected key that a relay presented.
func SetServedKey(t *Tx, url, fingerprint string) error {
	return t.Exec("UPDATE relays SET served = ? WHERE url = ?", fingerprint, url)
}

// SetEnrolled records an enrolment that the relay had already.
func SetEnrolled(t *Tx, url, enrolment string) error {
	return t.Exec("UPDATE relays SET enrolled = ? WHERE url = ?", enrolment, url)
}

// SetNewlyEnrolled records a new enrolment, after which the host publishes its records again.
func SetNewlyEnrolled(t *Tx, url, enrolment string) error {
	return t.Exec("UPDATE relays SET enrolled = ?, ad_for = '', senders_for = '' WHERE url = ?", enrolment, url)
}

// SaveState stores the relay's state with its cause, times and backoff.
func (r *Relay) SaveState(t *Tx) error {
	if err := setRelayCause(t, r.URL, r.State, r.Cause); err != nil {
		return err
	}
	return t.Exec("UPDATE relays SET state = ?, detail = ?, state_at = ?, ok_at = ?, hold_until = ?, holds = ? WHERE url = ?",
		r.State, r.Detail, r.StateAt, r.OKAt, r.HoldUntil, r.Holds, r.URL)
}

// SetEnrolledV1 records an enrolment at a v1 relay, and resets its cursor.
func SetEnrolledV1(t *Tx, url, enrolment string) error {
	return t.Exec("UPDATE relays SET enrolled = ?, v1_cursor = 0 WHERE url = ?", enrolment, url)
}

// SetV1Cursor stores the receive cursor of a v1 relay.
func SetV1Cursor(t *Tx, url string, cursor int64) error {
	return t.Exec("UPDATE relays SET v1_cursor = ? WHERE url = ?", cursor, url)
}

// IsRelayInUse reports whether the last round used url, which is empty for no relay.
func IsRelayInUse(t *Tx, url string) (bool, error) {
	return t.Exists("SELECT 1 FROM facts WHERE name = ? AND value = ?", RelayFact, url)
}

// HasRun reports whether a round has ever run in this home.
func HasRun(t *Tx) (bool, error) {
	return hasFact(t, RelayFact)
}

// ResetCursor makes the host read a relay's queue from its start.
func ResetCursor(t *Tx, url string) error {
	return t.Exec("UPDATE relays SET position = 0, acked = 0 WHERE url = ?", url)
}

// SetEpoch stores a relay's epoch.
func SetEpoch(t *Tx, url, epoch string) error {
	return t.Exec("UPDATE relays SET epoch = ? WHERE url = ?", epoch, url)
}
