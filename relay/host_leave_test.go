package relay_test

import (
	"fmt"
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

// leaveRequest returns a function that sends the same request to any relay.
func (r *rig) leaveRequest(h *wiretest.Host) func(to *rig) error {
	caller := relay.Caller{Enrolment: store.Enrolment{Key: h.Pub(), Name: h.Name}}
	challenge := testkit.Must(r.Relay.LeaveChallenge(r.t.Context(), caller))
	return func(to *rig) error { return to.Relay.Leave(r.t.Context(), caller, challenge) }
}

func (r *rig) tryLeave(h *wiretest.Host) error { return r.leaveRequest(h)(r) }

func (r *rig) leave(hosts ...*wiretest.Host) {
	r.t.Helper()
	for _, h := range hosts {
		testkit.Succeeds(r.t, "leave", r.tryLeave(h))
	}
}

func TestLeaveFreesTheNameAndKeepsMail(t *testing.T) {
	onEitherStore(t, func(t *testing.T, r *rig) {
		ann, bob := r.Enrol("ann", "acme"), r.Enrol("bob", "acme")
		r.pushed(ann, relaytest.Mail(ann, bob), "accepted")
		r.pushed(bob, relaytest.Mail(bob, ann), "accepted")
		refused(t, "with mail", r.tryLeave(ann), relay.Conflict, wire.CodeHasMail)
		r.ack(ann, r.queue(ann)[0].Seq)
		r.leave(ann)
		refused(t, "again", r.tryLeave(ann), relay.Unauthorized, "")
		testkit.Equal(t, "log entries", len(r.log("leave")), 1)
		r.Enrol("ann", "acme")
		testkit.Equal(t, "mail that it sent", len(r.queue(bob)), 1)

		done, err := r.Relay.RevokeStolen(t.Context(), ann.Pub(), operator)
		testkit.Succeeds(t, "revoke", err)
		testkit.Equal(t, "held", done.Held, 1)
		e, _ := r.enrolment(ann)
		testkit.Equal(t, "revoked host", e.Name+" "+e.Account, "ann acme")
		refused(t, "return", r.TryEnrol(ann, "", "other"), relay.Forbidden, "REVOKED")
		refused(t, "with held mail", r.tryLeave(bob), relay.Conflict, wire.CodeHasHeldMail)
		r.block(bob.Pub(), time.Time{}, operator)
		refused(t, "blocked", r.tryLeave(bob), relay.Unauthorized, "DENIED")
	}, withAccounts, limits(func(l *relay.Limits) { l.Enrolments = 2 }))
}

func checkLeaveReplays(t *testing.T, a, b *rig) {
	ann := a.Enrol("ann")
	a.pushed(ann, relaytest.Mail(ann, ann), "accepted")
	tooEarly := a.leaveRequest(ann)
	refused(t, "with mail", tooEarly(b), relay.Conflict, wire.CodeHasMail)
	a.ack(ann, a.queue(ann)[0].Seq)
	refused(t, "a refused request", tooEarly(a), relay.Unauthorized, "BAD_CHALLENGE")

	delayed, applied := a.leaveRequest(ann), a.leaveRequest(ann)
	testkit.Succeeds(t, "leave", applied(b))
	testkit.Succeeds(t, "return", a.TryEnrol(ann, ""))
	for _, to := range []*rig{a, b} {
		refused(t, "a delayed request", delayed(to), relay.Unauthorized, "BAD_CHALLENGE")
		refused(t, "an applied request", applied(to), relay.Unauthorized, "BAD_CHALLENGE")
	}
}

func TestLeaveCannotBeReplayed(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	checkLeaveReplays(t, r, r)
}

func TestLeaveCannotBeReplayedOnAReplica(t *testing.T) {
	a, b := twoReplicas(t)
	checkLeaveReplays(t, a, b)
}

// After a rollback, a request that was used looks like one that was not.
func TestReplicaRefusesALeaveFromBeforeItsStart(t *testing.T) {
	c := newCluster(t)
	earlier, later := c.start(), c.open()
	ann := earlier.Enrol("ann")
	request := earlier.leaveRequest(ann)
	later.Clock.Advance(time.Second)
	later.StartRelay()
	refused(t, "an earlier request", request(later), relay.Unauthorized, "BAD_CHALLENGE")
	later.Clock.Set(earlier.Clock.Now())
	testkit.Succeeds(t, "a new request after the clock was set back", later.tryLeave(ann))
}

func TestLeaveAndRotationEvadeNothing(t *testing.T) {
	onEitherStore(t, func(t *testing.T, r *rig) {
		published, first, bob := wiretest.NewHost("ann"), r.Enrol("ann", "acme"), r.Enrol("bob")
		r.publishChain(published, first)
		r.setQuota(relay.QuotaSubject{Host: first.Pub()}, relay.Quota{Items: 1})
		r.leave(first)
		successor := r.Enrol("ann", "acme")
		ann := wiretest.NewHost("ann")
		testkit.Must(r.Relay.Rotate(t.Context(), chain(first, ann)[0]))
		_, enrolled := r.enrolment(ann)
		testkit.Equal(t, "enrolled by the rotation", enrolled, false)
		r.wantChain(published, first, ann)
		_, err := r.rotate(ann, wiretest.NewHost("ann"))
		refused(t, "second rotation", err, relay.TooMany, "ROTATION_LIMIT")

		r.leave(successor)
		testkit.Succeeds(t, "return", r.TryEnrol(ann, ""))
		e, _ := r.enrolment(ann)
		testkit.Equal(t, "account", e.Account, "acme")
		r.fillQueue(bob, ann)
		testkit.Equal(t, "items within the quota", r.usage(ann).Items, 1)
		r.ack(ann, r.queue(ann)[0].Seq)
		r.leave(ann)
		r.block(first.Pub(), time.Time{}, operator)
		refused(t, "blocked by a former key", r.TryEnrol(ann, ""), relay.Forbidden, "DENIED")
		r.purge("acme")
		refused(t, "purged", r.TryEnrol(successor, "", "other"), relay.Forbidden, "REVOKED")
		testkit.Equal(t, "departures after the purge", r.countDepartures(), 0)
	}, withAccounts, limits(func(l *relay.Limits) { l.RotationsPerDay = 1 }))
}

func TestLeaveKeepsAnApprovalUntilForget(t *testing.T) {
	onEitherStore(t, func(t *testing.T, r *rig) {
		ann := wiretest.NewHost("ann")
		r.approve(ann)
		for range 2 {
			testkit.Succeeds(t, "enrol", r.TryEnrol(ann, ""))
			r.leave(ann)
		}
		renamed := *ann
		renamed.Name = "bob"
		r.wantRefusedJoin(&renamed, "", wire.ReasonPending)
		testkit.Equal(t, "forget", r.forget(ann), "")
		r.wantRefusedJoin(ann, "", wire.ReasonPending)
	}, withApproval)
}

// The store that forgets a host may have lost its approval.
//
//test:slow
func TestMergeEndsOnlyTheApprovalsOfForgottenHosts(t *testing.T) {
	onEitherStore(t, func(t *testing.T, r *rig) {
		open := newRig(t)
		open.Clock.Set(r.Clock.Now().Add(time.Minute))
		forgotten, left, approvedLater := open.Enrol("ann"), open.Enrol("bob"), open.Enrol("eve")
		r.approve(forgotten)
		r.approve(left)
		testkit.Equal(t, "forget", open.forget(forgotten)+open.forget(approvedLater), "")
		open.leave(left)
		r.Clock.Advance(2 * time.Minute)
		r.approve(approvedLater)

		r.restore(r.snapshot(), withOldStore, testkit.Must(open.Store.RevocationRecord(t.Context())))
		r.wantRefusedJoin(forgotten, "", wire.ReasonPending)
		testkit.Succeeds(t, "a host that left", r.TryEnrol(left, ""))
		testkit.Succeeds(t, "a host that was approved later", r.TryEnrol(approvedLater, ""))
	}, withApproval)
}

// The backup has mail that the host pulled before it left.
//
//test:slow
func TestLeaveSurvivesARestore(t *testing.T) {
	onRestoredStores(t, func(t *testing.T, r *rig, source string) {
		published, ann, bob := wiretest.NewHost("ann"), r.Enrol("ann", "acme"), r.Enrol("bob")
		r.publishChain(published, ann)
		r.setQuota(relay.QuotaSubject{Account: "acme"}, relay.Quota{Items: 1})
		r.pushed(ann, relaytest.Mail(ann, bob), "accepted")
		r.pushed(bob, relaytest.Mail(bob, ann), "accepted")
		before := r.snapshot()
		r.ack(ann, r.queue(ann)[0].Seq)
		r.leave(ann)
		successor := r.Enrol("ann", "acme")
		r.restore(before, source)
		testkit.Succeeds(t, "the new holder of the name", r.TryEnrol(successor, "", "acme"))
		testkit.Equal(t, "the new holder's mail", r.queued(successor), "")
		r.pushed(bob, relaytest.Mail(bob, successor), "accepted")
		testkit.Equal(t, "mail that it sent", len(r.queue(bob)), 1)
		r.wantChain(published, ann)
		refused(t, "a return", r.TryEnrol(ann, "", "acme"), relay.Conflict, "NAME_TAKEN")
		testkit.Equal(t, "mail that waits for it", r.usage(ann).Items, 1)
		testkit.Equal(t, "purged items", r.purge("acme").Received, 2)
	}, withAccounts)
}

func (r *rig) countDepartures() (n int) {
	r.View(func(v store.Reader) error {
		return v.Policies(state.PolicyLeft, "", func(store.Policy) bool { n++; return true })
	})
	return n
}

//test:slow
func TestSweepPrunesOldDepartures(t *testing.T) {
	onClockedStores(t, withAccounts, func(t *testing.T, r, _ *rig) {
		swept, approved, removed := r.Enrol("swept"), r.admitted("approved"), r.Enrol("removed")
		r.forget(removed)
		r.serveFor(45 * time.Minute)
		r.sweepForgets("when due", 2)
		idle, sender, trusted, limited, bob := r.Enrol("idle"), r.Enrol("sender"), r.Enrol("trusted"), r.Enrol("limited"), r.Enrol("bob")
		r.pushed(bob, relaytest.Mail(bob, idle), "accepted")
		r.ack(idle, r.queue(idle)[0].Seq)
		r.pushed(sender, relaytest.Mail(sender, bob), "accepted")
		testkit.Succeeds(t, "publish", r.publish(bob, r.Clock.Now(), trusted))
		r.setQuota(relay.QuotaSubject{Host: limited.Pub()}, relay.Quota{Items: 1})
		r.leave(idle, sender, trusted, limited)
		testkit.NoError(t, r.Options.Store.Update(t.Context(), func(tx store.Tx) error {
			for i := range store.KeepDepartures {
				later := store.Policy{Kind: state.PolicyForgotten, Subject: fmt.Sprint(i), Value: []byte(`{"routine":true}`), ChangedAt: r.Clock.Now().Add(time.Second)}
				if err := tx.SetPolicy(later); err != nil {
					return err
				}
			}
			return nil
		}))
		r.sweep()
		testkit.Equal(t, "departures", r.countDepartures(), 3)
		for _, h := range []*wiretest.Host{idle, swept} {
			_, err := r.Relay.RevokeHost(t.Context(), h.Pub(), operator)
			testkit.ErrorIs(t, "revoke "+h.Name, err, store.ErrNotFound)
		}
		r.revoke(approved)
		r.revoke(removed)
	})
}

func TestLeaveNeedsNoSessionUnlessTheIssuerDenied(t *testing.T) {
	onHostedStores(t, func(t *testing.T, r *rig) {
		expired, denied := r.Enrol("expired", credential("expired")), r.Enrol("denied", credential("denied"))
		r.denyBriefly(relay.SourceIssuer, byKey(denied))
		r.Clock.Advance(time.Hour)
		refused(t, "after its denial", r.tryLeave(denied), relay.Unauthorized, "SESSION_EXPIRED")
		r.leave(expired)
		r.denyBriefly(relay.SourceIssuer, relay.DenyEntry{ClientID: "expired"})
		_, err := r.rotate(expired, wiretest.NewHost("expired"))
		refused(t, "a rotation after a later denial", err, relay.BadRequest, "DENIED")
	})
}
