package service_test

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/internal/admintest"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/admin/service/servicetest"
	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
	"github.com/agentmbx/agentmbx/relay/evidence/postgres/postgrestest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/postgres/pgtest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestReplicasOnSQLite(t *testing.T) {
	t.Parallel()
	r := newRig(t, func(o *service.Options) { o.ReplicaName = "only" })
	if list, err := r.Replicas(t.Context()); err != nil || len(list) != 0 {
		t.Errorf("stopped: got %+v, %v; want none", list, err)
	}
	testkit.NoError(t, r.Started(t.Context()))
	lister := admin.ReadOnly(r.Local)
	if list, err := lister.Replicas(t.Context()); err != nil || len(list) != 1 || list[0].Name != "only" || !list[0].Leader || !list[0].Self {
		t.Errorf("serving: got %+v, %v; want itself", list, err)
	}
}

func TestReplicasReportASaturatedLock(t *testing.T) {
	t.Parallel()
	c := newCluster(t, pgtest.URL(t))
	a, b := c.start("a"), c.start("b")
	for _, tt := range []struct {
		a, b      int64
		want      float64
		saturated bool
	}{{40, 45, 0.85, false}, {40, 52, 0.92, true}, {55, 52, 1, true}, {0, 0, 0, false}} {
		a.shared.lockPercent.Store(tt.a)
		b.shared.lockPercent.Store(tt.b)
		a.register()
		b.register()
		for _, r := range []*replica{a, b, c.open("command")} {
			s := testkit.Must(r.Status(t.Context()))
			saturated := slices.ContainsFunc(s.Conditions, func(c admin.Condition) bool { return c.ID == "write-lock-saturated" })
			if s.LockShare != tt.want || saturated != tt.saturated || strings.Contains(fmt.Sprint(s.Problems), "lock") {
				t.Errorf("%+v: got the share %v, the conditions %+v and the problems %q", tt, s.LockShare, s.Conditions, s.Problems)
			}
		}
	}
}

func TestReplicasHandOver(t *testing.T) {
	t.Parallel()
	c := newCluster(t, pgtest.URL(t))
	c.change = func(o *service.Options) {
		servicetest.ProcessOf(o).OnReload = func(bool) (_, _ []string, _ error) { return }
	}
	a := c.start("a")
	a.awaitReplicas("a*")
	c.lease = jobs.DefaultLeaseTime // b takes over at its next renewal
	b := c.start("b")
	testkit.WaitUntil(t, "status names a leader", func() bool {
		s, err := b.Status(t.Context())
		return err == nil && s.Backend == admin.BackendPostgreSQL && s.Replicas == 2 && s.Leader != nil
	})
	if res, err := b.Reload(t.Context(), admin.Action{Actor: "op"}); err != nil || !strings.Contains(res.Warning, "only the replica b") {
		t.Errorf("reload: got %+v, %v; want a warning", res, err)
	}
	if run := b.RunJob(admin.JobDisk); run.Outcome != "ok" || !strings.Contains(run.Detail, "unknown") {
		t.Errorf("got %+v; want a disk of unknown size", run)
	}

	a.stop()
	b.awaitReplicas("b*")
	b.stop()
	if lease := b.lease(); lease.Holder != "" {
		t.Errorf("got %+v; want a released lease", lease)
	}
	if alerts := slices.DeleteFunc(b.alerts(), c.mayBeSlowness); len(alerts) != 0 {
		t.Errorf("got alerts %+v; want none", alerts)
	}
}

