package host

import (
	"context"
	"errors"
	"fmt"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// useRelayOf makes the link's relay this host's relay, and saves the link's invite. Anyone can
// write a link, so it never replaces a pinned key or a relay that this host has used.
func (h *Host) useRelayOf(ctx context.Context, link wire.Link) error {
	url, err := ParseRelayURL(link.RelayURL)
	if err != nil {
		return fmt.Errorf("the link's address is %w", err)
	}
	if _, err := h.tryFinishMove(ctx); err != nil {
		return err
	}
	current, err := h.db.Load(ctx, hostdb.LoadRelay, h.relayURL())
	if err != nil {
		return err
	}
	const useOtherHome = "to use both, create a second host with agentmbx join --home DIR"
	switch {
	case current.URL == "" || current.URL == url:
	case !current.Key.IsZero() && current.Key.Fingerprint() == link.Fingerprint: // the same relay at another address
		if err := h.checkLinkKey(ctx, current.URL, link.Fingerprint); err != nil {
			return err
		}
		if err := h.saveLinkInvite(ctx, current.URL, link); err != nil { // followLink may have to enrol
			return err
		}
		if err := h.undoLeave(ctx); err != nil {
			return err
		}
		if err := h.followLink(ctx, current, url); err != nil {
			return err
		}
		return h.pinLinkRelay(ctx, h.relayURL(), link.Fingerprint)
	case h.opts.RelayURL != "":
		return fmt.Errorf("%w, %s: MBX_RELAY_URL is set to %s: %s, without that variable", errOtherRelay, url, current.URL, useOtherHome)
	case !current.Key.IsZero() || current.Enrolled != "": // a v1 relay has no key
		return fmt.Errorf("%w, %s, and this host uses %s: %s; leaving its relay (agentmbx relay unset) would cut this host off from its peers there, and from mail that is waiting there",
			errOtherRelay, url, current.URL, useOtherHome)
	}
	if err := h.checkLinkKey(ctx, url, link.Fingerprint); err != nil {
		return err
	}
	if err := h.pinLinkRelay(ctx, url, link.Fingerprint); err != nil {
		return err
	}
	return h.saveLinkInvite(ctx, url, link)
}

// checkLinkKey returns errOtherRelay if this host trusts another key at url.
func (h *Host) checkLinkKey(ctx context.Context, url, fingerprint string) error {
	r, err := h.db.Load(ctx, hostdb.LoadRelay, url)
	if err != nil {
		return err
	}
	trusted := r.Expected
	if trusted == "" && !r.Key.IsZero() {
		trusted = r.Key.Fingerprint()
	}
	if trusted != "" && trusted != fingerprint {
		return fmt.Errorf("%w: it has the key %s, and this host trusts only %s at %s; if the link has a key that was replaced, ask for a new link; if the relay's operator confirms the link's key, run agentmbx relay set %[4]s --key %[2]s",
			errOtherRelay, fingerprint, trusted, url)
	}
	return nil
}

// pinLinkRelay calls SetRelay unless that would change nothing.
func (h *Host) pinLinkRelay(ctx context.Context, url, fingerprint string) error {
	r, err := h.db.Load(ctx, hostdb.LoadRelay, url)
	if err != nil {
		return err
	}
	if url != h.relayURL() || r.PinSource != "owner" {
		_, err = h.SetRelay(ctx, url, fingerprint)
		if mismatch, ok := errors.AsType[*KeyMismatchError](err); ok {
			mismatch.wantedByLink = true
		}
		return err
	}
	return h.undoLeave(ctx)
}

func (h *Host) saveLinkInvite(ctx context.Context, url string, link wire.Link) error {
	if link.Invite == nil {
		return nil
	}
	return h.saveInvite(ctx, url, *link.Invite)
}
