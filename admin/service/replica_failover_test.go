package service_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/internal/admintest"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/admin/service/servicetest"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/evidence/postgres/postgrestest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/postgres/pgtest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// onRequestIssuer refuses the scheduled fetches of its deny list, which begin after a minute.
type onRequestIssuer struct{ *fakeIssuer }

func (i onRequestIssuer) FetchDenials(ctx context.Context) (string, error) {
	if store.Term(ctx) != 0 {
		return "", errors.New("this issuer serves only requested runs")
	}
	return i.fakeIssuer.FetchDenials(ctx)
}

// The leader keeps its term through a quick failover, and must not rely on what it did before.
//
//test:slow
func TestReplicasAfterLostCommits(t *testing.T) {
	t.Parallel()
	primary := postgrestest.Start(t)
	_, url, err := primary.OwnedDatabase(t.Context())
	testkit.NoError(t, err)
	forwarder := primary.Forward(t)
	c, issuer := newCluster(t, forwarder.Via(url)), &fakeIssuer{now: testkit.NewClock(time.Now()).Now}
	bucket := admintest.StartBucket(t)
	c.changeRelay = func(o *relay.Options) { o.Authority, o.RequireMerge = issuer, true }
	c.change = func(o *service.Options) {
		bucket.Use(o)
		o.Hosted, servicetest.ProcessOf(o).Has.Issuer = true, onRequestIssuer{issuer}
	}
	a := c.start("a")
	defer a.stop() // before the standby stops
	a.awaitReplicas("a*")
	awaitStatus := func(what string, done func(admin.Status) bool) (s admin.Status) {
		t.Helper()
		testkit.WaitUntil(t, what, func() bool {
			var err error
			s, err = a.Status(t.Context())
			return err == nil && done(s)
		})
		return s
	}
	deny := func(want string) {
		t.Helper()
		if run := a.RunJob(admin.JobDeny); run.Outcome != "ok" || run.Detail != want {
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
	testkit.WaitUntil(t, "the lost denial is merged from the bucket", func() bool {
		var denials int64
		var waiting string
		err := a.shared.View(t.Context(), func(r store.Reader) (err error) {
			if denials, err = r.DenialCount(); err == nil {
				waiting, err = relay.AwaitingMerge(r)
			}
			return err
		})
		if err == nil && denials == 0 && waiting == "" {
			t.Fatal("the store lacks the denial, and hosts are not refused")
		}
		return denials == 1 && waiting == ""
	})
	deny("deny list unchanged")
}

// A standby that lagged for longer than the lease has only expired entries and claims. They
// prove nothing about their processes, even if the failover cost the leader no renewal.
//
//test:slow realclock
func TestReplicasReportNothingDeadRightAfterAFailover(t *testing.T) {
	t.Parallel()
	c := newCluster(t, pgtest.URL(t))
	c.lease = testLease
	a := c.start("a")
	a.awaitReplicas("a*")
	a.awaitRenewals(testLease * 3 / 2)

	var failover time.Time
	testkit.NoError(t, a.shared.Update(t.Context(), func(tx store.Tx) error {
		failover = time.Now()
		expired := failover.Add(-time.Second)
		run, err := tx.StartRun(store.Run{Job: admin.JobVerify, AskedBy: "op", StartedAt: expired, Holder: "b"})
		return errors.Join(err, tx.SetEpoch("promoted"),
			tx.PutEntry(store.Entry{Kind: store.EntryReplica, Key: "b", Value: []byte(`{"name":"b"}`), Expires: expired}),
			tx.PutEntry(store.Entry{Kind: "job-run", Key: fmt.Sprint(run), Value: []byte("{}"), Expires: expired}))
	}))

	// b does not return, so it is reported once it has had a lease time to do so. The time is
	// taken after the read, so a slow machine cannot make a report look early.
	testkit.WaitUntil(t, "the replica and its run are reported", func() bool {
		replica := slices.ContainsFunc(a.alerts(), func(a store.Alert) bool { return a.Kind == "crashed" })
		run := a.shared.View(t.Context(), func(r store.Reader) error {
			_, err := r.LastRun(admin.JobVerify, store.OutcomeCrashed)
			return err
		}) == nil
		if after := time.Since(failover); (replica || run) && after < testLease {
			t.Fatalf("%v after the failover, the replica is reported: %t, its run: %t; want neither for a lease time", after, replica, run)
		}
		return replica && run
	})
}
