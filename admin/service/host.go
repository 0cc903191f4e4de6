package service

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func newHost(key wire.PublicKey, e *store.Enrolment) admin.Host {
	h := admin.Host{Key: key, Fingerprint: key.Fingerprint()}
	if e != nil {
		h.Name = e.Name
	}
	return h
}

// hostView returns the name and fingerprint of the host with the given key.
func (snap *snapshot) hostView(key wire.PublicKey) (admin.Host, error) {
	e, err := snap.findEnrolment(key)
	return newHost(key, e), err
}

// currentHost names the host that has or had a key. The zero key is the zero Host.
func (snap *snapshot) currentHost(key wire.PublicKey) (_ admin.Host, err error) {
	if key.IsZero() {
		return admin.Host{}, nil
	}
	if key, err = relay.CurrentKey(snap.Reader, key); err != nil {
		return admin.Host{}, err
	}
	return snap.hostView(key)
}

func checkKey(what string, key wire.PublicKey) error {
	if key.IsZero() {
		return fmt.Errorf("%w: %s must be a host's public key", errkind.ErrBadRequest, what)
	}
	return nil
}

func hostNotFound(key wire.PublicKey) error {
	return fmt.Errorf("%w: no host is enrolled with the key %s", errkind.ErrNotFound, key)
}

// validateHostAction checks the actor, the reason and the host's key.
func validateHostAction(a admin.HostAction, needsReason bool) error {
	if err := a.Validate(needsReason); err != nil {
		return err
	}
	return checkKey("key", a.Key)
}

// hostResult returns the details of a host after an action on it. The action has already
// committed, so hostResult ignores cancellation, and if the read fails it returns just the
// key. Only a dry run returns the read error.
func (l *Local) hostResult(ctx context.Context, a admin.HostAction, changed bool) (r admin.HostResult, err error) {
	r = admin.HostResult{Changed: changed, DryRun: a.DryRun}
	ctx, stop := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
	defer stop()
	err = l.view(ctx, func(snap *snapshot) error {
		h, errHost := snap.currentHost(a.Key)
		e, errEnrolment := snap.lastEnrolment(h.Key)
		if err := cmp.Or(errHost, errEnrolment); err != nil {
			return err
		}
		r.Enrolment, err = snap.detailedView(*cmp.Or(e, &store.Enrolment{Key: h.Key}))
		return err
	})
	if err != nil && !a.DryRun {
		l.log.Warn("the action succeeded, but the host's details cannot be read", "host", a.Key.Fingerprint(), "err", err)
		r.Enrolment, err = admin.Enrolment{Host: newHost(a.Key, nil)}, nil
	}
	return r, err
}

// detailedView is enrolmentView with the host's history, which costs too much for a list.
func (snap *snapshot) detailedView(e store.Enrolment) (admin.Enrolment, error) {
	view, errView := snap.enrolmentView(e)
	keys, errKeys := relay.HostKeys(snap.Reader, e.Key)
	departure, _, errLeft := relay.ReadDeparture(snap.Reader, e.Key)
	if err := cmp.Or(errView, errKeys, errLeft); err != nil {
		return view, err
	}
	view.LeftAt = departure.LeftAt
	store.PrefetchEach(snap, keys, func(key wire.PublicKey) {
		_, _ = relay.FormerNames(snap.Reader, key)
		_, _ = snap.findEnrolment(key)
		_ = snap.SharesOf(key, wire.PublicKey{}, skipShare)
	})
	var h admin.HostHistory
	for i, key := range keys {
		names, errNames := relay.FormerNames(snap.Reader, key)
		row, errRow := snap.findEnrolment(key)
		errShares := snap.SharesOf(key, wire.PublicKey{}, func(_ wire.PublicKey, u store.Usage) bool { h.SentItems += u.Items; return true })
		if err := cmp.Or(errNames, errRow, errShares); err != nil {
			return view, err
		}
		row = cmp.Or(row, &store.Enrolment{})
		if i > 0 {
			h.Rotations = append(h.Rotations, admin.FormerKey{Host: newHost(key, row), RotatedAt: row.RevokedAt})
		}
		h.FormerNames = append(append(h.FormerNames, names...), wire.FoldName(row.Name))
	}
	slices.Sort(h.FormerNames)
	h.FormerNames = slices.DeleteFunc(slices.Compact(h.FormerNames), func(name string) bool { return name == "" || name == wire.FoldName(e.Name) })
	if len(h.Rotations) > 0 || len(h.FormerNames) > 0 || h.SentItems > 0 {
		view.History = &h
	}
	return view, nil
}
