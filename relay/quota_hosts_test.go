package relay_test

import (
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// limitHosts sets the limit of the account acme.
func (r *rig) limitHosts(n int64) relay.HostLimit {
	r.t.Helper()
	u, _, err := r.Relay.SetQuota(r.t.Context(), relay.QuotaSubject{Account: "acme"}, relay.Quota{}, n, operator)
	testkit.Succeeds(r.t, "set the limit", err)
	return u.Hosts
}

func TestHostLimitRefusesOnlyNewHosts(t *testing.T) {
	onHostedStores(t, func(t *testing.T, r *rig) {
		a, b, c := r.Enrol("a", signIn("a")), r.Enrol("b", signIn("b")), wiretest.NewHost("c")
		r.wantEnrolment(c, signIn("c"), wire.ReasonAccountFull)
		r.wantEnrolment(c, session{Account: "other", Client: "c", CloudKey: "c", For: time.Minute}.proof(), "")
		r.wantEnrolment(c, signIn("c"), wire.ReasonAccountFull)

		testkit.Equal(t, "lowered", r.limitHosts(1), relay.HostLimit{Used: 2, Limit: 1, Custom: 1})
		r.Clock.Advance(time.Hour)
		a = r.rotated(a)
		r.wantEnrolment(a, signIn("a"), "")
		denySignIn(r, b)
		b = r.Enrol("b", signIn("replacement"))

		r.revoke(b)
		r.wantEnrolment(c, signIn("c"), wire.ReasonAccountFull)
		r.leave(a)
		r.wantEnrolment(c, signIn("c"), "")
		r.wantEnrolment(r.rotated(a), signIn("a"), wire.ReasonAccountFull)
	}, limits(func(l *relay.Limits) { l.AccountHosts = 2 }))
}

func TestDeniedHostFreesOneSlot(t *testing.T) {
	onHostedStores(t, func(t *testing.T, r *rig) {
		denied := r.Enrol("denied", signIn("denied"))
		denySignIn(r, denied)
		testkit.Equal(t, "used", r.limitHosts(1).Used, 0)
		added := r.Enrol("added", signIn("added"))
		r.wantEnrolment(wiretest.NewHost("denied"), signIn("replacement"), wire.ReasonAccountFull)
		r.Clock.Advance(time.Hour)
		denied = r.rotated(denied)
		r.wantEnrolment(denied, signIn("denied"), wire.ReasonAccountFull)

		r.limitHosts(2)
		r.wantEnrolment(denied, signIn("denied"), "")
		r.limitHosts(1)
		r.wantEnrolment(denied, signIn("denied"), "")
		r.wantEnrolment(added, signIn("added"), "")
	})
}
