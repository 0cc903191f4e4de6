package host

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/go-json-experiment/json/jsontext"

	"github.com/agentmbx/agentmbx/relay/host/homefile"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// inviteFile holds an invite until the host has enrolled with it.
const inviteFile = "invite.json"

// approvalRetry is how often a running host asks a relay whether it was approved.
const approvalRetry = 30 * time.Second

// Errors of a command that needs the relay.
var (
	ErrNotEnrolled      = errors.New("this host is not enrolled")
	ErrRelayUnusable    = errors.New("cannot use the relay")
	ErrAwaitingApproval = errors.New("the relay's operator has not approved this host yet") // comes with ErrNotEnrolled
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
	return e.db.Write(ctx, func(t *tx) error { return hostdb.EndRelayBackoff(t, url) })
}

// connectNow opens a session for a command, without waiting for an earlier failure's backoff.
// A refusal matches ErrNotEnrolled, and other failures of the relay match ErrRelayUnusable.
func (rt *relayTransport) connectNow(ctx context.Context) (*session, error) {
	url := rt.relayURL()
	if url == "" {
		return nil, ErrNoRelay
	}
	if err := rt.db.Write(ctx, func(t *tx) error { return hostdb.EndRelayBackoff(t, url) }); err != nil {
		return nil, err
	}
	s, err := rt.openSession(ctx, url)
	if err == nil {
		rt.dropInvite(url)
		return s, rt.recordState(ctx, s.url, hostdb.RelayOK, nil)
	}
	failure, ok := errors.AsType[*relayError](err)
	if !ok {
		return nil, err
	}
	switch err := rt.recordState(ctx, url, failure.state, failure); {
	case err != nil:
		return nil, err
	case failure.state == hostdb.RelayPending && failure.reason != wire.ReasonBadInvite:
		return nil, fmt.Errorf("%w: %w", ErrNotEnrolled, ErrAwaitingApproval)
	case hostdb.IsRefusal(failure.state):
		return nil, fmt.Errorf("%w: %s", ErrNotEnrolled, failure.detail)
	}
	return nil, fmt.Errorf("%w at %s: %s", ErrRelayUnusable, url, failure.detail)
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

// inviteProof returns the enrolment proof for a saved invite, or nil. An unusable
// file is only logged, because the operator can still approve the host.
func (rt *relayTransport) inviteProof(url string) jsontext.Value {
	token, err := rt.readInvite(url)
	if err != nil {
		rt.log.Warn("enrolling without the saved invite", "err", err)
	}
	if token == "" {
		return nil
	}
	proof, _ := json.Marshal(wire.InviteProof{Token: token}) // a string always encodes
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
