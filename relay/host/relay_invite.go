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

// ErrNotEnrolled is returned by UseInvite if the relay refused this host.
var ErrNotEnrolled = errors.New("this host is not enrolled")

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
	data, err := json.Marshal(savedInvite{url, invite.Token()})
	if err != nil {
		return false, err
	}
	if err := homefile.Write(filepath.Join(h.opts.Home, inviteFile), data); err != nil {
		return false, fmt.Errorf("save the invite: %w", err)
	}
	err = h.db.Exec(ctx, "UPDATE relays SET hold_until = 0, holds = 0 WHERE url = ?", url)
	if err != nil || url != h.relayURL() {
		return false, err
	}
	_, err = h.relay.openSession(ctx, url)
	failure, ok := errors.AsType[*relayError](err)
	switch {
	case err == nil:
		h.relay.dropInvite(url)
		return true, h.relay.recordState(ctx, url, hostdb.RelayOK, nil)
	case !ok:
		return false, err
	}
	if err := h.relay.recordState(ctx, url, failure.state, failure); err != nil || !hostdb.IsRefusal(failure.state) {
		return false, err
	}
	return false, fmt.Errorf("%w: %s", ErrNotEnrolled, failure.detail)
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
		return "", fmt.Errorf("%s is malformed: run agentmbx relay set --invite again", inviteFile)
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
