package workflow

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/admin/internal/admintest"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// addRotatedHost enrols a host of the account acme, and returns its first and last key.
func addRotatedHost(r *admintest.Rig, name string, rotations int) (first, last wire.PublicKey) {
	h := wiretest.NewHost(name)
	first = h.Pub()
	r.AddHosts(store.Enrolment{Key: first, Name: name, Account: "acme"})
	for range rotations {
		r.Clock.Advance(24 * time.Hour)
		next := wiretest.NewHost(name)
		testkit.Must(r.Relay.Rotate(r.T.Context(), wire.MakeRotation(h.Key, next.Key, name, next.Enc.Public(), r.Now())))
		h = next
	}
	return first, h.Pub()
}

func TestListHostsHasOneRowForEachHost(t *testing.T) {
	t.Parallel()
	r, ctx := admintest.New(t, admintest.Options{Clock: admintest.NewClock()}), t.Context()
	first, _ := addRotatedHost(r, "ann", 30)
	addRotatedHost(r, "bob", 0)
	_, revoked := addRotatedHost(r, "cay", 3)
	_, forgotten := addRotatedHost(r, "dan", 3)
	addRotatedHost(r, "eve", 0)
	testkit.Must(r.Relay.RevokeHost(ctx, revoked, relay.Action{Actor: "ann"}))
	testkit.Must(r.Forget(ctx, admin.ForgetAction{Action: byAnn, Keys: []wire.PublicKey{forgotten}}))

	for _, c := range []struct {
		limit             int
		state, text, want string
	}{
		{1, admin.StateAll, "", "ann | bob | cay | eve"},
		{2, admin.StateAll, "", "ann bob | cay eve"},
		{3, admin.StateAll, "", "ann bob cay | eve"},
		{50, admin.StateAll, "", "ann bob cay eve"},
		{2, admin.StateRevoked, "", "cay"},
		{2, admin.StateAll, "an", "ann"},
		{2, admin.StateAll, "dan", ""},
		{2, admin.StateAll, first.Fingerprint(), "ann"},
	} {
		f := admin.EnrolmentFilter{Paging: admin.Paging{Limit: c.limit}, State: c.state, Text: c.text}
		testkit.Equal(t, "pages", pagesOfHosts(t, r.Local, f), c.want)
		testkit.Equal(t, "pages of 0.12.0", pagesOfHosts(t, listsFormerKeys{r.Local}, f), c.want)
	}
	account := testkit.Must(r.Account(ctx, "acme"))
	testkit.Equal(t, "revoked keys in JSON", account.Revoked, 37)
	testkit.Equal(t, "hosts of the account", describe.AccountFacts(account, time.Time.String)[2][1], "3 live, 1 revoked key")
}

// pagesOfHosts returns the names on all pages, with a bar between two pages.
func pagesOfHosts(t *testing.T, svc admin.API, f admin.EnrolmentFilter) string {
	var got []string
	for {
		page := testkit.Must(ListHosts(t.Context(), svc, f))
		for _, h := range page.Items {
			got = append(got, h.Name)
		}
		if f.After = page.Next; f.After == "" {
			return strings.Join(got, " ")
		}
		got = append(got, "|")
	}
}

// listsFormerKeys is a relay of 0.12.0.
type listsFormerKeys struct{ admin.API }

func (r listsFormerKeys) Enrolments(ctx context.Context, f admin.EnrolmentFilter) (none admin.Page[admin.Enrolment], _ error) {
	if f.CurrentKeys {
		return none, errkind.ErrBadRequest
	}
	return r.API.Enrolments(ctx, f)
}
