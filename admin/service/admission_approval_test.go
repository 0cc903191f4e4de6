package service_test

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/internal/admintest"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

var byAnn = admin.Action{Actor: "ann", Reason: "a test"}

func newApprovalRig(t *testing.T) *rig {
	return newRigWithRelay(t, func(o *relay.Options) { o.RequireApproval = true }, withIdleDispatcher, withoutSchedules)
}

// apply adds a new host to the pending list.
func (r *rig) apply(name string) wire.PublicKey {
	r.T.Helper()
	h := wiretest.NewHost(name)
	err := r.Enrol(h, name)
	if e, ok := errors.AsType[*relay.Error](err); !ok || e.Reason != wire.ReasonPending {
		r.T.Fatalf("enrol %s: got %v; want it pending", name, err)
	}
	return h.Pub()
}

func TestApproveResolvesHosts(t *testing.T) {
	r := newApprovalRig(t)
	r.enrol("server")
	laptop, unknownHost := r.apply("Laptop"), key("stranger")
	r.apply("server")
	r.apply(laptop.Fingerprint())
	r.apply(unknownHost.Fingerprint())
	for _, c := range []struct {
		host string
		want wire.PublicKey
		err  error
	}{
		{"laptop", laptop, nil},
		{laptop.Fingerprint(), laptop, nil},
		{unknownHost.String(), unknownHost, nil},
		{unknownHost.Fingerprint(), wire.PublicKey{}, errkind.ErrNotFound},
		{"server", wire.PublicKey{}, errkind.ErrBadRequest},
		{"\x1b[2J", wire.PublicKey{}, errkind.ErrBadRequest},
	} {
		res, err := r.Approve(t.Context(), admin.ApprovalAction{Action: byAnn, Hosts: []string{c.host, c.host}, DryRun: true})
		if !errors.Is(err, c.err) || err == nil && (len(res.Hosts) != 1 || res.Hosts[0].Key != c.want) {
			t.Errorf("%q: got %+v, %v; want %s, %v", c.host, res, err, c.want, c.err)
		}
	}
}

func TestJoinRequestsInPages(t *testing.T) {
	r := newApprovalRig(t)
	var rejected []string
	for i := range 520 { // more than one batch of policies
		rejected = append(rejected, key(fmt.Sprint(i)).String())
	}
	for hosts := range slices.Chunk(rejected, relay.MaxItems) {
		if _, err := r.Reject(t.Context(), admin.ApprovalAction{Action: byAnn, Hosts: hosts}); err != nil {
			t.Fatal(err)
		}
	}
	for range 7 {
		r.apply("runner")
	}
	for _, c := range []struct {
		state       string
		limit, want int
	}{{"", 2, 7}, {relay.StateRejected, 100, 520}, {relay.StateApproved, 1, 0}} {
		var keys []string
		f := admin.JoinFilter{Paging: admin.Paging{Limit: c.limit}, State: c.state}
		for more := true; more; more = f.After != "" {
			page, err := r.JoinRequests(t.Context(), f)
			testkit.NoError(t, err)
			for _, j := range page.Items {
				keys = append(keys, j.Key.String())
			}
			f.After = page.Next
		}
		if distinct := slices.Compact(slices.Sorted(slices.Values(keys))); len(keys) != c.want || len(distinct) != c.want {
			t.Errorf("state %q: got %d rows of %d keys; want %d", c.state, len(keys), len(distinct), c.want)
		}
	}
}

func TestCreateInviteRefusesBadLifetimes(t *testing.T) {
	r := newApprovalRig(t)
	for _, seconds := range []int64{-1, math.MinInt64, math.MaxInt64, 1<<55 + 3600} {
		if _, err := r.CreateInvite(t.Context(), admin.CreateInviteAction{Action: byAnn, ExpiresIn: seconds}); admin.Kind(err) != "BAD_REQUEST" {
			t.Errorf("%d seconds: got %v; want a bad request", seconds, err)
		}
	}
}

func TestPendingHostsAlertOnce(t *testing.T) {
	r := newApprovalRig(t)
	r.apply("first")
	r.monitor()
	r.wantAlerts(t, "the first host", "enrolment-pending: a host is waiting for approval")
	r.Clock.Advance(time.Hour)
	r.apply("second")
	r.monitor()
	r.wantAlerts(t, "the second host")
	if s, err := r.Status(t.Context()); err != nil || s.Pending != 2 {
		t.Errorf("status: got %d pending hosts, %v; want 2", s.Pending, err)
	}
}

func TestBadActionMatchesBothSentinels(t *testing.T) {
	_, err := newApprovalRig(t).CreateInvite(t.Context(), admin.CreateInviteAction{Action: byAnn, Uses: -1})
	if !errors.Is(err, errkind.ErrBadRequest) || !errors.Is(err, relay.ErrBadAction) {
		t.Errorf("got %v; want it to match errkind.ErrBadRequest and the relay's own error", err)
	}
}

func TestApproveByNameCountsEveryCandidate(t *testing.T) {
	r := newApprovalRig(t)
	approve := func(host string) error {
		_, err := r.Approve(t.Context(), admin.ApprovalAction{Action: byAnn, Hosts: []string{host}})
		return err
	}
	approved := r.apply("approved")
	r.enrol("revoked")
	_, err := r.Revoke(t.Context(), admin.HostAction{Action: byAnn, Key: key("revoked")})
	testkit.NoError(t, err, approve("approved"))

	renamed := wiretest.NewHost("former")
	testkit.NoError(t, approve(renamed.Pub().String()), r.Enrol(renamed, "former"))
	if r.Enrol(renamed, "later") == nil {
		t.Fatal("a host was renamed without approval")
	}
	testkit.NoError(t, approve("later"), r.Enrol(renamed, "later"))

	for name, other := range map[string]wire.PublicKey{"approved": approved, "revoked": key("revoked"), "former": renamed.Pub()} {
		pending := r.apply(name)
		err := approve(name)
		if !errors.Is(err, errkind.ErrBadRequest) || !strings.Contains(err.Error(), pending.Fingerprint()) || !strings.Contains(err.Error(), other.Fingerprint()) {
			t.Errorf("%s: got %v; want a refusal that names both keys", name, err)
		}
		testkit.NoError(t, approve(pending.Fingerprint()))
	}
}

func TestRunJobsFinishesTheApprovalBackfill(t *testing.T) {
	t.Parallel()
	const hosts = 2*relay.MaxItems + 1
	r := newRigWithRelay(t, func(o *relay.Options) {
		var enrolled []store.Enrolment
		for i := range hosts {
			enrolled = append(enrolled, store.Enrolment{Key: key(fmt.Sprint(i)), Name: "host"})
		}
		admintest.AddHosts(t, o.Store, o.Now(), enrolled...)
		o.RequireApproval, o.Remember = true, &relay.AuthorityState{}
	}, withoutSchedules)
	if n := len(r.logged("approve")); n != 1 {
		t.Fatalf("the start approved %d batches; want 1", n)
	}
	r.RunScheduler()
	testkit.WaitUntil(t, "all batches are approved", func() bool { return len(r.logged("approve")) == 3 })
}
