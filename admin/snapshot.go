package admin

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// snapshot is one snapshot of the store, and what is known of the hosts in it.
type snapshot struct {
	store.Reader
	relay  *relay.Relay
	now    time.Time
	hosted bool                                // sessions end
	hosts  map[wire.PublicKey]*store.Enrolment // nil for a key that nobody is enrolled under
}

// view runs fn over one snapshot. It is short: nothing but the store is waited for.
func (l *Local) view(ctx context.Context, fn func(v *snapshot) error) error {
	return l.store.View(ctx, func(r store.Reader) error {
		return fn(&snapshot{Reader: r, relay: l.o.Relay, now: l.o.Now().UTC(), hosted: l.o.Hosted, hosts: map[wire.PublicKey]*store.Enrolment{}})
	})
}

// findEnrolment finds a host, nil when nobody is enrolled under the key.
func (v *snapshot) findEnrolment(key wire.PublicKey) (*store.Enrolment, error) {
	if e, known := v.hosts[key]; known {
		return e, nil
	}
	e, err := v.Enrolment(key)
	switch {
	case errors.Is(err, store.ErrNotFound):
		v.hosts[key] = nil
		return nil, nil
	case err != nil:
		return nil, err
	}
	v.hosts[key] = &e
	return &e, nil
}

// hostView names a host.
func (v *snapshot) hostView(key wire.PublicKey) (Host, error) {
	e, err := v.findEnrolment(key)
	return newHost(key, e), err
}

func newHost(key wire.PublicKey, e *store.Enrolment) Host {
	h := Host{Key: key, Fingerprint: key.Fingerprint()}
	if e != nil {
		h.Name = e.Name
	}
	return h
}

// checkKey returns an error if a required key is missing.
func checkKey(what string, key wire.PublicKey) error {
	if key.IsZero() {
		return fmt.Errorf("%w: %s must be a host's public key", ErrBadRequest, what)
	}
	return nil
}
