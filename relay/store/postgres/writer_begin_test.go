package postgres

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/store/storetest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// checkedPush is a call that looks up its item and its sender before it queues the item.
func checkedPush(id string) *call {
	reads := func(r store.Reader) {
		_, _ = r.Dedup(alice, id, bob)
		_, _ = r.Enrolment(storetest.Key(id))
		_, _ = r.Enrolment(bob)
		_, _ = r.QueueUsage(bob)
		_, _ = r.ShareUsage(bob, alice)
	}
	return &call{reads: reads, fn: func(tx store.Tx) error { reads(tx); return push(id)(tx) }}
}

func TestOneCallDoesNotDiscardThePrefetchOfItsGroup(t *testing.T) {
	t.Parallel()
	s := open(t, sharedURL(t))
	w := newWriter(s, func() int64 { return 0 })
	now := time.Now()
	setPolicy := func(tx store.Tx) error {
		return tx.SetPolicy(store.Policy{Kind: state.PolicyEvidence, Value: []byte("{}"), ChangedAt: now})
	}
	for name, tt := range map[string]struct {
		first call
		trips int
	}{
		"heartbeat": {call{fn: func(tx store.Tx) error { return tx.SetHeartbeat(now) }}, 2},
		"sweep": {call{fn: func(tx store.Tx) error {
			_, err := tx.Forget([]store.DedupKey{{Sender: alice, ItemID: "old", Target: bob}}, now)
			return err
		}}, 2},
		"ack without a plan":    {call{reads: func(store.Reader) {}, fn: func(tx store.Tx) error { _, err := tx.AckThrough(alice, 0); return err }}, 3},
		"policy":                {call{fn: setPolicy}, 2},
		"policy that has reads": {call{reads: func(store.Reader) {}, fn: setPolicy}, 4},
	} {
		group := []*call{&tt.first}
		for i := range 40 {
			group = append(group, checkedPush(fmt.Sprint(name, i)))
		}
		for _, c := range group {
			c.done = make(chan struct{})
		}
		w.serveGroup(group)
		if failed := slices.ContainsFunc(group, func(c *call) bool { return c.err != nil }); failed || w.report.LockedTrips > tt.trips {
			t.Errorf("%s: got %d locked round trips, and a failure: %t; want at most %d", name, w.report.LockedTrips, failed, tt.trips)
		}
	}
	testkit.NoError(t, s.Check(t.Context()))
}

func TestFailingReadsDoNotAffectTheirGroup(t *testing.T) {
	t.Parallel()
	s := open(t, sharedURL(t))
	query := func(text string) *call {
		return &call{reads: func(r store.Reader) { _, _ = r.(*tx).conn.Exists(text) }, fn: push(text)}
	}
	group := []*call{
		checkedPush("a"), query("SELECT 1/0 FROM meta"), query("SELECT 1/0"),
		{reads: func(store.Reader) { panic("test") }, fn: push("panicked")}, checkedPush("b"),
	}
	_ = newWriter(s, func() int64 { return 0 }).runInNewTx(group)
	for i, c := range group {
		if wantErr := i != 0 && i != 4; (c.err != nil) != wantErr || isOutage(c.err) {
			t.Errorf("call %d: got %v", i, c.err)
		}
	}
	testkit.Equal(t, "queued", fmt.Sprint(queued(t, s)), "[a b]")
}

func TestStampShowsTheWidestChange(t *testing.T) {
	t.Parallel()
	random, exact := rand.New(rand.NewPCG(storetest.Seed(t), 0)), 0
	const runs = 10_000
	for range runs {
		first := hostsStamp(random.Uint64())
		stamp, widest := first, tables.NoHosts
		for range 3 {
			scope := tables.Scope(random.IntN(int(tables.AllHosts) + 1))
			stamp, widest = stamp.after(scope), max(widest, scope)
		}
		got := stamp.scopeSince(first)
		if got < widest || widest >= tables.SomeHosts && stamp.version() == first.version() {
			t.Fatalf("from %x to %x: got scope %d; want at least %d, and a new version", first, stamp, got, widest)
		}
		if got == widest {
			exact++
		}
	}
	if exact < runs*98/100 {
		t.Errorf("only %d of %d stamps show no more than has changed", exact, runs)
	}
}

func TestLockShareCoversTwoMinutes(t *testing.T) {
	t.Parallel()
	clock, o := testkit.NewClock(time.Unix(1_800_000_000, 0)), testOptions(sharedURL(t))
	o.Now = clock.Now
	s := openWith(t, o)
	var hold time.Duration
	update(t, s, func(tx store.Tx) error {
		began := time.Now()
		_, err := tx.Totals() // makes round trips under the lock
		hold = time.Since(began)
		return err
	})
	clock.Advance(lockPeriod)
	if got := s.LockShare(); got == 0 || got < hold.Seconds()/120 {
		t.Errorf("after a hold of %s: got the share %f", hold, got)
	}
	for range 300 {
		s.lockMeter.add(750 * time.Millisecond)
		clock.Advance(time.Second)
	}
	testkit.Equal(t, "share while busy", s.LockShare(), 0.75)
	clock.Advance(time.Minute)
	testkit.Equal(t, "share a minute later", s.LockShare(), 0.375)
	clock.Advance(time.Hour)
	testkit.Equal(t, "share when idle", s.LockShare(), 0)
}
