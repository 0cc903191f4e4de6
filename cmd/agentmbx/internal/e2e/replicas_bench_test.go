//go:build integration

package e2e

import (
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/evidence/postgres/postgrestest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// BenchmarkClusterIdle measures the database traffic of three replicas without online hosts.
func BenchmarkClusterIdle(b *testing.B) {
	for _, connection := range []string{"direct", "changed-id", "polling"} {
		b.Run(connection, func(b *testing.B) {
			c := newTestCluster(b, 3, "MBX_RELAY_LIMIT_ENROL_PER_MINUTE=1000", "MBX_BACKUP_SCHEDULE=off", "MBX_DRILL_SCHEDULE=off")
			_, otherDatabase, err := c.db.OwnedDatabase(b.Context())
			testkit.NoError(b, err)
			proxies := map[*clusterNode]*postgrestest.Forwarder{}
			for _, n := range c.nodes {
				proxy := c.db.Forward(b)
				proxies[n] = proxy
				env := []string{"MBX_RELAY_DATABASE_URL=" + proxy.Via(c.ownerDSN)}
				switch connection {
				case "changed-id":
					proxy.ChangeProcessIDs()
				case "polling": // imitates a pooler by listening in another database, where no notification arrives
					proxy.ChangeProcessIDs()
					env = append(env, "MBX_RELAY_DATABASE_DIRECT_URL="+proxy.Via(otherDatabase))
				}
				c.launch(n, env...)
			}
			c.awaitReady(c.nodes...)
			leader, followers := c.awaitLeader(c.nodes...)
			for i := range 100 {
				newClient(fmt.Sprint("host", i)).enrol(b, leader.url)
			}
			for _, n := range c.nodes {
				c.admin(n, "jobs", "run", "backup").want(b, 0, "")
			}
			// Periodic tasks read these changes for up to a minute, which is not idle traffic.
			time.Sleep(time.Minute)

			term := c.count("SELECT lease_term FROM writer")
			reportLeader := measureTraffic(b, "leader", proxies[leader])
			reportFollower := measureTraffic(b, "follower", proxies[followers[0]])
			for b.Loop() {
				time.Sleep(2 * time.Minute) // the period that is measured
			}
			reportLeader()
			reportFollower()

			// A replica that has failed would also show little traffic.
			c.awaitReady(c.nodes...)
			if c.count("SELECT lease_term FROM writer") != term {
				b.Error("the leader changed during the measurement")
			}
			for _, n := range c.nodes {
				if got, want := strings.Contains(n.Output.String(), "cannot LISTEN"), connection == "polling"; got != want {
					b.Errorf("%s polls: got %v; want %v", n.url, got, want)
				}
			}
		})
	}
}

// measureTraffic starts to count a proxy's traffic, and returns a function that reports the rates.
func measureTraffic(b *testing.B, role string, proxy *postgrestest.Forwarder) (report func()) {
	start, received, sent, responses := time.Now(), proxy.Received(), proxy.Sent(), proxy.RoundTrips()
	return func() {
		seconds := time.Since(start).Seconds()
		b.ReportMetric(float64(proxy.Received()-received)/seconds, role+"-read-B/s")
		b.ReportMetric(float64(proxy.Sent()-sent)/seconds, role+"-sent-B/s")
		b.ReportMetric(float64(proxy.RoundTrips()-responses)/seconds, role+"-responses/s")
	}
}

// BenchmarkClusterFailover measures the time from a signal to the leader until the other
// replica holds the lease. The signal follows a renewal, when the lease has the most time left.
func BenchmarkClusterFailover(b *testing.B) {
	for _, signal := range []syscall.Signal{syscall.SIGKILL, syscall.SIGTERM} {
		b.Run(signal.String(), func(b *testing.B) {
			c := newTestCluster(b, 2)
			c.start(c.nodes...)
			var seconds []float64
			for b.Loop() {
				leader, _ := c.awaitLeader(c.nodes...)
				term := c.count("SELECT lease_term FROM writer")
				taken := fmt.Sprint("SELECT count(*) FROM writer WHERE lease_holder <> '' AND lease_term > ", term)
				const expiry = "SELECT lease_expires FROM writer"
				before := c.count(expiry)
				testkit.WaitUntil(c.t, "the lease is renewed", func() bool { return c.count(expiry) > before })
				start := time.Now()
				leader.Signal(signal)
				testkit.WaitUntil(c.t, "the lease has a new holder", func() bool { return c.count(taken) == 1 })
				seconds = append(seconds, time.Since(start).Seconds())
				leader.Wait()
				c.start(leader)
			}
			b.ReportMetric(slices.Min(seconds), "min-s")
			b.ReportMetric(slices.Max(seconds), "max-s")
		})
	}
}
