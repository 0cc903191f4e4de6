package relay_test

import (
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

func (r *rig) forget(h *wiretest.Host) (problem string) {
	return testkit.Must(r.Relay.ForgetHosts(r.t.Context(), []wire.PublicKey{h.Pub()}, time.Time{}, operator))[0].Problem
}

func TestForgetKeepsNumbersAndDedup(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	ann, bob := r.Enrol("ann"), r.Enrol("bob")
	received, sent := relaytest.Mail(bob, ann), relaytest.Mail(ann, bob)
	r.pushed(bob, received, "accepted")
	r.pushed(ann, sent, "accepted")
	ann = r.rotated(ann)
	r.encKey(ann)
	testkit.Succeeds(t, "publish", r.publish(ann, t0, bob))
	testkit.Equal(t, "with mail", r.forget(ann), relay.ProblemHasMail)
	r.ack(ann, 1)
	testkit.Equal(t, "idle", r.forget(ann), "")
	testkit.Equal(t, "again", r.forget(ann), relay.ProblemNotEnrolled)
	testkit.Equal(t, "enrolments", r.totals().Enrolments, 1)
	testkit.Succeeds(t, "heartbeat", r.Relay.WriteHeartbeat(t.Context()))
	known, _ := r.lastSeen(ann)
	testkit.Equal(t, "last seen", known, "never")
	r.pushed(bob, relaytest.Mail(bob, ann), "rejected:target not enrolled")

	testkit.Succeeds(t, "enrol again", r.TryEnrol(ann, ""))
	received.Targets[0].Key = ann.Pub()
	r.pushed(bob, received, "duplicate")
	testkit.Equal(t, "next seq", r.pushed(bob, relaytest.Mail(bob, ann), "accepted").Targets[0].Seq, 2)
	testkit.Equal(t, "mail it had sent", len(r.queue(bob)), 1)
}

func TestForgetClearsNoRefusal(t *testing.T) {
	t.Parallel()
	r := newRig(t, withAccounts)
	revoked, denied, member := r.Enrol("revoked"), r.Enrol("denied"), r.Enrol("member", "acme")
	r.revoke(revoked)
	r.block(denied.Pub(), time.Time{}, operator)
	testkit.Equal(t, "revoked", r.forget(revoked), relay.ProblemRevoked)
	testkit.Equal(t, "others", r.forget(denied)+r.forget(member), "")
	r.blockAccount("acme")
	refused(t, "revoked", r.TryEnrol(revoked, ""), relay.Forbidden, "REVOKED")
	refused(t, "denied", r.TryEnrol(denied, ""), relay.Forbidden, "DENIED")
	refused(t, "member", r.TryEnrol(member, "", "other"), relay.Forbidden, "DENIED")
}

func TestForgetSkipsAHostThatCameBack(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	idle, back := r.Enrol("idle"), r.Enrol("back")
	r.Clock.Advance(100 * day)
	r.caller(back)
	list := testkit.Must(r.Relay.ForgetHosts(t.Context(), []wire.PublicKey{idle.Pub(), back.Pub(), r.Enrol("new").Pub()}, r.Clock.Now().Add(-90*day), operator))
	testkit.Equal(t, "idle", list[0].Done, true)
	testkit.Equal(t, "seen, in memory only", list[1].Problem, relay.ProblemSeen)
	testkit.Equal(t, "never seen, but new", list[2].Problem, relay.ProblemSeen)
}

func TestForgetAcrossRestores(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	gone, back, bob := r.Enrol("gone"), r.Enrol("back"), r.Enrol("bob")
	quota := store.Policy{Kind: "host-quota", Subject: gone.Pub().String(), Value: []byte("{}"), ChangedAt: t0}
	testkit.Succeeds(t, "set a policy", r.Store.Update(t.Context(), func(tx store.Tx) error { return tx.SetPolicy(quota) }))
	before := r.snapshot()
	r.pushed(bob, relaytest.Mail(bob, gone), "accepted")
	r.ack(gone, 1)
	gone = r.rotated(gone)
	testkit.Equal(t, "forget", r.forget(gone)+r.forget(back), "")
	testkit.Succeeds(t, "enrol again", r.TryEnrol(back, ""))

	r.restore(before, withOldStore)
	_, found := r.enrolment(gone)
	testkit.Equal(t, "the forgotten host is enrolled", found, false)
	_, found = r.enrolment(back)
	testkit.Equal(t, "the returned host is enrolled", found, true)
	testkit.Succeeds(t, "enrol after the restore", r.TryEnrol(gone, ""))
	r.View(func(v store.Reader) error {
		list, err := v.PoliciesOf(gone.Pub().String())
		testkit.Equal(t, "policies", len(list), 0)
		return err
	})
}
