package service_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// enrolIn enrols hosts that are named like their labels.
func (r *rig) enrolIn(account string, labels ...string) {
	var hosts []store.Enrolment
	for _, label := range labels {
		hosts = append(hosts, store.Enrolment{Name: label, Account: account, AuthorizedBy: "test"})
	}
	r.AddHosts(hosts...)
}

func (r *rig) change(do func(context.Context, admin.AccountAction) (admin.AccountResult, error), account string) admin.AccountResult {
	r.T.Helper()
	result, err := do(r.T.Context(), admin.AccountAction{Action: admin.Action{Actor: "ann", Reason: "a test"}, Account: account})
	testkit.NoError(r.T, err)
	return result
}

// wantPages checks a list with every page size.
func wantPages(t *testing.T, l lister, want ...string) {
	t.Helper()
	for limit := 1; limit <= len(want)+1; limit++ {
		if got := l.readAll(t, limit, func(int) {}); !slices.Equal(got, want) {
			t.Errorf("%s by %d: got %q; want %q", l.name, limit, got, want)
		}
	}
}

func (r *rig) hostsWith(name string, f admin.EnrolmentFilter) lister {
	return listerOf(name, func(ctx context.Context, p admin.Paging) (admin.Page[admin.Enrolment], error) {
		f.Paging = p
		return r.Enrolments(ctx, f)
	}, func(e admin.Enrolment) string { return e.Name })
}

func TestAccountLists(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	long := strings.Repeat("<", 200)
	r.enrolIn("a", "a1", "a2", "a3")
	r.enrolIn("c", "c1")
	r.enrolIn("d", "d1")
	r.enrolIn(long, "long")
	r.put("a1", "1", "d1")
	r.change(r.BlockAccount, "a")
	r.change(r.BlockAccount, "b")
	r.change(r.PurgeAccount, "c")
	for _, label := range []string{"a2", "d1"} {
		if _, err := r.Block(t.Context(), admin.BlockAction{HostAction: admin.HostAction{Action: admin.Action{Actor: "ann", Reason: "x"}, Key: key(label)}}); err != nil {
			t.Fatal(err)
		}
	}
	wantPages(t, listerOf("accounts", func(ctx context.Context, p admin.Paging) (admin.Page[admin.Account], error) {
		return r.Accounts(ctx, admin.AccountFilter{Paging: p})
	}, func(a admin.Account) string { return fmt.Sprintln(a.Name, a.State, a.Hosts, a.Items) }),
		long+" active 1 0\n", "a blocked 3 1\n", "b blocked 0 0\n", "c purged 0 0\n", "d active 1 0\n")
	wantPages(t, r.hostsWith("blocked", admin.EnrolmentFilter{State: admin.StateBlocked}), "d1", "a2", "a1", "a3")
}

func TestAccountShowsMailOutsideItsQuota(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.enrolIn("acme", "desk", "lost")
	r.enrolIn("globex", "x")
	r.put("lost", "1", "desk")
	r.put("desk", "2", "lost")
	r.put("desk", "3", "x")
	_, err := r.Revoke(t.Context(), admin.HostAction{Action: admin.Action{Actor: "ann", Reason: "lost"}, Key: key("lost")})
	testkit.NoError(t, err)
	a, err := r.Account(t.Context(), "acme")
	testkit.NoError(t, err)
	testkit.Equal(t, "stored and counted items", fmt.Sprint(a.Items, a.Quota.Items), "3 2")
	for _, want := range []string{"for revoked or denied hosts; 1 item and", "from unpaired senders"} {
		testkit.Contains(t, "facts", fmt.Sprint(describe.AccountFacts(a, time.Time.String)), want)
	}
}

func TestNotSeen(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.enrolIn("", "never", "recent", "long-ago", "revoked")
	start := r.Now()
	r.Clock.Advance(100 * 24 * time.Hour)
	r.enrolIn("", "new")
	r.Update(func(tx store.Tx) error {
		_, err := tx.Revoke(key("revoked"), start)
		return errors.Join(err, tx.SetSeen(key("recent"), r.Now()), tx.SetSeen(key("long-ago"), start))
	})
	wantPages(t, r.hostsWith("not seen", admin.EnrolmentFilter{NotSeenSince: r.Now().Add(-90 * 24 * time.Hour)}), "long-ago", "never")
}
