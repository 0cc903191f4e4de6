package relay_test

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

const forgetAfter = 30 * time.Minute

// serveFor lets time pass with heartbeats, while the given hosts make requests.
func (r *rig) serveFor(d time.Duration, active ...*wiretest.Host) {
	r.t.Helper()
	const step = 90 * time.Second
	for ; d > 0; d -= step {
		r.Clock.Advance(min(d, step))
		for _, h := range active {
			r.caller(h)
		}
		testkit.Succeeds(r.t, "heartbeat", r.Relay.WriteHeartbeat(r.t.Context()))
	}
}

// sweepForgets checks a confirmed sweep and its dry run.
func (r *rig) sweepForgets(when string, want int) {
	r.t.Helper()
	r.Relay.SetForgetAfter(forgetAfter)
	testkit.Equal(r.t, "planned "+when, testkit.Must(r.Relay.PlanForget(r.t.Context(), true)), want)
	testkit.Equal(r.t, "forgotten "+when, testkit.Must(r.Relay.SweepConfirmed(r.t.Context())).Forgotten, int64(want))
}

// mayForget reports whether "hosts forget --not-seen" would forget h.
func (r *rig) mayForget(h *wiretest.Host) bool {
	since := r.Clock.Now().Add(-forgetAfter)
	return testkit.Must(r.Relay.ForgetHosts(r.t.Context(), []wire.PublicKey{h.Pub()}, since, relay.Action{Dry: true}))[0].Done
}

func TestSweepForgetsOnlyAbsentHosts(t *testing.T) {
	onClockedStores(t, withAccounts, func(t *testing.T, a, b *rig) {
		idle, active, back, renewing := a.Enrol("idle"), a.Enrol("active"), a.Enrol("back"), a.Enrol("renewing")
		a.pushed(active, relaytest.Mail(active, a.Enrol("has-mail")), "accepted")
		a.block(a.Enrol("blocked").Pub(), time.Time{}, operator)
		a.Enrol("member", "acme")
		a.blockAccount("acme")
		a.revoke(a.Enrol("revoked"))
		defer b.Relay.StartPoll(b.caller(a.Enrol("polling")), relay.PullQuery{Wait: time.Hour}).Close()
		b.serveFor(45*time.Minute, active)
		testkit.Equal(t, "forgotten by default", a.sweep().Forgotten, 0)

		b.Relay.SetForgetAfter(forgetAfter)
		b.caller(back)
		testkit.Succeeds(t, "renew", b.TryEnrol(renewing, ""))
		a.sweepForgets("when due", 1)
		a.View(func(v store.Reader) error {
			entry := string(testkit.Must(v.Log("forget", 0, 1))[0].Receipt)
			testkit.Equal(t, entry+" names the host", strings.Contains(entry, idle.Pub().Fingerprint()), true)
			return nil
		})
		b.sweepForgets("again", 0)
		testkit.Succeeds(t, "return", b.TryEnrol(idle, ""))
	})
}

// failingIssuer is a stubIssuer whose keys a test can make unavailable.
type failingIssuer struct {
	stubIssuer
	trouble string
}

func (i *failingIssuer) State() relay.IssuerState {
	return relay.IssuerState{Usable: true, Trouble: i.trouble}
}

func hostedWithBucket(s *setup) {
	s.Authority, s.RequireMerge = &failingIssuer{stubIssuer: stubIssuer{s.Now}}, true
}

func (r *rig) enrolForYears(name string) *wiretest.Host {
	return r.Enrol(name, session{Account: "acme", Client: name, For: 1000 * day}.proof())
}

