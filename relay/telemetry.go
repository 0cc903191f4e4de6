package relay

import (
	"context"
	"time"

	"github.com/google/uuid"

	"github.com/agentmbx/agentmbx/relay/internal/telemetry"
	"github.com/agentmbx/agentmbx/relay/store"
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
)

// The length and number of the slots in an [Activity].
const (
	ActivitySlot  = telemetry.ActivitySlot
	ActivitySlots = telemetry.ActivitySlots
)

// isSoleWriter reports whether this is a running relay that is not a replica.
func (r *Relay) isSoleWriter() bool { return !r.detached && !r.Shared() }

// newTelemetryEnv gives the telemetry types access to the store.
func (r *Relay) newTelemetryEnv() *telemetry.Env {
	return &telemetry.Env{
		View: r.view, Process: uuid.NewString(), Shared: r.Shared(), SoleWriter: r.isSoleWriter(),
		Update: func(ctx context.Context, fn func(store.Tx) error) error {
			return r.update(ctx, func(tx *txn) error { return fn(tx) })
		},
	}
}

func (r *Relay) storeSize(ctx context.Context) (store.Size, error) { return r.store.Size(ctx) }

// counters holds this process's traffic, its history, and when each host was last seen. The goroutines
// of requests and sweeps add to it. Heartbeats and RecordStats save it. Each part is safe for concurrent use.
type counters struct {
	env      *telemetry.Env
	clock    func() time.Time
	traffic  telemetry.Traffic
	proxy    telemetry.ProxyCounter
	lastSeen telemetry.LastSeen
	history  *telemetry.History
}

func newCounters(r *Relay, env *telemetry.Env) *counters {
	c := &counters{env: env, clock: r.clock}
	c.history = &telemetry.History{Env: env, Store: r.store, Size: r.storeSize, Traffic: &c.traffic, Now: r.now}
	return c
}

// countEffects adds the effects of a committed transaction to the traffic.
func (c *counters) countEffects(effects []Effect) {
	var accepted int64
	for i := range effects {
		switch e := &effects[i]; e.Kind {
		case Accepted:
			accepted++
		case Acked:
			c.traffic.Acked.Add(e.Count)
		case Expired:
			c.traffic.Expired.Add(1)
		case Discarded:
			c.traffic.Discarded.Add(1)
		}
	}
	if accepted > 0 {
		c.traffic.Accepted.Add(c.clock(), accepted)
	}
}

// countOutcome counts a pushed item that was not accepted. The accepted ones are counted as effects.
func (c *counters) countOutcome(o pushOutcome) {
	if o.status == StatusDuplicate {
		c.traffic.Duplicates.Add(1)
	}
	if o.refusal != nil {
		c.traffic.Rejected[o.refusal.class].Add(1)
	}
}

func (c *counters) countPulled(items int) { c.traffic.Pulled.Add(c.clock(), int64(items)) }

// publishTraffic stores this replica's traffic for the others.
func (c *counters) publishTraffic(ctx context.Context) error {
	return c.traffic.Publish(ctx, c.env, c.clock())
}

func (c *counters) edgeStatus() *telemetry.EdgeStatus { return c.proxy.Status() }

func (c *counters) setHostLimit(hosts int) { c.lastSeen.SetLimit(hosts) }

func (c *counters) recordSeen(key wire.PublicKey, now time.Time) { c.lastSeen.Record(key, now) }

func (c *counters) forgetSeen(key wire.PublicKey) { c.lastSeen.Remove(key) }

// seenAt returns when this process last saw a host, or zero.
func (c *counters) seenAt(key wire.PublicKey) time.Time { return c.lastSeen.Time(key) }

// dueSightings returns the last-seen times to save. Pass them to markSaved after the commit.
func (c *counters) dueSightings() telemetry.Sightings { return c.lastSeen.Due() }

func (c *counters) markSaved(s telemetry.Sightings) { c.lastSeen.MarkSaved(s) }

// mergeSightings adds this replica's last-seen times to the store.
func (c *counters) mergeSightings(ctx context.Context) error {
	return c.lastSeen.Merge(ctx, c.env, sharedBatch)
}

func (c *counters) recordHistory(ctx context.Context) error { return c.history.Record(ctx) }

func (c *counters) unstoredSamples(ctx context.Context) ([]telemetry.Sample, error) {
	return c.history.Unstored(ctx)
}

// rollups returns the stored history, including those of the samples that it lacks.
func (c *counters) rollups(ctx context.Context, samples []telemetry.Sample, step time.Duration, since, end time.Time) ([]store.Rollup, error) {
	return c.history.Rollups(ctx, samples, step, since, end)
}

// Counts returns the traffic counters. It does not read the store.
func (r *Control) Counts() Counts { return r.counters.traffic.Counts() }

// Activity returns the recent traffic of this process. It does not read the store.
func (r *Control) Activity() Activity { return r.counters.traffic.Activity(r.clock()) }

// TotalActivity is [Control.Activity] for all replicas of a shared store. It includes the
// traffic of each other replica up to its last heartbeat, until 10 minutes after that.
func (r *Control) TotalActivity(v store.Reader) (Activity, error) {
	if !r.Shared() {
		return r.Activity(), nil
	}
	return r.counters.traffic.TotalActivity(v, r.counters.env.Process, r.clock())
}

// CountRequest counts an authenticated request for [telemetry.EdgeStatus]. cloudflare is true if the
// request had Cloudflare's client address header.
func (r *Relay) CountRequest(cloudflare bool) { r.counters.proxy.Add(cloudflare) }

// LastSeen returns the time of a host's last authenticated request, or zero if there
// was none. The time is saved about once an hour per host, so it may be an hour too
// early after a restart, or if another replica served the request.
func (r *Relay) LastSeen(v store.Reader, key wire.PublicKey) (time.Time, error) {
	stored, err := v.Seen(key)
	if err != nil {
		return stored, err
	}
	if at := r.counters.seenAt(key); at.After(stored) {
		return at, nil
	}
	return stored, nil
}

// IdleSince reports whether a host has neither enrolled nor made a request since the
// given time, and has no long poll here. It adds a margin of up to an hour if another
// replica or an earlier process may not have saved the host's last-seen time.
func (r *Relay) IdleSince(v store.Reader, e store.Enrolment, since time.Time) (bool, error) {
	inMemory := r.counters.seenAt(e.Key)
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
