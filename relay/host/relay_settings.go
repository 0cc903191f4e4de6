package host

import (
	"cmp"
	"context"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/host/account"
	"github.com/agentmbx/agentmbx/relay/host/homefile"
	"github.com/agentmbx/agentmbx/relay/host/internal/doctor"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/internal/wake"
	"github.com/agentmbx/agentmbx/relay/internal/timeouts"
	"github.com/agentmbx/agentmbx/relay/util/netutil"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// ErrBadRelayKey is returned for a malformed relay key or fingerprint.
var ErrBadRelayKey = errors.New("not a relay key: use its fingerprint (16 hex digits) or the full key (44 characters)")

// KeyMismatchError reports that a relay presented a different key from the expected one.
type KeyMismatchError struct {
	URL          string
	Served, Want string // fingerprints

	wantedByLink bool // confirming the served key would not make the link work
}

func (e *KeyMismatchError) Error() string {
	if e.wantedByLink {
		return fmt.Sprintf("the relay at %s presents the key %s, not the link's %s: nothing was changed; if the relay's key was replaced, ask for a new link",
			e.URL, e.Served, e.Want)
	}
	return fmt.Sprintf("the relay at %s presents the key %s, not %s: nothing was changed; if its operator confirms the new key, run agentmbx relay set %s --key %s",
		e.URL, e.Served, e.Want, e.URL, e.Served)
}

// RelaySet is the result of SetRelay.
type RelaySet struct {
	URL         string `json:"url"`
	Fingerprint string `json:"fingerprint"` // the pinned key, or the expected one if the relay is unreachable
	Pinned      bool   `json:"pinned"`
	Source      string `json:"source,omitempty"` // how the key was pinned: "owner" or "first-use"
	Reachable   bool   `json:"reachable"`
	Enrolled    bool   `json:"enrolled,omitempty"` // the result of UseInvite, if the caller used one
	Fix         string `json:"fix,omitempty"`      // the next step, if TLS, a proxy or the account keeps this host out
}

// SetRelay makes url this host's relay and pins the relay's key. If key, a fingerprint or a
// full key, is not empty, only that key may be pinned; if the relay is unreachable, the
// first session checks it. SetRelay returns ErrBadRelayKey if key is malformed. If the
// relay presents another key, it changes nothing and returns a *KeyMismatchError.
func (h *Host) SetRelay(ctx context.Context, url, key string) (RelaySet, error) {
	url, err := client.ParseURL(url)
	if err != nil {
		return RelaySet{}, err
	}
	want := ""
	if key != "" {
		if want, err = relayFingerprint(key); err != nil {
			return RelaySet{}, err
		}
	}
	c, err := client.New(url, client.Options{Now: h.now, Transport: h.opts.Transport, Timeout: timeouts.Of(10 * time.Second)})
	if err != nil {
		return RelaySet{}, err
	}
	defer c.Close()
	out := RelaySet{URL: url, Fingerprint: want}
	info, err := c.Info(ctx, nil)
	if ctx.Err() != nil {
		return RelaySet{}, ctx.Err()
	}
	out.Reachable = err == nil
	if proxyErr := netutil.ProxyFailure(err); proxyErr != nil {
		out.Fix = proxyErr.Error()
	} else if err != nil {
		out.Fix = doctor.ConnectionFixes[causeOf(err)]
	}
	err = h.db.Write(ctx, func(t *hostdb.Tx) error {
		r, err := hostdb.EnsureRelay(t, url)
		if err != nil {
			return err
		}
		if err := hostdb.ClearLeft(t); err != nil {
			return err
		}
		if !out.Reachable {
			if want == "" {
				if !r.Key.IsZero() {
					out.Fingerprint, out.Pinned, out.Source = r.Key.Fingerprint(), true, r.PinSource
				}
				return nil
			}
			return hostdb.SetExpectedKey(t, url, want)
		}
		served := info.RelayKey.Fingerprint()
		want := cmp.Or(want, r.Expected) // from an earlier call, which could not reach the relay
		if want != "" && served != want {
			return &KeyMismatchError{URL: url, Served: served, Want: want}
		}
		if want == "" && !r.Key.IsZero() && r.Key != info.RelayKey {
			return &KeyMismatchError{URL: url, Served: served, Want: r.Key.Fingerprint()}
		}
		if err := hostdb.ChangeLink(t, url, func(l *hostdb.Link) { setLimits(l, info) }); err != nil {
			return err
		}
		if err := hostdb.RetryAllFaults(t); err != nil {
			return err
		}
		if out.Fix, err = h.checkSignIn(t, r, info.Issuer); err != nil {
			return err
		}
		out.Pinned, out.Fingerprint = true, served
		out.Source, err = hostdb.PinRelay(t, r, info.RelayKey, want != "")
		return err
	})
	if err != nil {
		return RelaySet{}, err
	}
	return out, h.saveRelayURL(url)
}

// checkSignIn stores a relay's issuer, and returns a warning if the host is known to be refused for
// its account. It does not enrol, because the owner may have yet to confirm the relay's key.
func (h *Host) checkSignIn(t *hostdb.Tx, r *hostdb.Relay, issuer string) (warning string, err error) {
	if err := hostdb.SetRelayIssuer(t, r.URL, issuer); err != nil {
		return "", err
	}
	session, err := hostdb.LoadSession(t, r.URL)
	if err != nil {
		return "", err
	}
	daemonHasSource := session.Source == account.ByCommand || session.Source == account.ByFile
	if issuer != "" && !daemonHasSource && h.relay.tokens.For(r.URL) == account.ByNone {
		return h.accountWarning(t, r.URL, hostdb.CauseNoSignIn)
	}
	if warning, err = h.accountWarning(t, r.URL, r.Cause); warning != "" {
		warning = "the last enrolment failed, because " + warning
	}
	return warning, err
}

func (h *Host) saveRelayURL(url string) error {
	defer h.sendSignal(wake.Daemon)
	return h.self.SetRelay(url)
}

func relayFingerprint(key string) (string, error) {
	if fp, err := wire.ParseFingerprint(key); err == nil {
		return fp, nil
	}
	k, err := wire.ParsePublicKey(key)
	if err != nil {
		return "", ErrBadRelayKey
	}
	return k.Fingerprint(), nil
}

// UnsetRelay stops using the relay. Its stored state, including the pinned key, is kept.
func (h *Host) UnsetRelay() error { return h.saveRelayURL("") }

// ParseRelayURL validates a relay's URL and returns it without a trailing slash. Errors do not quote s.
func ParseRelayURL(s string) (string, error) { return client.ParseURL(s) }

// RelayURL returns the URL of the relay in use, or "" if there is none. Options.RelayURL
// overrides the configuration.
func (h *Host) RelayURL() string { return h.relayURL() }

// inviteFile holds an invite until the host has enrolled with it.
const inviteFile = "invite.json"

// approvalRetry is how often a running host asks a relay whether it was approved.
const approvalRetry = 30 * time.Second

// Errors of a command that needs the relay.
var (
	ErrNotEnrolled      = errors.New("this host is not enrolled")
	ErrRelayUnusable    = errors.New("cannot use the relay")
	ErrAwaitingApproval = errors.New("the relay's operator has not approved this host yet") // comes with ErrNotEnrolled
	ErrRateLimited      = errors.New("the relay is limiting requests")                      // may come with any of the above

	// ErrAccountRefused is an ErrNotEnrolled that the owner can fix. The error's text ends with the next step.
	ErrAccountRefused = fmt.Errorf("%w", ErrNotEnrolled)
)

type savedInvite struct {
	Relay string `json:"relay"` // the token is sent to no other URL
	Token string `json:"token"`
}

// UseInvite saves an invite for the relay at url and, if that relay is in use, enrols
// at once. If the relay is unavailable, a later pass enrols. If it refuses this host,
// the error matches ErrNotEnrolled.
func (h *Host) UseInvite(ctx context.Context, url string, invite wire.Invite) (enrolled bool, err error) {
	if url, err = ParseRelayURL(url); err != nil {
		return false, err
	}
	if err := h.saveInvite(ctx, url, invite); err != nil || url != h.relayURL() {
		return false, err
	}
	_, err = h.relay.connectNow(ctx)
	if errors.Is(err, ErrRelayUnusable) {
		return false, nil
	}
	return err == nil, err
}

func (e *env) saveInvite(ctx context.Context, url string, invite wire.Invite) error {
	data, err := json.Marshal(savedInvite{url, invite.Token()})
	if err == nil {
		err = homefile.Write(filepath.Join(e.opts.Home, inviteFile), data)
	}
	if err != nil {
		return fmt.Errorf("save the invite: %w", err)
	}
	return e.db.Write(ctx, func(t *hostdb.Tx) error { return hostdb.EndRelayBackoff(t, url) })
}

// connectNow opens a session for a command, without waiting for an earlier failure's backoff.
// A refusal matches ErrNotEnrolled, and other failures of the relay match ErrRelayUnusable.
func (rt *relayTransport) connectNow(ctx context.Context) (*session, error) {
	return rt.connectTo(ctx, rt.relayURL())
}

func (rt *relayTransport) connectTo(ctx context.Context, url string) (*session, error) {
	if url == "" {
		return nil, errNoRelay
	}
	if err := rt.db.Write(ctx, func(t *hostdb.Tx) error { return hostdb.EndRelayBackoff(t, url) }); err != nil {
		return nil, err
	}
	s, err := rt.host.withCurrentKey(ctx, func() (*session, error) { return rt.openSession(ctx, url, true, nil) })
	if err == nil {
		rt.dropInvite(url)
		return s, rt.recordState(ctx, s.url, hostdb.RelayOK, nil)
	}
	if errors.Is(err, errLeft) {
		return nil, fmt.Errorf("%w: %w", ErrNotEnrolled, err)
	}
	failure, ok := errors.AsType[*relayError](err)
	if !ok {
		return nil, err
	}
	if err := rt.recordState(ctx, url, failure.state, failure); err != nil {
		return nil, err
	}
	switch {
	case failure.state == hostdb.RelayPending && failure.reason != wire.ReasonBadInvite:
		err = fmt.Errorf("%w: %w", ErrNotEnrolled, ErrAwaitingApproval)
	case failure.state == hostdb.RelayPending:
		err = fmt.Errorf("%w: %s", ErrInviteRefused, failure.detail)
	case failure.cause.IsAboutAccount():
		err = fmt.Errorf("%w: %s", ErrAccountRefused, rt.explainFailure(ctx, url, failure))
	case hostdb.IsRefusal(failure.state):
		err = fmt.Errorf("%w: %s", ErrNotEnrolled, failure.detail)
	case failure.mayEndByItself():
		err = fmt.Errorf("%w at %s: %s", ErrRelayDown, url, failure.detail)
	default:
		err = fmt.Errorf("%w at %s: %s", ErrRelayUnusable, url, failure.detail)
	}
	if failure.rateLimited {
		err = fmt.Errorf("%w: %w", ErrRateLimited, err)
	}
	return nil, err
}

// readInvite returns the token that is saved for the relay at url, or "".
func (rt *relayTransport) readInvite(url string) (string, error) {
	data, err := homefile.Read(filepath.Join(rt.opts.Home, inviteFile))
	if errors.Is(err, os.ErrNotExist) {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	var saved savedInvite
	if json.Unmarshal(data, &saved) != nil {
		return "", fmt.Errorf("%s is malformed: run agentmbx relay set URL --invite INVITE again", inviteFile)
	}
	if saved.Relay != url {
		return "", nil
	}
	return saved.Token, nil
}

// inviteProof returns the enrolment proof for a job or a saved invite, or nil. An unusable
// file is only logged, because the operator can still approve the host.
func (rt *relayTransport) inviteProof(url string) jsontext.Value {
	if job := rt.jobProof.Load(); job != nil {
		proof, _ := json.Marshal(job) // a string and a number always encode
		return proof
	}
	token, err := rt.readInvite(url)
	if err != nil {
		rt.log.Warn("enrolling without the saved invite", "err", err)
	}
	noWait := rt.declinesApproval(token)
	if token == "" && !noWait {
		return nil
	}
	proof, _ := json.Marshal(wire.InviteProof{Token: token, NoWait: noWait}) // a string always encodes
	return proof
}

// dropInvite deletes the invite for a relay that has enrolled this host.
func (rt *relayTransport) dropInvite(url string) {
	if token, _ := rt.readInvite(url); token == "" {
		return
	}
	if err := os.Remove(filepath.Join(rt.opts.Home, inviteFile)); err != nil && !errors.Is(err, os.ErrNotExist) {
		rt.log.Warn("cannot delete the used invite: remove invite.json from the host's folder", "err", err)
	}
}
