package service

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
	"github.com/agentmbx/agentmbx/relay/util/fault"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// followAuthority keeps the relay and the stored authority in step until ctx ends. Enrolments
// do not wait for it: they read the store themselves.
func (l *Local) followAuthority(ctx context.Context) {
	var watch store.Watch
	for backoff.Sleep(ctx, time.Second) == nil {
		if watch.Due(l.o.Store, time.Now()) && !l.syncAuthority(ctx) {
			watch = store.Watch{}
		}
	}
}

// syncAuthority only reports a failure. Until it succeeds, the relay enforces both its own
// setting and the stored authority. settled is false after a failure, and while it waits for a peer.
func (l *Local) syncAuthority(ctx context.Context) (settled bool) {
	before := l.o.Relay.AuthorityState()
	var waiting bool
	err := l.o.Relay.SyncAuthority(ctx, func(r store.Reader, name string) (_ bool, err error) {
		waiting, err = l.isAuthorityInUse(r, name)
		return waiting, err
	})
	if ctx.Err() == nil && !errors.Is(err, store.ErrUnavailable) {
		fault.Task(l.log, "update the stored authority", err)
	}
	if l.o.Relay.AuthorityState() != before {
		l.monitor.Wake()
	}
	return err == nil && !waiting
}

// isAuthorityInUse reports whether another live replica is explicitly configured with an authority.
func (l *Local) isAuthorityInUse(r store.Reader, name string) (bool, error) {
	if !l.o.Store.IsShared() {
		return false, nil
	}
	list, err := l.replicas.readReplicas(r)
	for _, p := range list {
		if !p.Live || p.Name == l.o.ReplicaName { // this process, or a predecessor that crashed
			continue
		}
		if report, err := readReport(r, p.ID); err != nil || report.Settings["MBX_RELAY_AUTHORITY"] == name {
			return true, err
		}
	}
	return false, err
}

// checkAuthority compares this process's setting with the stored authority, and finds hosts
// that await review.
func (s *survey) checkAuthority(r store.Reader) error {
	switch state := s.l.o.Relay.AuthorityState(); {
	case !s.l.o.Relay.CanEnforce(state.Stored):
		s.add(health.AuthorityConflict.Because("", fmt.Sprintf("it cannot enforce %s, so it enrols no hosts", state.Stored)))
	case state.Configured.Name != "" && state.Stored.Name != "" && state.Configured.Name != state.Stored.Name:
		s.add(health.AuthorityConflict.Because("", fmt.Sprintf("it has %s, but the relay keeps %s", state.Configured.Name, state.Stored)))
	case state.Stored.Inferred:
		s.add(health.AuthorityUnconfirmed.Because("", state.Stored.String()))
	case state.Configured.Name == "" && state.Stored.Private():
		s.add(health.AuthorityRemembered.Because("", state.Stored.String()))
	}
	return s.l.o.Relay.Unreviewed(r, wire.PublicKey{}, func(host relay.JoinRequest) bool {
		if s.inherited.includes(host.Since) {
			return true
		}
		s.add(health.EnrolmentReview.If(true))
		return false
	})
}
