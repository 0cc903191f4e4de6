package relay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/relay/fault"
	"github.com/agentmbx/agentmbx/relay/store"
)

// HeartbeatInterval is the interval between heartbeats. The heartbeat distinguishes a restart
// from a restored copy of the store; see [New].
const (
	HeartbeatInterval = 30 * time.Second
	heartbeatMaxAge   = 10 * time.Minute
	heartbeatMaxAhead = time.Minute // tolerated clock skew
)

// ActorStart is the actor of changes that the relay makes at start-up, such as an epoch
// rotation.
const ActorStart = "start"

type heartbeatResult struct {
	at        time.Time // on the store's clock
	epoch     string    // set if it rotated the epoch
	reason    string    // why the epoch was rotated
	clockJump string    // describes the clock jump, if one was recorded
	uptime    *uptimeCursor
}

// writeHeartbeat writes a heartbeat. It rotates the epoch if reason is set or the last heartbeat
// is stale, and records a clock jump that the new heartbeat would hide.
func (tx *txn) writeHeartbeat(actor, reason string) (beat heartbeatResult, err error) {
	in, err := tx.Info()
	if err != nil {
		return beat, err
	}
	if beat.at, err = tx.r.databaseTime(tx); err != nil {
		return beat, err
	}
	if beat.clockJump, err = tx.checkClock(in, beat.at); err != nil {
		return beat, err
	}
	beat.reason = cmp.Or(reason, staleReason(in.Heartbeat, beat.at))
	if beat.reason == "" {
		err = tx.SetHeartbeat(beat.at)
	} else {
		beat.epoch, err = tx.rotateEpoch(beat.at, actor, beat.reason)
	}
	if err != nil || reason != "" { // commits were lost, so the uptime must not move to the new epoch
		return beat, err
	}
	beat.uptime, err = tx.recordUptime(in, beat.at, cmp.Or(beat.epoch, in.Epoch))
	return beat, err
}

// writeCheckedHeartbeat runs writeHeartbeat in its own transaction and returns the store's time.
func (r *Relay) writeCheckedHeartbeat(ctx context.Context, actor string) (time.Time, error) {
	var beat heartbeatResult
	var local time.Time
	err := r.update(ctx, func(tx *txn) (err error) {
		local = r.now()
		beat, err = tx.writeHeartbeat(actor, "")
		if beat.epoch == "" && beat.clockJump == "" {
			tx.MarkRoutine()
		}
		return err
	})
	if err != nil {
		return r.now(), fmt.Errorf("heartbeat: %w", err)
	}
	r.heartbeat.Store(local.UnixMilli())
	r.uptime.Store(beat.uptime)
	if r.Shared() {
		r.skew.Store(int64(local.Sub(beat.at)))
	}
	if beat.clockJump != "" {
		r.clockWatch.logClockJump(beat.clockJump)
	}
	if beat.epoch != "" {
		r.logEpochRotation(beat.epoch, actor, beat.reason)
	}
	return beat.at, nil
}

// WriteHeartbeat writes a heartbeat. If there is enough disk space, it also saves the last-seen
// times, rejections and refusals that are kept in memory. It returns [ErrDetached] on a
// detached relay.
//
// Every replica of a shared store calls it. There it also checks the last heartbeat as
// [New] does, because the database may have been restored meanwhile.
func (r *Relay) WriteHeartbeat(ctx context.Context) error {
	if r.detached {
		return fmt.Errorf("heartbeat: %w", ErrDetached)
	}
	r.saving.Lock()
	defer r.saving.Unlock()
	if r.Shared() {
		return r.writeReplicaHeartbeat(ctx)
	}
	now := r.now()
	refusals, sightings := r.refusals.Snapshot(), r.lastSeen.Due()
	var hasSpace bool
	var jump *clockJump
	var cursor *uptimeCursor
	err := r.update(ctx, func(tx *txn) (err error) {
		if jump, err = r.clockWatch.currentJump(tx); err != nil {
			return err
		}
		if unsaved := r.clockWatch.unsaved.Load(); unsaved != nil { // the new heartbeat would hide the jump from the next start
			if err := tx.putClockJump(unsaved, now, "", ""); err != nil {
				return err
			}
		}
		in, err := tx.Info()
		if err != nil {
			return err
		}
		if cursor, err = tx.recordUptime(in, now, in.Epoch); err != nil {
			return err
		}
		if err := tx.SetHeartbeat(now); err != nil {
			return err
		}
		hasSpace = tx.Room()
		if !hasSpace { // the last free space is reserved for heartbeats and acks
			return nil
		}
		if err := refusals.Save(tx); err != nil {
			return err
		}
		return sightings.Save(tx)
	})
	if err != nil {
		return fmt.Errorf("heartbeat: %w", err)
	}
	r.heartbeat.Store(now.UnixMilli())
	r.uptime.Store(cursor)
	if !hasSpace {
		return nil
	}
	r.refusals.MarkSaved(refusals)
	r.lastSeen.MarkSaved(sightings)
	if jump == nil {
		r.rejections.Cut(r.pastHorizon(now))
	}
	fault.Task(r.log, "save the rejections", r.rejections.Save(ctx)) // not fatal, because the heartbeat is stored
	return nil
}

// writeReplicaHeartbeat calls writeCheckedHeartbeat, then merges this replica's in-memory
// state into the store.
func (r *Relay) writeReplicaHeartbeat(ctx context.Context) error {
	if _, err := r.writeCheckedHeartbeat(ctx, actorDatabase); err != nil {
		if errors.Is(err, store.ErrUnavailable) && r.StoreProblem() != nil {
			r.outage.Store(r.now().UnixMilli())
		}
		return err
	}
	var failures error
	for _, save := range []func(context.Context) error{
		r.pending.mergeIntoStore, r.refusals.Merge, r.rejections.Merge, r.fullQueues.mergeIntoStore,
		func(ctx context.Context) error { return r.lastSeen.Merge(ctx, r.env, sharedBatch) },
		func(ctx context.Context) error { return r.traffic.Publish(ctx, r.env, r.clock()) },
	} {
		err := save(ctx)
		failures = errors.Join(failures, err)
		if errors.Is(failures, store.ErrUnavailable) || ctx.Err() != nil {
			break
		}
	}
	fault.Task(r.log, "save this replica's samples", failures)
	return nil
}

// Writable reports whether the store accepts writes: a heartbeat was stored within three times
// [HeartbeatInterval], the store has not been found moved or replaced, and there is no
// [Relay.StoreProblem]. When such a problem ends, it is true before the next heartbeat.
func (r *Relay) Writable() bool {
	last := time.UnixMilli(max(r.heartbeat.Load(), r.outage.Load()))
	return !r.storeLost.Load() && r.StoreProblem() == nil && r.now().Sub(last) < 3*HeartbeatInterval
}
