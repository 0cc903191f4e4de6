package relay_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// serve runs the jobs that delete by age, as often as the scheduler sweeps.
func (r *rig) serve(span time.Duration) {
	r.t.Helper()
	for end := r.Clock.Now().Add(span); ; r.Clock.Advance(relay.SweepEvery) {
		testkit.Succeeds(r.t, "beat", r.Relay.WriteHeartbeat(r.t.Context()))
		testkit.Must(r.Relay.PruneDenials(r.t.Context()))
		if _, err := r.Relay.Sweep(r.t.Context()); !errors.As(err, new(*relay.HeldSweepError)) {
			testkit.Succeeds(r.t, "sweep", err)
		}
		if !r.Clock.Now().Before(end) {
			return
		}
	}
}

// restoreInPlace replaces a stopped relay's store with a restored copy of itself.
func (r *rig) restoreInPlace(keepReplaced bool) {
	r.t.Helper()
	r.Stop()
	path, replaced := filepath.Join(r.Dir, "relay.db"), ""
	if keepReplaced {
		replaced = filepath.Join(r.t.TempDir(), "relay.db")
		testkit.Succeeds(r.t, "copy the store", os.WriteFile(replaced, testkit.Must(os.ReadFile(path)), 0o600))
	}
	testkit.Must(sqlite.PrepareRestore(r.t.Context(), path, replaced, sqlite.RestoreOptions{Epoch: "5c1e0f0a-3b52-4f6e-8d1c-7a9b2e4d6f80", At: r.Clock.Now()}))
	r.Start()
}

// afterJump lists what can be the first to use a store after the clock has moved.
var afterJump = []struct {
	name string
	do   func(*rig)
}{
	{"running relay", (*rig).recordClockJump},
	{"start", (*rig).restart},
	{"restore", func(r *rig) { r.restoreInPlace(true) }},
	{"restore of a lost store", func(r *rig) { r.restoreInPlace(false) }},
	{"rekey", func(r *rig) {
		key := testkit.Must(wire.GenerateKey())
		testkit.Must(r.Store.Rekey(r.t.Context(), r.Key.Public(), key, r.Clock.Now(), "ann", "a test", nil))
		r.Key = key
		r.restart()
	}},
	{"epoch rotation", func(r *rig) {
		stopped := relay.Detached(relay.Options{Store: r.Store, Limits: r.Limits, Now: r.Clock.Now})
		testkit.Must(stopped.RotateEpoch(r.t.Context(), "ann", "a test"))
		r.restart()
	}},
}

// After a jump, nothing is deleted until the relay has run for an hour without a break.
// Expiry then resumes by itself.
//
//test:slow
func TestClockJumpsPostponeDeletion(t *testing.T) {
	t.Parallel()
	for seed := range 48 {
		rnd := rand.New(rand.NewPCG(uint64(seed), 0))
		pick := func(choices ...int) int { return choices[rnd.IntN(len(choices))] }
		days, expiring, lasting := pick(1, 3, 14, 90), pick(0, 1, 2, 50, 100, 101), pick(0, 0, 1, 120)
		retention := time.Duration(days) * day
		// The shortest jump expires nothing in the first sweep, and everything in the third.
		jump := retention + []time.Duration{-15 * time.Minute, time.Second, 8 * day, 3650 * day}[rnd.IntN(4)]
		first, second := afterJump[seed%len(afterJump)], afterJump[rnd.IntN(len(afterJump))]
		downtime, hold, corrected := time.Duration(pick(0, 11, 120))*time.Minute, rnd.IntN(2) == 0, rnd.IntN(2) == 0
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			t.Logf("%d+%d items, retention %s, jump %s, %s, downtime %s, %s", expiring, lasting, retention, jump, first.name, downtime, second.name)
			r := newRig(t, limits(func(l *relay.Limits) { l.RetentionDays = int64(days) }))
			alpha, beta, gamma := r.Enrol("alpha"), r.Enrol("beta"), r.Enrol("gamma")
			delivered := relaytest.Mail(alpha, gamma)
			r.pushed(alpha, delivered, "accepted")
			r.ack(gamma, 1)
			r.queueMail(alpha, beta, expiring, lasting)
			if hold && expiring > 0 {
				testkit.Succeeds(t, "hold", r.Store.Update(t.Context(), func(tx store.Tx) error {
					return tx.Hold(beta.Pub(), 1, r.Clock.Now(), "ann", "a test")
				}))
			}
			testkit.Must(r.Relay.Block(t.Context(), gamma.Pub(), t0.Add(5*time.Hour), operator))
			wantKept := func(when string) {
				t.Helper()
				testkit.Equal(t, when+": items", r.totals().Items, int64(expiring+lasting))
				testkit.Equal(t, when+": dedup row", r.dedup(alpha, delivered), true)
				testkit.Succeeds(t, when+": block", r.Store.View(t.Context(), func(v store.Reader) error {
					_, err := v.Denied(gamma.Pub().Fingerprint(), "", t0)
					return err
				}))
			}

			r.Clock.Advance(jump)
			first.do(r)
			r.serve(50 * time.Minute)
			wantKept("after the jump")
			if downtime > 0 {
				r.Clock.Advance(downtime)
				second.do(r)
				r.serve(50 * time.Minute)
				wantKept("after downtime")
			}
			if corrected {
				r.Clock.Set(t0.Add(4 * time.Hour))
				r.restart()
			}
			r.serve(80 * time.Minute)
			testkit.Equal(t, "suspected in the end", r.status().Clock != nil, false)
			if corrected {
				wantKept("with a corrected clock")
			} else {
				testkit.Equal(t, "mail left", len(r.queue(beta)), lasting)
			}
			r.restart()
			testkit.Equal(t, "suspected at the next start", r.status().Clock != nil, false)
		})
	}
}