//test:slow
func TestOutageIsNotAbsence(t *testing.T) {
	t.Parallel()
	for name, outage := range map[string]func(r *rig){
		"stopped":     func(r *rig) { r.Clock.Advance(100 * day); r.StartRelay() },
		"suspended":   func(r *rig) { r.Clock.Advance(50 * time.Minute) },
		"clock ahead": func(r *rig) { r.Clock.Advance(400 * day) },
		"clock behind, then corrected": func(r *rig) {
			r.Clock.Set(r.Clock.Now().Add(-400 * day))
			r.serveFor(time.Minute)
			r.Clock.Advance(400 * day)
		},
		"short stops": func(r *rig) {
			for range 45 {
				r.Clock.Advance(time.Minute)
				r.StartRelay()
				r.serveFor(time.Second)
			}
		},
		"awaiting a merge": func(r *rig) {
			testkit.NoError(r.t, r.Options.Store.Update(r.t.Context(), func(tx store.Tx) error { return relay.SetAwaitingMerge(tx, "a test") }))
			r.StartRelay()
			r.serveFor(45 * time.Minute)
		},
		"issuer down": func(r *rig) {
			r.Authority.(*failingIssuer).trouble = "connection refused"
			r.serveFor(45 * time.Minute)
			r.Authority.(*failingIssuer).trouble = ""
		},
		"new epoch": func(r *rig) {
			r.serveFor(45 * time.Minute)
			testkit.Must(r.Relay.RotateEpoch(r.t.Context(), "ann", "a snapshot"))
		},
	} {
		t.Run(name, func(t *testing.T) {
			onClockedStores(t, hostedWithBucket, func(t *testing.T, r, other *rig) {
				idle, active := r.enrolForYears("idle"), r.enrolForYears("active")
				left := r.enrolForYears("left")
				r.leave(left)
				outage(r)
				r.sweepForgets("after the outage", 0)
				// A replica also awaits a merge after a long pause.
				testkit.NoError(t, r.Relay.MergeAccess(t.Context(), func(store.Tx) (int, []string, error) { return 0, nil, nil }))
				r.serveFor(20*time.Minute, active)
				other.sweepForgets("too early", 0)
				testkit.Equal(t, "the operator may forget it too early", other.mayForget(idle) || other.mayForget(left), false)
				r.serveFor(25*time.Minute, active)
				testkit.Equal(t, "the operator may forget it when due", other.mayForget(idle) && other.mayForget(left), true)
				r.sweepForgets("when due", 2)
			})
		})
	}
}

func TestUnreachableRelayForgetsNobody(t *testing.T) {
	onClockedStores(t, hosted, func(t *testing.T, a, b *rig) {
		idle, active := a.enrolForYears("idle"), a.enrolForYears("active")
		a.serveFor(65 * time.Minute)
		a.sweepForgets("without any host", 0)
		testkit.Equal(t, "the operator may forget it", a.mayForget(idle), true)
		b.serveFor(5*time.Minute, active)
		a.sweepForgets("after the first host's return", 0)
		b.serveFor(40*time.Minute, active)
		a.sweepForgets("when due", 1)
	})
}

func TestRedeployedRelayStillForgets(t *testing.T) {
	onClockedStores(t, withAccounts, func(t *testing.T, r, _ *rig) {
		r.Enrol("idle")
		for _, want := range []int{0, 1} {
			r.Clock.Advance(11 * time.Minute) // long enough for a new epoch
			r.StartRelay()
			r.serveFor(22 * time.Minute)
			r.sweepForgets("after a deploy", want)
		}
	})
}

func TestRestoreIsNotAbsence(t *testing.T) {
	t.Parallel()
	for _, source := range []string{withOldStore, withRecord, withNothing} {
		r := newRig(t)
		working := r.Enrol("working")
		r.leave(r.Enrol("left"))
		r.serveFor(45 * time.Minute)
		backup := r.snapshot()
		r.serveFor(time.Minute, working)
		r.restore(backup, source)
		r.serveFor(20 * time.Minute)
		testkit.Equal(t, "the operator may forget it", r.mayForget(working), false)
		r.sweepForgets("after the restore", 0)
		r.serveFor(11 * time.Minute)
		r.sweepForgets("when due", 2)
	}
}

