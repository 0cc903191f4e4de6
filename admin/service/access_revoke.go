package service

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Revoke implements [admin.API].
func (l *Local) Revoke(ctx context.Context, a admin.HostAction) (r admin.HostResult, err error) {
	if err := validateHostAction(a, reasonRequired); err != nil {
		return r, err
	}
	was, err := l.o.Relay.RevokeHost(ctx, a.Key, a.ForRelay(a.DryRun))
	if err != nil {
		return r, translateError(translateNotFound(err, hostNotFound(a.Key)))
	}
	return l.revocationResult(ctx, a, was)
}

func (l *Local) revocationResult(ctx context.Context, a admin.HostAction, changed bool) (admin.HostResult, error) {
	r, err := l.hostResult(ctx, a, changed)
	r.Note = r.Enrolment.CredentialAdvice()
	return r, err
}

// RevokeStolen implements [admin.API].
func (l *Local) RevokeStolen(ctx context.Context, a admin.HostAction) (r admin.StolenResult, err error) {
	if err := validateHostAction(a, reasonRequired); err != nil {
		return r, err
	}
	var was bool
	r.Invites = []relay.Invite{} // never null in JSON
	err = l.backups.RetryWithSpace(ctx, a.DryRun, func() error {
		done, err := l.o.Relay.RevokeStolen(ctx, a.Key, a.ForRelay(a.DryRun))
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
func (snap *snapshot) trustingPeers(key wire.PublicKey) ([]admin.Host, error) {
	keys, err := relay.HostKeys(snap.Reader, key)
	if err != nil {
		return nil, err
	}
	store.PrefetchEach(snap, keys, func(k wire.PublicKey) {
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
	store.PrefetchEach(snap, slices.Concat(listing, contacts), func(k wire.PublicKey) {
		if h, err := snap.currentHost(k); err == nil {
			_, _, _ = snap.SenderCount(h.Key)
		}
	})
	peers := []admin.Host{}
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
	slices.SortFunc(peers, func(a, b admin.Host) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), slices.Compare(a.Key[:], b.Key[:]))
	})
	return slices.Compact(peers), nil
}

// Forget implements [admin.API].
func (l *Local) Forget(ctx context.Context, a admin.ForgetAction) (r admin.HostsResult, err error) {
	if err := a.Validate(reasonRequired); err != nil {
		return r, err
	}
	outcomes, err := l.o.Relay.ForgetHosts(ctx, a.Keys, a.NotSeenSince, a.ForRelay(a.DryRun))
	r.DryRun = a.DryRun
	r.Add(outcomes...)
	return r, translateError(err)
}
