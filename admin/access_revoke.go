package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// StolenResult is the result of revoking a stolen host.
type StolenResult struct {
	HostResult
	Held  int    `json:"held"`  // items that this call held
	Peers []Host `json:"peers"` // live hosts that still trust it, as far as the relay knows

	// RevokedInvites are the invites that admitted the host and were open. The thief may have their tokens.
	RevokedInvites []relay.Invite `json:"revoked_invites,omitempty"`
	// Invites are such invites that are still open. Only a relay before 0.13.0 leaves any.
	Invites []relay.Invite `json:"invites"`
}

// InviteNotes returns a line for each invite that admitted the host and was open.
func (r StolenResult) InviteNotes() (lines []string) {
	verb := "revoked"
	if r.DryRun {
		verb = "would revoke"
	}
	for _, i := range r.RevokedInvites {
		lines = append(lines, fmt.Sprintf("%s invite %s, which admitted it and had %s left: other hosts need a new one",
			verb, i.ID, display.Plural(i.MaxUses-i.Uses, "use")))
	}
	for _, i := range r.Invites {
		lines = append(lines, fmt.Sprintf("admitted by invite %s, which has %s left: run agentmbx relay admin invites revoke %[1]s --reason stolen",
			i.ID, display.Plural(i.MaxUses-i.Uses, "use")))
	}
	return lines
}

// Advice returns lines that name the invites and the peers, and say what to do about them.
// The names are untrusted text.
func (r StolenResult) Advice() []string {
	lines := r.InviteNotes()
	for _, p := range r.Peers {
		lines = append(lines, fmt.Sprintf("still trusted by %s (%s)", p.Name, p.Fingerprint))
	}
	return append(lines, "a peer pauses it at its next sync, if both that peer and the relay run agentmbx 0.13.0 or later",
		"run agentmbx peers remove NAME on every host that is paired with it, listed here or not",
		"in a group, running it on the introducer covers the members that did not pair with it directly",
		"if a new machine has taken over the name, remove it only where the peer still has the old fingerprint")
}

// CredentialAdvice says what a revocation of the host leaves to do at its accounts issuer. It
// returns "" for a host without a credential. The client ID and the account are untrusted text.
func (e Enrolment) CredentialAdvice() string {
	if e.ClientID == "" {
		return ""
	}
	return fmt.Sprintf("also revoke its credential at the accounts issuer (account %s, client ID %s): the relay cannot do that",
		e.Account, e.ClientID)
}

// Revoke implements [API].
func (l *Local) Revoke(ctx context.Context, a HostAction) (r HostResult, err error) {
	if err := a.validateWithKey(reasonRequired); err != nil {
		return r, err
	}
	was, err := l.o.Relay.RevokeHost(ctx, a.Key, a.toRelayAction(a.DryRun))
	if err != nil {
		return r, translateError(translateNotFound(err, hostNotFound(a.Key)))
	}
	return l.revocationResult(ctx, a, was)
}

func (l *Local) revocationResult(ctx context.Context, a HostAction, changed bool) (HostResult, error) {
	r, err := l.hostResult(ctx, a, changed)
	r.Note = r.Enrolment.CredentialAdvice()
	return r, err
}

// RevokeStolen implements [API].
func (l *Local) RevokeStolen(ctx context.Context, a HostAction) (r StolenResult, err error) {
	if err := a.validateWithKey(reasonRequired); err != nil {
		return r, err
	}
	var was bool
	r.Invites = []relay.Invite{} // never null in JSON
	err = l.backups.RetryWithSpace(ctx, a.DryRun, func() error {
		done, err := l.o.Relay.RevokeStolen(ctx, a.Key, a.toRelayAction(a.DryRun))
		was, r.Held, r.RevokedInvites = was || done.Changed, done.Held, append(r.RevokedInvites, done.Invites...)
		return err
	})
	if err != nil {
		return r, translateError(translateNotFound(err, hostNotFound(a.Key)))
	}
	if r.HostResult, err = l.revocationResult(ctx, a, was); err != nil {
		return r, err
	}
	err = l.view(ctx, func(snap *snapshot) (err error) {
		r.Peers, err = snap.trustingPeers(a.Key)
		return err
	})
	if err != nil {
		return r, fmt.Errorf("the action succeeded, but the host's peers cannot be listed: %w", err)
	}
	return r, nil
}

// trustingPeers returns the live hosts whose sender lists name one of a host's keys. It
// adds the hosts without a list that are on the host's own list or share queued mail with it.
func (snap *snapshot) trustingPeers(key wire.PublicKey) ([]Host, error) {
	keys, err := relay.HostKeys(snap.Reader, key)
	if err != nil {
		return nil, err
	}
	snap.prefetchEach(keys, func(k wire.PublicKey) {
		_, _ = snap.Reader.ListedBy(k)
		_, _ = snap.SenderList(k)
		_ = snap.SharesOf(k, wire.PublicKey{}, skipShare)
		_ = snap.Shares(k, wire.PublicKey{}, skipShare)
	})
	var listing, contacts []wire.PublicKey
	addContact := func(k wire.PublicKey, _ store.Usage) bool { contacts = append(contacts, k); return true }
	for _, k := range keys {
		targets, err := snap.Reader.ListedBy(k)
		if err != nil {
			return nil, err
		}
		own, err := snap.SenderList(k)
		if err := translateNotFound(err, nil); err != nil {
			return nil, err
		}
		listing, contacts = append(listing, targets...), append(contacts, own.Senders...)
		if err := snap.SharesOf(k, wire.PublicKey{}, addContact); err != nil {
			return nil, err
		}
		if err := snap.Shares(k, wire.PublicKey{}, addContact); err != nil {
			return nil, err
		}
	}
	snap.prefetchEach(slices.Concat(listing, contacts), func(k wire.PublicKey) {
		if h, err := snap.currentHost(k); err == nil {
			_, _, _ = snap.SenderCount(h.Key)
		}
	})
	peers := []Host{}
	for i, k := range slices.Concat(listing, contacts) {
		h, err := snap.currentHost(k)
		if err != nil {
			return nil, err
		}
		e, err := snap.findEnrolment(h.Key)
		if err != nil {
			return nil, err
		}
		_, hasList, err := snap.SenderCount(h.Key)
		if err != nil {
			return nil, err
		}
		trusts := i < len(listing) || !hasList
		if trusts && e != nil && e.Live() && !slices.Contains(keys, h.Key) {
			peers = append(peers, h)
		}
	}
	slices.SortFunc(peers, func(a, b Host) int { return cmp.Or(cmp.Compare(a.Name, b.Name), slices.Compare(a.Key[:], b.Key[:])) })
	return slices.Compact(peers), nil
}
