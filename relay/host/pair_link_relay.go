package host

import (
	"context"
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
	if current := h.relayURL(); current != "" && current != url {
		r, err := hostdb.Load(ctx, h.db, hostdb.LoadRelay, current)
		switch {
		case err != nil:
			return err
		case !r.Key.IsZero() && r.Key.Fingerprint() == link.Fingerprint: // the same relay at another address
			url = current
		case h.opts.RelayURL != "":
			return fmt.Errorf("%w, %s: MBX_RELAY_URL is set to %s", ErrOtherRelay, url, current)
		case !r.Key.IsZero() || r.Enrolled != "": // a v1 relay has no key
			return fmt.Errorf("%w, %s, and this host uses %s: to leave that relay, run agentmbx relay unset first", ErrOtherRelay, url, current)
		}
	}
	r, err := hostdb.Load(ctx, h.db, hostdb.LoadRelay, url)
	if err != nil {
		return err
	}
	trusted := r.Expected
	if trusted == "" && !r.Key.IsZero() {
		trusted = r.Key.Fingerprint()
	}
	if trusted != "" && trusted != link.Fingerprint {
		return fmt.Errorf("%w: it has the key %s, and this host trusts only %s at %s; if the relay's operator confirms the new key, run agentmbx relay set %[4]s --key %[2]s",
			ErrOtherRelay, link.Fingerprint, trusted, url)
	}
	if url != h.relayURL() || r.PinSource != "owner" {
		if _, err := h.SetRelay(ctx, url, link.Fingerprint); err != nil {
			return err
		}
	}
	if link.Invite == nil {
		return nil
	}
	return h.saveInvite(ctx, url, *link.Invite)
}