//test:realclock
func TestReplicasReplaceSuspendedLeader(t *testing.T) {
	t.Parallel()
	c := newCluster(t, pgtest.URL(t))
	c.lease = testLease
	a := c.start("a")
	a.awaitReplicas("a*")
	old := a.lease().Term
	resume := a.suspend() // before b starts, so that neither can replace the other earlier
	b := c.start("b")
	b.awaitReplicas("b*")
	resumed := time.Now()
	resume()
	b.awaitReplicas("a b*", "a* b")
	if err := a.shared.Update(store.WithTerm(t.Context(), old), func(store.Tx) error { return nil }); !errors.Is(err, store.ErrNotLeader) {
		t.Errorf("a write in the old term: got %v; want ErrNotLeader", err)
	}
	// It may also have been suspended during its first sweep. On a busy machine, either replica
	// may miss its renewals for another lease time, and is then rightly reported.
	alerts := slices.DeleteFunc(b.alerts(), func(a store.Alert) bool {
		return a.Kind == "sweep-stopped" || c.mayBeSlowness(a) || a.Kind == "crashed" && a.At.Sub(resumed) >= testLease
	})
	if len(alerts) != 1 || alerts[0].Kind != "crashed" || !strings.Contains(alerts[0].Text, "replica a ") {
		t.Errorf("got alerts %+v; want one about a", alerts)
	}

	// A failover rolls the lease back.
	last := b.lease().Term
	testkit.NoError(t, b.shared.Update(t.Context(), func(tx store.Tx) error { return tx.SetLease(store.Lease{Term: old}) }))
	testkit.WaitUntil(t, "a replica leads", func() bool { return b.lease().Holder != "" })
	if term := b.lease().Term; term <= last {
		t.Errorf("got term %d after a rollback; want one above %d", term, last)
	}
}

//test:slow realclock
func TestReplicasSurviveDatabaseOutage(t *testing.T) {
	t.Parallel()
	server := postgrestest.Start(t)
	_, url, err := server.OwnedDatabase(t.Context())
	testkit.NoError(t, err)
	c := newCluster(t, url)
	c.lease = testLease
	a, b := c.start("a"), c.start("b")
	a.awaitReplicas("a* b", "a b*")
	resume := b.suspend() // b reconnects after a

	server.Stop(t)
	stopped, expired := time.Now(), time.After(testLease)
	// If the test was slow to get here, a replica may rightly have been reported already.
	crashedEarlier := func(a store.Alert) bool {
		return a.Kind == "crashed" && a.At.Sub(c.began) >= testLease && a.At.Before(stopped)
	}
	if _, err := a.Status(t.Context()); admin.Kind(err) != "UNAVAILABLE" {
		t.Errorf("status: got %v; want UNAVAILABLE", err)
	}
	if _, err := a.StartJob(t.Context(), jobs.Request{Job: admin.JobSweep, By: "op"}); admin.Kind(err) != "UNAVAILABLE" && !errors.Is(err, store.ErrRunning) {
		t.Errorf("start a job: got %v; want UNAVAILABLE", err)
	}
	if len(a.Problems(t.Context())) == 0 {
		t.Error("got no problems while the database is down")
	}
	<-expired
	back := time.Now()
	server.Resume(t)
	a.awaitRenewals(0)
	if s, err := a.Status(t.Context()); err == nil && s.Replicas != 2 && time.Since(back) < testLease && !slices.ContainsFunc(a.alerts(), crashedEarlier) {
		t.Errorf("got %d live replicas before b had a lease time to reconnect; want 2", s.Replicas)
	}
	resume()
	b.awaitRenewals(0)
	a.awaitReplicas("a* b", "a b*")
	a.awaitRenewals(testLease * 3 / 2)
	// On a busy machine b may need longer than a lease to reconnect, and is then rightly reported.
	// The outage may also have interrupted the first sweep, whose claim then expires.
	for _, alert := range a.alerts() {
		if crashedEarlier(alert) || c.mayBeSlowness(alert) || alert.Kind == "sweep-stopped" && strings.Contains(alert.Text, "the process exited") {
			continue
		}
		if after := alert.At.Sub(back); alert.Kind != "crashed" || after < testLease {
			t.Errorf("got %+v, %v after the outage; want no alert before b had a lease time to reconnect", alert, after)
		}
	}
}

//test:realclock
func TestReplicasReportMissingLeader(t *testing.T) {
	t.Parallel()
	c := newCluster(t, pgtest.URL(t))
	c.lease = testLease
	r := c.open("a")
	r.register() // without RunJobs it takes no lease
	testkit.WaitUntil(t, "the problem is reported", func() bool {
		return slices.ContainsFunc(r.Problems(t.Context()), func(p string) bool { return strings.Contains(p, "no replica is the leader") })
	})
}

