package relay_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// queueMail queues expiring v2 items and lasting v1 items, which never expire.
func (r *rig) queueMail(from, to *wiretest.Host, expiring, lasting int) {
	r.t.Helper()
	for at := 0; at < expiring; at += 200 {
		var items []wire.PushItem
		for range min(200, expiring-at) {
			items = append(items, relaytest.Mail(from, to))
		}
		for _, res := range r.push(from, items...) {
			testkit.Equal(r.t, "pushed", res.Status, "accepted")
		}
	}
	var wires [][]byte
	for range lasting {
		wires = append(wires, wireOf(relaytest.Mail(from, to)))
	}
	if lasting > 0 {
		testkit.Equal(r.t, "v1 mail stored", r.pushV1(from, wires...).Stored, lasting)
	}
}

// wantHeldSweep runs a sweep and checks that it is held.
func (r *rig) wantHeldSweep() *relay.HeldSweepError {
	r.t.Helper()
	before := r.totals()
	s, err := r.Relay.Sweep(r.t.Context())
	var held *relay.HeldSweepError
	if !errors.As(err, &held) {
		r.t.Fatalf("sweep: got %+v, %v; want it held", s, err)
	}
	if _, err := r.Relay.PlanSweep(r.t.Context(), false); !errors.As(err, new(*relay.HeldSweepError)) {
		r.t.Errorf("dry run: got %v; want it held", err)
	}
	testkit.Equal(r.t, "items in a confirmed dry run", testkit.Must(r.Relay.PlanSweep(r.t.Context(), true)), held.Expire)
	testkit.Equal(r.t, "items after a held sweep", r.totals(), before)
	testkit.Equal(r.t, "receipt of a held sweep", s, relay.SweepResult{At: s.At})
	return held
}

func (r *rig) recordClockJump() {
	r.t.Helper()
	testkit.Succeeds(r.t, "suspect the clock", r.Relay.SuspectClock(r.t.Context(), "it moved by 960h"))
}

func (r *rig) status() relay.Status {
	r.t.Helper()
	s, err := r.Relay.Status(r.t.Context())
	testkit.Succeeds(r.t, "status", err)
	return s
}

func (r *rig) ops() string {
	r.t.Helper()
	var kinds []string
	for _, op := range r.log("") {
		if op.Op != "rotate-epoch" {
			kinds = append(kinds, op.Op)
		}
	}
	return strings.Join(kinds, " ")
}

// A sweep after a jump is held if it would expire any item.
//
//test:slow
func TestASweepAfterAClockJumpIsHeld(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name              string
		suspect           bool
		expiring, lasting int
		held              bool
	}{
		{"101 of 200", true, 101, 99, true},
		{"all of 101", true, 101, 0, true},
		{"exactly half", true, 110, 110, true},
		{"the only item", true, 1, 0, true},
		{"1 of 151", true, 1, 150, true},
		{"none of 150", true, 0, 150, false},
		{"no jump, one item", false, 1, 0, false},
		{"nothing at all", true, 0, 0, false},
		{"no jump", false, 150, 0, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			r := newRig(t)
			alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
			r.queueMail(alpha, beta, tt.expiring, tt.lasting)
			r.Clock.Advance(40 * day)
			testkit.Succeeds(t, "beat", r.Relay.WriteHeartbeat(t.Context()))
			if tt.suspect {
				r.recordClockJump()
				testkit.Equal(t, "shown", r.status().Clock.Why, "it moved by 960h")
				testkit.Equal(t, "problems before a sweep is held", len(r.status().Problems), 0)
			}
			if !tt.held {
				testkit.Equal(t, "expired", r.sweep().Expired.Envelopes, int64(tt.expiring))
				if tt.suspect {
					testkit.Equal(t, "suspected after", r.status().Clock != nil, true)
					r.Clock.Advance(time.Hour)
					r.sweep()
				}
				testkit.Equal(t, "suspected after", r.status().Clock != nil, false)
				r.queueMail(alpha, beta, 150, 0)
				r.Clock.Advance(15 * day)
				r.sweep() // not held, because the jump was cleared
				testkit.Equal(t, "left", len(r.queue(beta)), tt.lasting)
				return
			}
			held := r.wantHeldSweep()
			testkit.Equal(t, "count", fmt.Sprint(held.Expire, " of ", held.Of), fmt.Sprint(tt.expiring, " of ", tt.expiring+tt.lasting))
			testkit.Equal(t, "until", held.Until, r.Clock.Now().Add(time.Hour))
			s := r.status()
			testkit.Equal(t, "problems", strings.Join(s.Problems, "|"), held.Error())
			testkit.Contains(t, "problem", held.Error(), fmt.Sprintf("%d of %s would expire after a clock jump", tt.expiring, display.Plural(tt.expiring+tt.lasting, "item")))
			testkit.Contains(t, "problem", held.Error(), "relay admin jobs run sweep --confirm")
			testkit.Equal(t, "shown", *s.Clock, relay.ClockStatus{Why: "it moved by 960h", Since: r.Clock.Now(), HeldUntil: held.Until, Expire: held.Expire, Of: held.Of})
			testkit.Equal(t, "log", r.ops(), "clock-jump sweep-held")
		})
	}
}