// An older release has recorded no outages, but its log has the restores.
func TestAbsenceBeforeAnUpgrade(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	idle := r.Enrol("idle")
	r.serveFor(45 * time.Minute)
	r.setState(state.Uptime, "null")
	testkit.Equal(t, "the operator may forget it", r.mayForget(idle), true)
	r.sweepForgets("after the upgrade", 0)
	testkit.NoError(t, r.Store.Update(t.Context(), func(tx store.Tx) error { return tx.AppendLog(r.Clock.Now(), "restore", []byte("{}")) }))
	testkit.Equal(t, "the operator may forget it after a restore", r.mayForget(idle), false)
}

func TestSnapshotIsNotAbsence(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	working := r.Enrol("working")
	snapshot := r.snapshot()
	r.serveFor(45*time.Minute, working)
	r.Stop()
	r.Dir = filepath.Dir(snapshot)
	r.OpenStore()
	r.Relay = relay.Detached(r.Options)
	testkit.Equal(t, "an offline command may forget it", r.mayForget(working), false)
	r.StartRelay()
	testkit.Equal(t, "the operator may forget it", r.mayForget(working), false)
	r.sweepForgets("after the rollback", 0)
}

// To the relay, a snapshot that has lost a host's requests looks like a long stop.
func TestLongStopRestartsTheSweepsCount(t *testing.T) {
	onClockedStores(t, withAccounts, func(t *testing.T, r, _ *rig) {
		r.Enrol("idle")
		r.serveFor(45 * time.Minute)
		r.Clock.Advance(2 * time.Hour)
		r.StartRelay()
		r.Relay.SetForgetAfter(80 * time.Minute)
		r.serveFor(65 * time.Minute)
		testkit.Equal(t, "forgotten too early", r.sweep().Forgotten, 0)
		r.serveFor(30 * time.Minute)
		testkit.Equal(t, "forgotten when due", r.sweep().Forgotten, 1)
	})
}

func TestBlockIsNotAbsence(t *testing.T) {
	onClockedStores(t, hosted, func(t *testing.T, a, b *rig) {
		active := a.enrolForYears("active")
		a.block(a.enrolForYears("timed").Pub(), a.Clock.Now().Add(45*time.Minute), operator)
		a.block(a.enrolForYears("lifted").Pub(), time.Time{}, operator)
		a.deny(relay.SourceIssuer, a.issueList(0, relay.DenyEntry{ClientID: a.enrolForYears("denied").Name}))
		a.Enrol("member", session{Account: "unpaid", Client: "member"}.proof())
		a.blockAccount("unpaid")
		a.enrolForYears("idle")
		a.serveFor(45*time.Minute, active)
		b.liftNewestDenial()
		b.liftNewestDenial()
		testkit.Must(b.Relay.UnblockAccount(t.Context(), "unpaid", operator))
		a.serveFor(20*time.Minute, active)
		a.sweepForgets("soon after the blocks", 1)
		a.serveFor(25*time.Minute, active)
		a.sweepForgets("when due", 4)
	})
}

func TestUnsavedRequestsAreNotAbsence(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.serveFor(55*time.Minute, r.Enrol("working")) // only the first request is saved
	r.restart()
	r.serveFor(5 * time.Minute)
	r.sweepForgets("after a restart", 0)
}

//test:slow
func TestSweepForgetsInBatches(t *testing.T) {
	onClockedStores(t, withAccounts, func(t *testing.T, r, _ *rig) {
		testkit.NoError(t, r.Options.Store.Update(t.Context(), func(tx store.Tx) (err error) {
			for i := range 1003 {
				name := fmt.Sprint("host-", i)
				err = errors.Join(err, tx.PutEnrolment(store.Enrolment{Key: wire.Hash([]byte(name)), Name: name, AuthorizedBy: "host-key", EnrolledAt: r.Clock.Now()}))
			}
			return err
		}))
		r.serveFor(45 * time.Minute)
		r.sweepForgets("first", 1003)
		r.sweepForgets("next", 0)
	})
}