func TestReplicasShareBackups(t *testing.T) {
	t.Parallel()
	c := newCluster(t, pgtest.URL(t))
	a, b, command := c.start("a"), c.start("b"), c.open("command")
	run, err := command.StartJob(t.Context(), jobs.Request{Job: admin.JobBackup, By: "op"})
	testkit.NoError(t, err)
	if run = a.AwaitRun(run); run.Outcome != "ok" || len(run.Result) == 0 {
		t.Fatalf("got %+v; want a backup with its manifest", run)
	}
	hasProblems := func(want int) func() bool {
		return func() bool {
			s, err := b.Status(t.Context())
			return err == nil && len(s.Problems) == want
		}
	}
	// The file is in the command's folder, so no replica can confirm that it still exists.
	_, err = a.Status(t.Context()) // saves waiting for its next check
	testkit.NoError(t, err)
	isOther := func(c admin.Condition) bool { return c.ID != "backup-missing" }
	testkit.WaitUntil(t, "each replica reports only a missing backup", func() bool {
		s, err := b.Status(t.Context())
		return err == nil && s.Backup == nil && len(s.Problems) == 2 && len(s.Conditions) == 2 && !slices.ContainsFunc(s.Conditions, isOther)
	})
	a.RunJob(admin.JobBackup)
	s, err := b.Status(t.Context())
	if err != nil || s.Backup == nil || slices.ContainsFunc(s.Conditions, func(c admin.Condition) bool { return c.Replica != "a" }) {
		t.Fatalf("got backup %+v, problems %q, %v; want a peer's backup", s.Backup, s.Problems, err)
	}
	testkit.WaitUntil(t, "the peer reports its backup", hasProblems(0))
	testkit.NoError(t, os.Remove(s.Backup.Path))
	_, err = a.Status(t.Context())
	testkit.NoError(t, err)
	testkit.WaitUntil(t, "the peer reports the loss of its backup", hasProblems(1))
	if run := b.RunJob(admin.JobDrill); run.Outcome != "ok" {
		t.Errorf("a drill with an empty folder: got %+v", run)
	}
}

func TestReplicasShareBucket(t *testing.T) {
	t.Parallel()
	c := newCluster(t, pgtest.URL(t))
	s3 := admintest.StartBucket(t)
	c.change = s3.Use
	command := c.open("command")
	block := func(host string) {
		_, err := command.Block(t.Context(), admin.BlockAction{HostAction: admin.HostAction{Action: admin.Action{Actor: "op", Reason: "test"}, Key: key(host)}})
		testkit.NoError(t, err)
		testkit.NoError(t, command.FlushRevocations(t.Context()))
	}
	block("first")
	if keys, lease := s3.Keys(), command.lease(); len(keys) != 2 || lease.Holder != "" {
		t.Fatalf("without a leader: got %q and %+v; want a record, its writer and a free lease", keys, lease)
	}

	a := c.start("a")
	a.awaitReplicas("a*")
	b := c.start("b")
	awaitBucket := func(what string, done func(admin.OffsiteStatus) bool) {
		t.Helper()
		for _, r := range []*replica{a, b, command} {
			testkit.WaitUntil(t, what, func() bool {
				s, err := r.Status(t.Context())
				return err == nil && done(*s.Offsite)
			})
		}
	}
	if run := b.RunJob(admin.JobBackup); run.Outcome != "ok" {
		t.Fatalf("got %+v; want an upload", run)
	}
	awaitBucket("the backup is reported", func(s admin.OffsiteStatus) bool { return s.Backups == 1 && !s.RevocationsAt.IsZero() })

	s3.SetFault(func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
		s3test.Fail(w, http.StatusForbidden, "AccessDenied")
	})
	block("second") // the flush is left to the leader, so it does not fail
	awaitBucket("the failure is reported", func(s admin.OffsiteStatus) bool { return s.Error != "" && s.Lag > 0 })
	s3.SetFault(nil)
	awaitBucket("the record is uploaded", func(s admin.OffsiteStatus) bool { return s.Error == "" && s.Lag == 0 })
}
