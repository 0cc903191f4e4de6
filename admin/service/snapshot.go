package service

import (
	"context"
	"errors"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// snapshot is a read transaction with a cache of enrolments.
type snapshot struct {
	store.Reader
	relay  *relay.Control
	now    time.Time
	hosted bool                                // a hosted relay, where sessions expire
	hosts  map[wire.PublicKey]*store.Enrolment // nil for a key that is not enrolled
	move   *relay.Move                         // set only for EnrolmentFilter.NotMoved
	rekey  time.Time                           // set only for EnrolmentFilter.Unconfirmed

	presence *relay.PresenceReader // see presenceReader
}

// view calls fn with a snapshot of the store. fn must not block on anything but the store.
func (l *Local) view(ctx context.Context, fn func(snap *snapshot) error) error {
	return l.o.Store.View(ctx, func(r store.Reader) error {
		return fn(&snapshot{Reader: r, relay: l.o.Relay, now: l.o.Now().UTC(), hosted: l.o.Hosted, hosts: map[wire.PublicKey]*store.Enrolment{}})
	})
}

func skipShare(wire.PublicKey, store.Usage) bool { return true }

// findEnrolment returns the enrolment of key, or nil if there is none.
func (snap *snapshot) findEnrolment(key wire.PublicKey) (*store.Enrolment, error) {
	if e, known := snap.hosts[key]; known {
		return e, nil
	}
	e, err := snap.Enrolment(key)
	switch {
	case errors.Is(err, store.ErrNotFound):
		snap.hosts[key] = nil
		return nil, nil
	case err != nil:
		return nil, err
	}
	snap.hosts[key] = &e
	return &e, nil
}
