package service

import (
	"cmp"
	"context"
	"fmt"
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
