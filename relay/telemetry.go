package relay

import (
	"context"
	"time"

	"github.com/google/uuid"

	"github.com/agentmbx/agentmbx/relay/internal/telemetry"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/capability"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// These types describe what a relay has observed. Package relay/internal/telemetry
// documents their fields.
type (
	// Counts is the traffic since the process started. Accepted counts one copy per target,
	// and includes the relay's own notices. Duplicates and Refused count each pushed item once.
	Counts = telemetry.Counts
	// Activity is a relay's recent traffic, in slots of [ActivitySlot], oldest first.
	Activity = telemetry.Activity
	// EdgeStatus counts the authenticated requests, and those that came through Cloudflare.
	EdgeStatus = telemetry.EdgeStatus
)

// The length and number of the slots in an [Activity].
const (
	ActivitySlot  = telemetry.ActivitySlot
	ActivitySlots = telemetry.ActivitySlots
)

// connectTelemetry gives the telemetry types access to the store.
func (r *Relay) connectTelemetry() {
	r.env = &telemetry.Env{
		View: r.view, Process: uuid.NewString(), Shared: r.Shared(), SoleWriter: !r.detached && !r.Shared(),
		Update: func(ctx context.Context, fn func(store.Tx) error) error {
			return r.update(ctx, func(tx *txn) error { return fn(tx) })
		},
	}
	r.refusals.Env, r.rejections.Env = r.env, r.env
	r.history = &telemetry.History{Env: r.env, Store: r.store, Size: r.storeSize, Traffic: &r.traffic, Now: r.now}
}

func (r *Relay) storeSize(ctx context.Context) (store.Size, error) { return r.backend.Size(ctx) }

// countEffects adds the effects of a committed transaction to the traffic.
func (r *Relay) countEffects(effects []Effect) {
	var accepted int64
	for i := range effects {
		switch e := &effects[i]; e.Kind {
		case Accepted:
			accepted++
		case Acked:
			r.traffic.Acked.Add(e.Count)
		case Expired:
			r.traffic.Expired.Add(1)
		case Discarded:
			r.traffic.Discarded.Add(1)
		}
	}
	if accepted > 0 {
		r.traffic.Accepted.Add(r.clock(), accepted)
	}
}

// Counts returns the traffic counters. It does not read the store.
func (r *Relay) Counts() Counts { return r.traffic.Counts() }

// Activity returns the recent traffic of this process. It does not read the store.
func (r *Relay) Activity() Activity { return r.traffic.Activity(r.clock()) }

// TotalActivity is [Relay.Activity] for all replicas of a shared store. It includes the
// traffic of each other replica up to its last heartbeat, until 10 minutes after that.
func (r *Relay) TotalActivity(v store.Reader) (Activity, error) {
	if shared, err := r.hasReplicaState(v); !shared {
		return r.Activity(), err
	}
	return r.traffic.TotalActivity(capability.ReaderOf(v), r.env.Process, r.clock())
}

// CountRequest counts an authenticated request for [EdgeStatus]. cloudflare is true if the
// request had Cloudflare's client address header.
func (r *Relay) CountRequest(cloudflare bool) { r.proxy.Add(cloudflare) }

// LastSeen returns the time of a host's last authenticated request, or zero if there
// was none. The time is saved about once an hour per host, so it may be an hour too
// early after a restart, or if another replica served the request.
func (r *Relay) LastSeen(v store.Reader, key wire.PublicKey) (time.Time, error) {
	stored, err := v.Seen(key)
	if err != nil {
		return stored, err
	}
	if at := r.lastSeen.Time(key); at.After(stored) {
		return at, nil
	}
	return stored, nil
}

// IdleSince reports whether a host has neither enrolled nor made a request since the
// given time, and has no long poll here. It adds a margin of up to an hour if another
// replica or an earlier process may not have saved the host's last-seen time.
func (r *Relay) IdleSince(v store.Reader, e store.Enrolment, since time.Time) (bool, error) {
	inMemory := r.lastSeen.Time(e.Key)
	if !e.EnrolledAt.Before(since) || !inMemory.Before(since) || r.polls.has(e.Key) {
		return false, nil
	}
	at, err := r.LastSeen(v, e.Key)
	switch {
	case err != nil || !at.Before(since):
		return false, err
	case at.Add(telemetry.SeenEvery).Before(since):
		return true, nil
	case r.Shared():
		return false, nil
	case r.detached:
		in, err := v.Info()
		return err == nil && in.Heartbeat.Before(since), err
	}
	return !inMemory.IsZero() || r.started.Before(since), nil
}
