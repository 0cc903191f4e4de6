package relay_test

import (
	"errors"
	"math"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

func (r *rig) trySetWatch(h *wiretest.Host, after time.Duration, act relay.Action) (changed bool, err error) {
	return r.Relay.SetWatch(r.t.Context(), h.Pub(), relay.Watch{AfterSeconds: int64(after.Seconds())}, act)
}

func (r *rig) setWatch(h *wiretest.Host, after time.Duration) (changed bool) {
	r.t.Helper()
	changed, err := r.trySetWatch(h, after, operator)
	testkit.Succeeds(r.t, "set the mark of "+h.Name, err)
	return changed
}

func (r *rig) wantWatch(when string, h *wiretest.Host, want time.Duration) {
	r.t.Helper()
	got := testkit.Must(store.View(r.t.Context(), r.Options.Store, func(v store.Reader) (relay.Watch, error) { return relay.ReadWatch(v, h.Pub()) }))
	testkit.Equal(r.t, when+": the mark of "+h.Name, got.After(), want)
}

func (r *rig) countWatched() (n int) {
	r.readPresence(func(_ store.Reader, p *relay.PresenceReader) { n = len(testkit.Must(p.Watched())) })
	return n
}

func TestWatchIsLoggedOnlyIfItChanges(t *testing.T) {
	onEitherStore(t, func(t *testing.T, r *rig) {
		ann := r.Enrol("ann")
		testkit.Equal(t, "a dry run", testkit.Must(r.trySetWatch(ann, time.Hour, relay.Action{Actor: "ann", Dry: true})), true)
		r.wantWatch("after a dry run", ann, 0)
		for _, step := range []struct {
			after   time.Duration
			changed bool
		}{{0, false}, {time.Hour, true}, {time.Hour, false}, {relay.MinWatchAfter, true}, {0, true}, {0, false}} {
			testkit.Equal(t, "changed by "+step.after.String(), r.setWatch(ann, step.after), step.changed)
			r.wantWatch("set", ann, step.after)
		}
		watches, unwatches := r.log("watch"), r.log("unwatch")
		if len(watches) != 2 || len(unwatches) != 1 {
			t.Fatalf("got %d and %d log entries; want 2 and 1", len(watches), len(unwatches))
		}
		testkit.Contains(t, "the entries", string(watches[0].Receipt)+string(watches[1].Receipt), `"after_seconds":3600`)
		testkit.Contains(t, "the entry", string(unwatches[0].Receipt), ann.Pub().Fingerprint())
	})
}

func TestWatchLimits(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	hosts := r.addHosts(1002)
	ann, revoked := hosts[0], hosts[1001]
	for seconds, want := range map[int64]error{-600: relay.ErrBadAction, 599: relay.ErrBadAction, 600: nil, 365 * 86400: nil,
		365*86400 + 1: relay.ErrBadAction, math.MaxInt64: relay.ErrBadAction} {
		if _, err := r.Relay.SetWatch(t.Context(), ann.Pub(), relay.Watch{AfterSeconds: seconds}, operator); !errors.Is(err, want) {
			t.Errorf("%d seconds: got %v; want %v", seconds, err, want)
		}
	}
	r.revoke(revoked)
	for _, h := range []*wiretest.Host{revoked, wiretest.NewHost("stranger")} {
		_, err := r.trySetWatch(h, time.Hour, operator)
		testkit.ErrorIs(t, "watch "+h.Name, err, store.ErrNotFound)
		testkit.Equal(t, "unwatch "+h.Name, r.setWatch(h, 0), false)
	}
	r.storeWatches(`{"after_seconds":600}`, hosts[1:999]...)
	r.setWatch(hosts[999], time.Hour)
	_, err := r.trySetWatch(hosts[1000], time.Hour, operator)
	testkit.ErrorIs(t, "one mark too many", err, relay.ErrBadAction)
	testkit.Equal(t, "a change at the limit", r.setWatch(ann, time.Hour), true)
	r.setWatch(ann, 0)
	r.setWatch(hosts[1000], time.Hour)
	testkit.Equal(t, "the watched hosts", r.countWatched(), 1000)
}

func (r *rig) storeWatches(value string, hosts ...*wiretest.Host) {
	testkit.NoError(r.t, r.Store.Update(r.t.Context(), func(tx store.Tx) (err error) {
		for _, h := range hosts {
			err = errors.Join(err, tx.SetPolicy(store.Policy{Kind: state.PolicyWatch, Subject: h.Pub().String(), Value: []byte(value), ChangedAt: t0}))
		}
		return err
	}))
}

func TestWatchFollowsItsHostToTheEnd(t *testing.T) {
	onEitherStore(t, func(t *testing.T, r *rig) {
		for name, end := range map[string]func(former, h *wiretest.Host){
			"revoked":      func(_, h *wiretest.Host) { r.revoke(h) },
			"former-key":   func(former, _ *wiretest.Host) { r.revoke(former) },
			"stolen":       func(_, h *wiretest.Host) { testkit.Must(r.Relay.RevokeStolen(t.Context(), h.Pub(), operator)) },
			"left":         func(_, h *wiretest.Host) { r.leave(h) },
			"forgotten":    func(_, h *wiretest.Host) { r.forget(h) },
			"purged":       func(_, _ *wiretest.Host) { r.purge("purged") },
			"not-watching": func(former, _ *wiretest.Host) { r.setWatch(former, 0) },
		} {
			former := r.Enrol(name, name)
			r.setWatch(former, time.Hour)
			h := r.rotated(former)
			r.wantWatch("rotated", h, time.Hour)
			testkit.Equal(t, name+": the watched hosts", r.countWatched(), 1)
			end(former, h)
			r.wantWatch("ended", h, 0)
			r.wantWatch("its former key", former, 0)
			testkit.Equal(t, name+": the watched hosts afterwards", r.countWatched(), 0)
		}
	}, withAccounts)
}

func TestWatchSurvivesARestore(t *testing.T) {
	onRestoredStores(t, func(t *testing.T, r *rig, source string) {
		kept, added, removed, rotated, revoked := r.Enrol("kept"), r.Enrol("added"), r.Enrol("removed"), r.Enrol("rotated"), r.Enrol("revoked")
		for _, h := range []*wiretest.Host{kept, removed, rotated, revoked} {
			r.setWatch(h, time.Hour)
		}
		backup := r.snapshot()
		r.Clock.Advance(time.Minute)
		r.setWatch(added, day)
		r.setWatch(removed, 0)
		rotated = r.rotated(rotated)
		r.revoke(revoked)
		r.restore(backup, source)
		for h, want := range map[*wiretest.Host]time.Duration{kept: time.Hour, added: day, removed: 0, rotated: time.Hour, revoked: 0} {
			r.wantWatch("restored", h, want)
		}
		testkit.Equal(t, "the watched hosts", r.countWatched(), 3)
	})
}

func TestMalformedWatchCanBeReplacedOrRemoved(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	replaced, removed, revoked := r.Enrol("replaced"), r.Enrol("removed"), r.Enrol("revoked")
	r.storeWatches(`"soon"`, replaced, removed, revoked)
	r.setWatch(replaced, time.Hour)
	r.setWatch(removed, 0)
	r.revoke(revoked)
	r.wantWatch("replaced", replaced, time.Hour)
	testkit.Equal(t, "the watched hosts", r.countWatched(), 1)
}
