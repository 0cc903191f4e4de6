package admin_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/evidence/postgres/postgrestest"
	"github.com/agentmbx/agentmbx/relay/store"
)

// The leader keeps its term through a quick failover, and must not rely on what it did before.
func TestReplicasAfterLostCommits(t *testing.T) {
	t.Parallel()
	primary := postgrestest.Start(t)
	_, url, err := primary.OwnedDatabase(t.Context())
	noErrors(t, err)
	forwarder := primary.Forward(t)
	c, issuer := newCluster(t, forwarder.Via(url)), &fakeIssuer{r: &rig{}}
	issuer.r.now.Store(time.Now().UnixMilli())
	_, useBucket := c.bucket()
	c.change = func(o *admin.Options) {
		useBucket(o)
		o.Relay, err = relay.New(t.Context(), relay.Options{Store: o.Store.(store.Store), Key: o.Key, Limits: relay.DefaultLimits(), Authority: issuer})
		noErrors(t, err)
		o.LeaseTime, o.Hosted, o.Issuer = jobs.MaxLeaseTime, true, issuer
	}
	a := c.start("a")
	defer a.stop() // before the standby stops
	a.awaitReplicas("a*")
	awaitStatus := func(what string, done func(admin.Status) bool) (s admin.Status) {
		t.Helper()
		waitUntil(t, what, func() bool {
			var err error
			s, err = a.Status(t.Context())
			return err == nil && done(s)
		})
		return s
	}
	deny := func(want string) {
		t.Helper()
		if run := a.run(admin.JobDeny, nil); run.Outcome != "ok" || run.Detail != want {
			t.Errorf("got %s: %q; want %q", run.Outcome, run.Detail, want)
		}
	}
	standby := primary.StartStandby(t)
	standby.Lag(t)
	issuer.list = "list-1 client"
	deny("deny list applied: 1 added")
	before := awaitStatus("the denial is off-site", func(s admin.Status) bool { return s.Offsite.Lag == 0 })

	standby.Promote(t)
	forwarder.Switch(standby.Server)
	awaitStatus("the epoch changes", func(s admin.Status) bool { return s.Epoch != before.Epoch && s.Ready })
	awaitStatus("the lost denial is reported", func(s admin.Status) bool {
		return slices.ContainsFunc(s.Problems, func(p string) bool { return strings.Contains(p, "the store lacks") })
	})
	deny("deny list applied: 1 added")
	deny("")
}
