//go:build integration

package e2e

import (
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestClusterSurvivesKillsFreezesAndADatabaseRestart(t *testing.T) {
	t.Parallel()
	c := newTestCluster(t, 3, "MBX_BACKUP_SCHEDULE=* * * * *")
	c.start(c.nodes...)
	epoch := infoEpoch(t, c.nodes[0].url)
	finish := c.bench(c.balancer(), 300)

	// After each fault, mail flows, one replica leads, and an alert raised on another is sent.
	var leader *clusterNode
	var followers []*clusterNode
	tests := 0
	recovered := func(from string) {
		t.Helper()
		leader, followers = c.awaitLeader(c.nodes...)
		c.awaitTraffic()
		c.admin(followers[0], "deliveries", "test", "ops").want(t, 0, "")
		tests++
		t.Logf("recovered from %s; alerts: %v", from, c.settledAlerts())
	}
	recovered("the start")
	const crashAlerts = "SELECT coalesce(sum(alerts), 0) FROM deliveries WHERE kind = 'crashed'"
	crashes := 0
	awaitCrashAlert := func() {
		t.Helper()
		crashes++
		testkit.WaitUntil(c.t, "the lost replica raises an alert", func() bool { return c.count(crashAlerts) >= crashes })
	}

	kill := func(n *clusterNode) {
		n.Kill()
		c.awaitTraffic()
		c.start(n)
		awaitCrashAlert()
	}
	// The others must not wait for a frozen replica, even if it holds the write lock.
	freeze := func(n *clusterNode) {
		others := slices.DeleteFunc(slices.Clone(c.nodes), func(other *clusterNode) bool { return other == n })
		c.freezeInWrite(n)
		testkit.WaitUntil(c.t, "another replica writes", func() bool { return newClient("probe").enrolAt(others[0].url) == nil })
		awaitCrashAlert()
		c.awaitLeader(others...)
		n.Signal(syscall.SIGCONT)
	}
	kill(followers[0])
	recovered("killing a follower")
	freeze(followers[0])
	recovered("freezing a follower")

	// The next leader must not repeat this backup.
	testkit.WaitUntil(c.t, "a scheduled backup succeeds", func() bool {
		return c.count("SELECT count(*) FROM job_runs WHERE job = 'backup' AND outcome = 'ok'") > 0
	})
	kill(leader)
	recovered("killing the leader")
	freeze(leader)
	recovered("freezing the leader")

	c.db.Restart(t)
	recovered("a database restart")
	c.db.Kill(t)
	testkit.WaitUntil(c.t, "the database is back", func() bool { return c.db.Wait(t.Context()) == nil })
	recovered("a database crash")

	if report := finish(); report.Totals.Retries == 0 {
		t.Error("no fault affected the bench")
	}
	for what, query := range map[string]string{
		"minutes with two backups":       "SELECT FROM job_runs WHERE job = 'backup' AND outcome = 'ok' GROUP BY started_at / 60000 HAVING count(*) > 1",
		"overlapping runs of a job":      "SELECT FROM job_runs a JOIN job_runs b ON a.job = b.job AND a.id < b.id WHERE b.started_at < a.finished_at",
		"alerts that were not delivered": "SELECT FROM deliveries WHERE state <> 'delivered' AND NOT " + heldDelivery,
	} {
		if n := c.count("SELECT count(*) FROM (" + query + ") AS found"); n > 0 {
			t.Errorf("found %d %s", n, what)
		}
	}
	alerts := c.settledAlerts()
	if alerts["test"] != tests || alerts["crashed"] != 1 {
		t.Errorf("the webhook got %v; want %d of test and the first of crashed", alerts, tests)
	}
	if failed := c.count("SELECT count(*) FROM job_runs WHERE job = 'backup' AND outcome <> 'ok'"); alerts["backup-failed"] > failed {
		t.Errorf("got %d alerts for %d interrupted backups", alerts["backup-failed"], failed)
	}
	if got := c.count(crashAlerts); got != crashes {
		t.Errorf("got %d crash alerts; want %d", got, crashes)
	}
	for _, n := range c.nodes {
		if got := infoEpoch(t, n.url); got != epoch {
			t.Errorf("%s has epoch %s; want %s, since no commit was lost", n.url, got, epoch)
		}
	}
}

// freezeInWrite stops a replica at a moment when it has a write transaction open.
func (c *testCluster) freezeInWrite(n *clusterNode) {
	c.t.Helper()
	const stuck = `SELECT count(*) FROM pg_stat_activity WHERE state = 'idle in transaction' AND backend_xid IS NOT NULL
		AND state_change < clock_timestamp() - interval '%d ms'`
	testkit.WaitUntil(c.t, "a replica freezes with the write lock", func() bool {
		for range 20 {
			n.Signal(syscall.SIGSTOP)
			if c.count(fmt.Sprintf(stuck, 0)) > 0 && c.count("SELECT 1 FROM pg_sleep(0.3)")*c.count(fmt.Sprintf(stuck, 300)) > 0 {
				return true
			}
			n.Signal(syscall.SIGCONT)
			c.count("SELECT 1 FROM pg_sleep(0.01)")
		}
		return false
	})
}

func TestClusterRollingRestartFailsNoRequest(t *testing.T) {
	t.Parallel()
	c := newTestCluster(t, 3)
	c.start(c.nodes...)
	finish := c.bench(c.balancer(), 200)
	for _, n := range c.nodes {
		n.Signal(syscall.SIGTERM)
		if code := n.Wait(); code != 0 {
			t.Errorf("%s exited with %d", n.url, code)
		}
		c.awaitTraffic()
		c.start(n)
		c.awaitTraffic()
	}
	c.awaitLeader(c.nodes...)
	if r := finish(); r.Totals.Retries > 0 || len(r.RefusedCalls) > 0 || r.Outages.CallsLost > 0 {
		t.Errorf("got %d retries, rejected requests %v and outages %+v; want none", r.Totals.Retries, r.RefusedCalls, r.Outages)
	}
	if alerts := c.settledAlerts(); len(alerts) > 0 {
		t.Errorf("got alerts %v; want none", alerts)
	}
}

func TestClusterFailoverToALaggingStandby(t *testing.T) {
	t.Parallel()
	c := newTestCluster(t, 3)
	c.start(c.nodes...)
	standby, base := c.db.StartStandby(t), c.balancer()
	before := infoEpoch(t, base)
	home, work := newHome(t, "home"), newHome(t, "work")
	pairHomes(t, home, work)
	for _, h := range []*homeDir{home, work} {
		h.run("relay", "set", base)
		h.start("--no-lan")
	}
	send := func(from, to *homeDir, when string) {
		t.Helper()
		for i := range 3 {
			if _, err := from.send(to, fmt.Sprint(from.name, when, i)); err != nil {
				t.Fatal(err)
			}
		}
	}
	awaitAccepted := func() {
		t.Helper()
		testkit.WaitUntil(c.t, "the relay has accepted the mail", func() bool { return home.column[int]("SELECT count(*) FROM outbox")[0] == 0 })
	}
	send(home, work, "replicated")
	send(work, home, "replicated")
	converge(t, testkit.Timeout, home, work)

	// The lagging standby misses an ack, so it keeps delivered mail. It also misses pushes,
	// including mail not yet delivered.
	work.daemon.Stop()
	send(home, work, "ack lost")
	awaitAccepted()
	standby.Lag(t)
	work.start("--no-lan")
	send(work, home, "push and ack lost")
	converge(t, testkit.Timeout, home, work)
	work.daemon.Stop()
	send(home, work, "push lost")
	awaitAccepted()

	const accepted = "SELECT count(*) FROM dedup"
	onPrimary := c.count(accepted)
	c.db.Stop(t)
	standby.Promote(t)
	c.network.Switch(standby.Server)
	if got := c.count(accepted); got > onPrimary-6 {
		t.Fatalf("the standby has %d of %d items; want at least 6 lost", got, onPrimary)
	}
	var after string
	testkit.WaitUntil(c.t, "a replica responds", func() bool {
		after = infoEpoch(t, base)
		return after != ""
	})
	if after == before {
		t.Fatal("a replica served the old epoch from the promoted standby")
	}
	work.start("--no-lan")
	send(home, work, "after")
	send(work, home, "after")
	converge(t, testkit.Timeout, home, work)

	// A restart is not another failover, even if it lasts long enough to raise an alert.
	c.settledAlerts()
	standby.Stop(t)
	testkit.WaitUntil(c.t, "the outage raises an alert", func() bool { return strings.Contains(c.webhook.received(), `"kind":"failing"`) })
	standby.Resume(t)
	c.nodes[0].Stop()
	c.start(c.nodes[0])
	c.awaitReady(c.nodes...)
	c.awaitLeader(c.nodes...)
	for _, n := range c.nodes {
		if got := infoEpoch(t, n.url); got != after {
			t.Errorf("%s has epoch %s; want %s", n.url, got, after)
		}
	}
	if n := c.count("SELECT count(*) FROM ops WHERE op LIKE '%epoch%'"); n != 1 {
		t.Errorf("the log has %d rotations; want 1", n)
	}
	got := c.settledAlerts()
	// An outage can interrupt a job, depending on the machine's speed and the time of day.
	for job, kind := range map[string]string{"backup": "backup-failed", "drill": "drill-failed", "sweep": "sweep-stopped"} {
		if got[kind] <= c.count("SELECT count(*) FROM job_runs WHERE outcome <> 'ok' AND job = '"+job+"'") {
			delete(got, kind)
		}
	}
	if got["epoch-rotated"] != 1 || got["failing"] == 0 || len(got) != 2 {
		t.Errorf("got alerts %v; want only one epoch-rotated, and failing for the outages", got)
	}
}
