package relay_test

import (
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

func (r *rig) wantPendingName(name string) {
	r.t.Helper()
	if list := r.pendingHosts(); len(list) != 1 || list[0].Name != name {
		r.t.Fatalf("got the pending hosts %+v; want only %s", list, name)
	}
}

// checkApprovalCoversOneName has a host ask one relay and the operator decide at another,
// which may be the same.
func checkApprovalCoversOneName(t *testing.T, asked, deciding *rig) {
	printer := wiretest.NewHost("printer")
	desk, server := withName(printer, "desk"), withName(printer, "server")
	asked.wantRefusedJoin(printer, "", wire.ReasonPending)
	asked.wantRefusedJoin(desk, "", wire.ReasonPending)
	deciding.wantPendingName("printer")
	deciding.approve(printer)

	asked.wantRefusedJoin(desk, "", wire.ReasonPending)
	_, err := asked.rotate(desk, wiretest.NewHost("desk"))
	refused(t, "rotate under the unseen name", err, relay.NotFound, "NOT_ENROLLED")
	deciding.wantPendingName("desk")
	deciding.approve(desk)
	testkit.Succeeds(t, "enrol under the second approved name", asked.join(withName(desk, "DESK"), "", ""))

	// An enrolled host keeps its access and its name while a rename waits.
	refused(t, "rename", asked.join(server, "", ""), relay.Forbidden, "DENIED")
	testkit.Equal(t, "name", asked.caller(desk).Name, "DESK")
	deciding.wantPendingName("server")
	deciding.approve(server)
	testkit.Succeeds(t, "enrol under the enrolled name", asked.join(desk, "", ""))
	testkit.Succeeds(t, "approved rename", asked.join(server, "", ""))
	testkit.Equal(t, "pending", len(deciding.pendingHosts()), 0)
	testkit.Succeeds(t, "enrol after a rotation", asked.join(asked.rotated(server), "", ""))
}

func TestApprovalCoversOneName(t *testing.T) {
	t.Parallel()
	r := newRig(t, withApproval)
	checkApprovalCoversOneName(t, r, r)
}

func TestApprovalCoversOneNameOnReplicas(t *testing.T) {
	a, b := twoReplicas(t, withApproval)
	checkApprovalCoversOneName(t, a, b)
}

// The host's entry expires after the operator has seen it, and comes back under another name.
func TestApprovalCoversTheNameInThePlan(t *testing.T) {
	t.Parallel()
	r := newRig(t, withApproval)
	printer := wiretest.NewHost("printer")
	desk := withName(printer, "desk")
	r.wantRefusedJoin(printer, "", wire.ReasonPending)
	r.Clock.Advance(25 * time.Hour)
	r.wantRefusedJoin(desk, "", wire.ReasonPending)
	r.wantPendingName("desk")
	_, err := r.Relay.Approve(t.Context(), []wire.PublicKey{printer.Pub()}, map[wire.PublicKey]string{printer.Pub(): "printer"}, operator)
	testkit.Succeeds(t, "approve", err)
	r.wantRefusedJoin(desk, "", wire.ReasonPending)
	testkit.Succeeds(t, "enrol under the name that was seen", r.join(printer, "", ""))
}

func TestAdvanceApprovalAndInviteCoverTheFirstName(t *testing.T) {
	t.Parallel()
	r := newRig(t, withApproval)
	approved, invited, token := wiretest.NewHost("laptop"), wiretest.NewHost("runner"), r.invite(1)
	r.approve(approved)
	for h, token := range map[*wiretest.Host]string{approved: "", invited: token} {
		testkit.Succeeds(t, "enrol", r.join(h, "", token))
		refused(t, "rename "+h.Name, r.join(withName(h, "desk"), "", token), relay.Forbidden, "DENIED")
		testkit.Succeeds(t, "enrol again", r.join(h, "", token))
	}
}

// The pending list flags a new key that uses a revoked host's name.
func TestNameOfARevokedHostIsInUse(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	stolen := withName(r.Enrol("laptop"), "printer")
	testkit.Succeeds(t, "rename", r.TryEnrol(stolen, ""))
	r.revoke(stolen)
	r.requireApproval(true)
	for _, name := range []string{"Laptop", "printer", "new"} {
		r.wantRefusedJoin(wiretest.NewHost(name), "", wire.ReasonPending)
	}
	list := r.pendingHosts()
	testkit.Equal(t, "pending", len(list), 3)
	for _, j := range list {
		testkit.Equal(t, j.Name+" is in use", j.NameInUse, j.Name != "new")
	}
}

// The result is the same from the index, without it, and after a restore has lost enrolments.
func TestApplicantsWithAName(t *testing.T) {
	t.Parallel()
	r := newRig(t, withApproval)
	backup := r.snapshot()
	want := func(step string, n int) {
		t.Helper()
		list := testkit.Must(store.View(t.Context(), r.Store, func(v store.Reader) ([]relay.JoinRequest, error) { return r.Relay.Applicants(v, "LAPTOP") }))
		testkit.Equal(t, step, len(list), n)
	}
	var hosts []*wiretest.Host
	for _, name := range []string{"laptop", "laptop", "Laptop", "desk"} {
		h := wiretest.NewHost(name)
		r.wantRefusedJoin(h, "", wire.ReasonPending)
		r.approve(h)
		hosts = append(hosts, h)
	}
	want("approved", 3)
	testkit.Succeeds(t, "enrol", r.join(hosts[0], "", ""))
	r.reject(hosts[1])
	want("one enrolled and one rejected", 1)
	testkit.Must(r.Relay.RotateEpoch(t.Context(), "ann", ""))
	want("in a new epoch", 1)
	r.restore(backup, withOldStore)
	want("after a restore", 2)
	r.wantRefusedJoin(wiretest.NewHost("laptop"), "", wire.ReasonPending)
	want("with a pending host", 3)
}