// newHeldSweepRig returns a rig whose sweep is held after a jump of 40 days, with 150 items
// due to expire.
func newHeldSweepRig(t *testing.T) (*rig, *wiretest.Host) {
	r := newRig(t)
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	r.queueMail(alpha, beta, 150, 20)
	r.Clock.Advance(40 * day)
	testkit.Succeeds(t, "beat", r.Relay.WriteHeartbeat(t.Context()))
	r.recordClockJump()
	r.wantHeldSweep()
	return r, beta
}

func TestAHeldSweepRunsAfterAnHour(t *testing.T) {
	t.Parallel()
	r, beta := newHeldSweepRig(t)
	for range 5 {
		r.Clock.Advance(10 * time.Minute)
		r.wantHeldSweep()
	}
	r.Clock.Advance(10*time.Minute - time.Millisecond)
	r.wantHeldSweep()
	r.Clock.Advance(time.Millisecond)
	testkit.Equal(t, "expired", r.sweep().Expired.Envelopes, 150)
	testkit.Equal(t, "left", len(r.queue(beta)), 20)
	testkit.Equal(t, "suspected", r.status().Clock != nil, false)
	testkit.Equal(t, "log", r.ops(), "clock-jump sweep-held clock-settled sweep")
}

func TestAHeldSweepRunsWhenConfirmed(t *testing.T) {
	t.Parallel()
	r, beta := newHeldSweepRig(t)
	s, err := r.Relay.SweepConfirmed(t.Context())
	testkit.Succeeds(t, "confirm", err)
	testkit.Equal(t, "expired", s.Expired.Envelopes, 150)
	testkit.Equal(t, "left", len(r.queue(beta)), 20)
	testkit.Equal(t, "problems", len(r.status().Problems), 0)
	testkit.Equal(t, "log", r.ops(), "clock-jump sweep-held sweep-confirmed sweep")
	_, err = r.Relay.SweepConfirmed(t.Context()) // without a jump, this is an ordinary sweep
	testkit.Succeeds(t, "confirm again", err)
	testkit.Equal(t, "log", r.ops(), "clock-jump sweep-held sweep-confirmed sweep")
}

func TestAHeldSweepIsHarmlessAfterTheClockIsSetBack(t *testing.T) {
	t.Parallel()
	r, beta := newHeldSweepRig(t)
	r.Clock.Advance(-40 * day)
	r.recordClockJump()
	testkit.Equal(t, "sweep", r.sweep().Expired, relay.ExpiredCounts{})
	testkit.Equal(t, "left", len(r.queue(beta)), 170)
	testkit.Equal(t, "problems", len(r.status().Problems), 0)
	r.Clock.Advance(time.Hour)
	r.sweep()
	testkit.Equal(t, "suspected", r.status().Clock != nil, false)
	testkit.Equal(t, "log", r.ops(), "clock-jump sweep-held clock-jump clock-settled")
}

// A restart does not change when a hold ends.
func TestAHoldSurvivesARestart(t *testing.T) {
	t.Parallel()
	r, beta := newHeldSweepRig(t)
	first := r.wantHeldSweep()
	r.Clock.Advance(5 * time.Minute)
	r.restart()
	testkit.Equal(t, "shown at once", r.status().Clock.HeldUntil, first.Until)
	testkit.Equal(t, "until", r.wantHeldSweep().Until, first.Until)
	r.Clock.Set(first.Until)
	testkit.Equal(t, "expired", r.sweep().Expired.Envelopes, 150)
	testkit.Equal(t, "left", len(r.queue(beta)), 20)
}

// A hold restarts if its start is in the future, the clock jumps again or its record is
// unreadable.
func TestHoldRestartsIfItsTimeIsInvalid(t *testing.T) {
	t.Parallel()
	r, _ := newHeldSweepRig(t)
	r.Clock.Advance(-9 * time.Minute) // too small to count as a jump
	testkit.Succeeds(t, "beat", r.Relay.WriteHeartbeat(t.Context()))
	testkit.Equal(t, "hold that starts in the future", r.wantHeldSweep().Until, r.Clock.Now().Add(time.Hour))
	r.Clock.Advance(day)
	r.recordClockJump()
	testkit.Equal(t, "after another jump", r.wantHeldSweep().Until, r.Clock.Now().Add(time.Hour))
	testkit.Succeeds(t, "corrupt the record", r.Store.Update(t.Context(), func(tx store.Tx) error { return tx.SetState("clock", []byte(`["?"]`)) }))
	held := r.wantHeldSweep()
	testkit.Equal(t, "a record that can't be read", held.Until, r.Clock.Now().Add(time.Hour))
	testkit.Contains(t, "why", held.Why, "is unreadable")
}

