package relay_test

import (
	"context"
	"encoding/json"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

func withApproval(s *setup) { s.RequireApproval = true }

// requireApproval restarts the relay with approval turned on or off.
func (r *rig) requireApproval(on bool) {
	r.RequireApproval = on
	r.restart()
}

// join tries to enrol from an address, with an invite unless token is "".
func (r *rig) join(h *wiretest.Host, addr, token string) error {
	challenge, err := r.Relay.Challenge(r.t.Context(), h.Name, h.Pub().String())
	if err != nil {
		return err
	}
	q := relaytest.EnrolRequest(h, challenge, "")
	q.Addr = addr
	if token != "" {
		q.Proof = testkit.Must(json.Marshal(wire.InviteProof{Token: token}))
	}
	return r.Relay.Enrol(context.Background(), q)
}

// wantRefusedJoin checks that h gets 403 DENIED with the given reason, and returns the text.
func (r *rig) wantRefusedJoin(h *wiretest.Host, token, reason string) string {
	r.t.Helper()
	e := refused(r.t, "enrol "+h.Name, r.join(h, "192.0.2.1", token), relay.Forbidden, "DENIED")
	testkit.Equal(r.t, "reason for "+h.Name, e.Reason, reason)
	if _, err := r.authenticate(h); err == nil {
		r.t.Errorf("%s was refused, but its signed request is accepted", h.Name)
	}
	return e.Text
}

func (r *rig) approve(h *wiretest.Host) {
	r.t.Helper()
	_, err := r.Relay.Approve(r.t.Context(), []wire.PublicKey{h.Pub()}, nil, operator)
	testkit.Succeeds(r.t, "approve "+h.Name, err)
}

func (r *rig) reject(h *wiretest.Host) {
	r.t.Helper()
	_, err := r.Relay.Reject(r.t.Context(), []wire.PublicKey{h.Pub()}, operator)
	testkit.Succeeds(r.t, "reject "+h.Name, err)
}

func (r *rig) pendingHosts() (list []relay.JoinRequest) {
	r.t.Helper()
	r.View(func(v store.Reader) (err error) { list, err = r.Relay.Pending(v); return err })
	return list
}

func TestUnknownHostWaitsForApproval(t *testing.T) {
	r := newRig(t, withApproval)
	h := wiretest.NewHost("laptop")
	testkit.Contains(t, "refusal", r.wantRefusedJoin(h, "", wire.ReasonPending), "hosts approve "+h.Pub().Fingerprint())
	r.restart()
	testkit.Equal(t, "pending after a restart", r.pendingHosts()[0], relay.JoinRequest{Key: h.Pub(), Fingerprint: h.Pub().Fingerprint(),
		Name: "laptop", State: relay.StatePending, Since: t0, LastSeen: t0, Address: "192.0.2.1"})

	dry := testkit.Must(r.Relay.Approve(t.Context(), []wire.PublicKey{h.Pub()}, nil, relay.Action{Actor: "ann", Dry: true}))
	testkit.Equal(t, "dry run", dry[0].Changed, true)
	testkit.Equal(t, "pending after a dry run", len(r.pendingHosts()), 1)
	r.wantRefusedJoin(h, "", wire.ReasonPending)

	r.approve(h)
	testkit.Equal(t, "pending after approval", len(r.pendingHosts()), 0)
	testkit.Succeeds(t, "enrol", r.join(h, "", ""))
	testkit.Equal(t, "authorized by", r.caller(h).AuthorizedBy, "approval")
}

func TestRejectionLastsUntilApproval(t *testing.T) {
	r := newRig(t, withApproval)
	h, other := wiretest.NewHost("laptop"), wiretest.NewHost("other")
	r.wantRefusedJoin(h, "", wire.ReasonPending)
	r.reject(h)
	r.wantRefusedJoin(h, r.invite(1), wire.ReasonRejected)
	testkit.Equal(t, "pending", len(r.pendingHosts()), 0)
	testkit.Equal(t, "invite", r.onlyInvite().Uses, 0)
	r.requireApproval(false)
	r.wantRefusedJoin(h, "", wire.ReasonRejected)
	r.requireApproval(true)
	r.approve(h)
	testkit.Succeeds(t, "enrol", r.join(h, "", ""))

	both := []wire.PublicKey{other.Pub(), h.Pub()}
	_, err := r.Relay.Reject(t.Context(), both, operator)
	refused(t, "reject an enrolled host", err, relay.Conflict, "ENROLLED")
	r.revoke(h)
	_, err = r.Relay.Approve(t.Context(), both, nil, operator)
	refused(t, "approve a revoked host", err, relay.Conflict, "REVOKED")
	refused(t, "enrol a revoked host", r.join(h, "", r.invite(1)), relay.Forbidden, "REVOKED")
	r.wantRefusedJoin(other, "", wire.ReasonPending) // neither failed call changed it
}

func TestApprovalFollowsRotation(t *testing.T) {
	r := newRig(t, withApproval)
	h := wiretest.NewHost("laptop")
	r.approve(h)
	next := r.rotated(h) // before it has enrolled
	refused(t, "the old key", r.join(h, "", ""), relay.Forbidden, "REVOKED")
	testkit.Succeeds(t, "the new key", r.join(next, "", ""))

	rejected := wiretest.NewHost("laptop")
	r.reject(rejected)
	_, err := r.rotate(next, rejected)
	refused(t, "rotate to a rejected key", err, relay.BadRequest, "DENIED")
}

func TestRotationAdmitsNoUnapprovedHost(t *testing.T) {
	r := newRig(t, withApproval)
	member, unknown, next := wiretest.NewHost("laptop"), wiretest.NewHost("laptop"), wiretest.NewHost("laptop")
	r.approve(member)
	testkit.Succeeds(t, "enrol", r.join(member, "", ""))
	r.wantRefusedJoin(unknown, "", wire.ReasonPending)
	testkit.Equal(t, "name in use", r.pendingHosts()[0].NameInUse, true)
	_, err := r.rotate(unknown, next)
	refused(t, "rotate a pending key", err, relay.NotFound, "NOT_ENROLLED")
	record := wire.MakeRotation(unknown.Key, member.Key, member.Name, member.Enc.Public(), r.Clock.Now())
	testkit.Succeeds(t, "publish", r.Relay.PublishRotations(t.Context(), r.caller(member), [][]byte{record}))
	r.wantRefusedJoin(unknown, "", wire.ReasonPending)
	r.wantRefusedJoin(next, "", wire.ReasonPending)
}

func TestAdmittedHostsReturnAfterRestore(t *testing.T) {
	for _, source := range restoreSources[:3] {
		t.Run(source, func(t *testing.T) {
			r := newRig(t)
			backup := r.snapshot()
			early, revoked := r.Enrol("early"), r.Enrol("revoked")
			r.requireApproval(true)
			testkit.Succeeds(t, "enrol again", r.join(early, "", ""))
			approved, invited, rejected := wiretest.NewHost("approved"), wiretest.NewHost("invited"), wiretest.NewHost("rejected")
			r.approve(approved)
			r.reject(rejected)
			testkit.Succeeds(t, "enrol", r.join(invited, "", r.invite(1)))
			rotated := r.rotated(invited)
			r.revoke(revoked)

			r.restore(backup, source)
			for _, h := range []*wiretest.Host{early, approved, rotated} {
				testkit.Succeeds(t, "enrol "+h.Name, r.join(h, "", ""))
			}
			for _, h := range []*wiretest.Host{revoked, invited} {
				refused(t, "enrol "+h.Name, r.join(h, "", ""), relay.Forbidden, "REVOKED")
			}
			r.wantRefusedJoin(rejected, "", wire.ReasonRejected)
		})
	}
}

func TestPendingListIsBounded(t *testing.T) {
	var updates atomic.Int64
	r := newRig(t, withApproval, func(s *setup) {
		s.Wrap = (&hookStore{beforeUpdate: func() { updates.Add(1) }}).wrap
	})
	mine := wiretest.NewHost("mine")
	r.wantRefusedJoin(mine, "", wire.ReasonPending)
	updates.Store(0)
	for range 20 {
		r.Clock.Advance(time.Minute)
		r.wantRefusedJoin(mine, "", wire.ReasonPending)
	}
	testkit.Equal(t, "transactions for retries", updates.Load(), 0)

	for i := range 520 {
		refused(t, "flood", r.join(wiretest.NewHost(fmt.Sprint("flood", i)), "198.51.100.7", ""), relay.Forbidden, "DENIED")
	}
	testkit.Equal(t, "transactions for the flood", updates.Load(), 30)
	list := r.pendingHosts()
	testkit.Equal(t, "pending", len(list), 500)
	testkit.Equal(t, "oldest", list[0].Key, mine.Pub())

	r.Clock.Advance(23 * time.Hour)
	r.wantRefusedJoin(mine, "", wire.ReasonPending)
	r.Clock.Advance(time.Hour)
	testkit.Equal(t, "pending after a day", len(r.pendingHosts()), 1)
	r.restart()
	testkit.Equal(t, "pending after a restart", len(r.pendingHosts()), 1)
}

func TestApprovalOnAFullDisk(t *testing.T) {
	r := newRig(t, withApproval)
	token, h := r.invite(1), wiretest.NewHost("laptop")
	r.full.Store(true)
	r.restart()
	r.wantRefusedJoin(h, "", wire.ReasonPending)
	testkit.Equal(t, "pending", len(r.pendingHosts()), 1)
	refused(t, "enrol", r.join(h, "", token), relay.Unavailable, "STORE_FULL")
	testkit.Equal(t, "uses", r.onlyInvite().Uses, 0)
	r.reject(h)
}