// Downtime of less than half the retention period is not a jump, whatever follows it.
func TestCorrectClockExpiresMailOnTime(t *testing.T) {
	t.Parallel()
	for _, start := range afterJump[1:] {
		t.Run(start.name, func(t *testing.T) {
			t.Parallel()
			r := newRig(t)
			alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
			r.queueMail(alpha, beta, 1, 0)
			r.Clock.Advance(10 * day)
			testkit.Succeeds(t, "beat", r.Relay.WriteHeartbeat(t.Context()))
			r.Clock.Advance(4 * day)
			start.do(r)
			testkit.Equal(t, "expired", r.sweep().Expired.Envelopes, 1)
		})
	}
}

func TestHeartbeatSavesAnUnsavedClockJump(t *testing.T) {
	t.Parallel()
	hook := &hookStore{}
	r := newRig(t, func(s *setup) { s.Wrap = hook.wrap })
	r.queueMail(r.Enrol("alpha"), r.Enrol("beta"), 1, 0)
	r.Clock.Advance(40 * day)
	hook.failing.Store(true)
	testkit.Equal(t, "stored", r.Relay.SuspectClock(t.Context(), "it moved") == nil, false)
	hook.failing.Store(false)
	testkit.Succeeds(t, "beat", r.Relay.WriteHeartbeat(t.Context()))
	r.restart()
	r.wantHeldSweep()
}

func TestReplicasKeepMailAndDenialsAfterAClockJump(t *testing.T) {
	a, b := twoReplicas(t, func(s *setup) { s.StoreNow = testkit.NewClock(time.Now().Add(-41 * day)).Now })
	testkit.Must(a.Relay.SweepConfirmed(t.Context())) // the start on an old store counted as a jump
	a.Clock.Advance(-40 * day)
	then, beta := a.Clock.Now(), a.Enrol("beta")
	a.queueMail(a.Enrol("alpha"), beta, 1, 0)
	testkit.Succeeds(t, "deny", a.shared.Update(t.Context(), func(tx store.Tx) error {
		return tx.AddDenial(store.Denial{HostFP: beta.Pub().Fingerprint(), Reason: "a test", Source: "operator", AddedAt: then, Until: then.Add(day)})
	}))
	a.ageHeartbeat(40 * day)
	a.Clock.Advance(40 * day)

	testkit.Equal(t, "denials pruned before a heartbeat", testkit.Must(b.Relay.PruneDenials(t.Context())), 0)
	testkit.Equal(t, "held until", b.wantHeldSweep().Until, a.wantHeldSweep().Until)
	testkit.Equal(t, "expired", testkit.Must(a.Relay.SweepConfirmed(t.Context())).Expired.Envelopes, 1)
	testkit.Equal(t, "denials pruned after confirmation", testkit.Must(b.Relay.PruneDenials(t.Context())), 1)
}

// A scheduled backup is due right after a jump, so it has a heartbeat from the wrong clock.
func TestBackupTakenDuringAHoldIsStillHeld(t *testing.T) {
	t.Parallel()
	r, _ := newHeldSweepRig(t)
	r.Clock.Advance(2 * time.Hour)
	r.restoreInPlace(false)
	r.wantHeldSweep()

	r.Clock.Set(t0)
	r.restoreInPlace(false)
	r.serve(relay.SweepEvery)
	testkit.Equal(t, "suspected with a corrected clock", r.status().Clock != nil, false)
	testkit.Equal(t, "items", r.totals().Items, 170)
}