// A held sweep keeps old dedup rows, so that a wrong clock cannot make a delivered item look new.
func TestAHeldSweepKeepsDedupRows(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	it := relaytest.Mail(alpha, beta)
	r.pushed(alpha, it, "accepted")
	r.ack(beta, 1)
	r.queueMail(alpha, beta, 101, 0)
	r.Clock.Advance(40 * day)
	r.recordClockJump()
	r.wantHeldSweep()
	testkit.Equal(t, "known while held", r.dedup(alpha, it), true)
	_, err := r.Relay.SweepConfirmed(t.Context())
	testkit.Succeeds(t, "confirm", err)
	testkit.Equal(t, "known after", r.dedup(alpha, it), false)
}

// The jump must be stored at start-up, before a new heartbeat hides it.
func TestStartWithADistantHeartbeatRecordsAClockJump(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name    string
		away    time.Duration
		suspect bool
	}{
		{"an hour", time.Hour, false},
		{"7 days", 7 * day, false},
		{"over 7 days", 7*day + time.Millisecond, true},
		{"10 min ahead", -10 * time.Minute, false},
		{"over 10 min ahead", -10*time.Minute - time.Millisecond, true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			r := newRig(t)
			r.Clock.Advance(tt.away)
			r.restart()
			testkit.Equal(t, "suspected", r.status().Clock != nil, tt.suspect)
			r.restart()
			testkit.Equal(t, "after another start", r.status().Clock != nil, tt.suspect)
			r.sweep()
			testkit.Equal(t, "after a sweep of an empty store", r.status().Clock != nil, tt.suspect)
			r.Clock.Advance(time.Hour)
			r.sweep()
			testkit.Equal(t, "after an hour", r.status().Clock != nil, false)
		})
	}
	r := newRig(t)
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	r.queueMail(alpha, beta, 150, 0)
	r.Clock.Advance(40 * day)
	r.restart()
	held := r.wantHeldSweep()
	testkit.Contains(t, "why", held.Why, "heartbeat is 960h")
	var entry struct {
		Why       string
		Expire    int64     `json:"would_expire"`
		HeldSince time.Time `json:"held_since"`
	}
	testkit.Succeeds(t, "decode", json.Unmarshal(r.log("sweep-held")[0].Receipt, &entry))
	if entry.Why != held.Why || entry.Expire != 150 || !entry.HeldSince.Equal(r.Clock.Now()) {
		t.Errorf("line in the log: got %+v; want why, how many and since when", entry)
	}
}

// A jump that cannot be stored still holds the sweep in this process, and is stored once
// writes succeed again.
func TestClockJumpAppliesWhileTheStoreFails(t *testing.T) {
	t.Parallel()
	hook := &hookStore{}
	r := newRig(t, func(s *setup) { s.Wrap = hook.wrap })
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	r.queueMail(alpha, beta, 150, 0)
	r.Clock.Advance(40 * day)
	hook.failing.Store(true)
	if err := r.Relay.SuspectClock(t.Context(), "it moved"); err == nil {
		t.Error("suspect on a failing store: got nil; want its error")
	}
	until := r.wantHeldSweep().Until
	testkit.Equal(t, "shown", r.status().Clock.HeldUntil, until)
	r.Clock.Advance(10 * time.Minute)
	hook.failing.Store(false)
	testkit.Equal(t, "until", r.wantHeldSweep().Until, until)
	testkit.Succeeds(t, "beat", r.Relay.WriteHeartbeat(t.Context()))
	r.restart()
	testkit.Equal(t, "until, after a restart", r.wantHeldSweep().Until, until)
}

// A detached relay may lack the key for notices, and its heartbeat would make an old copy
// of the store look current.
func TestADetachedRelayNeitherSweepsNorBeats(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	r.pushed(alpha, relaytest.Mail(alpha, beta), "accepted")
	r.Clock.Advance(40 * day)
	d := relay.Detached(relay.Options{Store: r.Store, Limits: relay.DefaultLimits(), Now: r.Clock.Now})
	_, swept := d.Sweep(t.Context())
	_, confirmed := d.SweepConfirmed(t.Context())
	for i, err := range []error{swept, confirmed, d.WriteHeartbeat(t.Context())} {
		if !errors.Is(err, relay.ErrDetached) {
			t.Errorf("%d: got %v; want ErrDetached", i, err)
		}
	}
	testkit.Equal(t, "left", len(r.queue(beta)), 1)
}

// Dedup rows are kept after a clock jump even if no item would expire, so that a late retry
// of delivered mail is still a duplicate.
func TestClockJumpKeepsDedupRows(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	it := relaytest.Mail(alpha, beta)
	r.pushed(alpha, it, "accepted")
	r.ack(beta, 1)
	r.Clock.Advance(40 * day)
	testkit.Succeeds(t, "beat", r.Relay.WriteHeartbeat(t.Context()))
	r.recordClockJump()
	testkit.Equal(t, "pruned", r.sweep().Pruned, int64(0))
	testkit.Equal(t, "known", r.dedup(alpha, it), true)
	r.Clock.Advance(time.Hour)
	testkit.Equal(t, "pruned after an hour", r.sweep().Pruned, int64(1))
}
