//go:build integration

package e2e

import (
	"fmt"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/evidence/postgres/postgrestest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// Hosted databases charge for the bytes that they send. A slow machine only lowers the rate.
func TestClusterIdleTraffic(t *testing.T) {
	t.Parallel()
	const bytesPerDay = 100e6
	c := newTestCluster(t, 3, "MBX_RELAY_LIMIT_ENROL_PER_MINUTE=1000", "MBX_BACKUP_SCHEDULE=off", "MBX_DRILL_SCHEDULE=off")
	c.start(c.nodes[0])
	sender := newClient("sender")
	sender.enrol(t, c.nodes[0].url)
	for i := range 40 { // hosts that are offline and have mail
		host := newClient(fmt.Sprint("host", i))
		host.enrol(t, c.nodes[0].url)
		_, err := sender.push(c.nodes[0].url, c.key.Public(), sender.item(host))
		testkit.NoError(t, err)
	}
	c.nodes[0].Stop()

	var proxies []*postgrestest.Forwarder
	for _, n := range c.nodes {
		proxy := c.db.Forward(t)
		proxy.ChangeProcessIDs()
		proxies = append(proxies, proxy)
		c.launch(n, "MBX_RELAY_DATABASE_URL="+proxy.Via(c.ownerDSN))
	}
	c.awaitReady(c.nodes...)
	_, followers := c.awaitLeader(c.nodes...)
	c.admin(followers[0], "jobs", "run", "backup").want(t, 0, "")

	// Every frequent task runs within a minute. The window moves on until the start has left it.
	const window = 60
	received := make([][]int64, len(proxies))
	for second := 0; ; second++ {
		var most int64
		for i, proxy := range proxies {
			received[i] = append(received[i], proxy.Received())
			most = max(most, received[i][second]-received[i][max(0, second-window)])
		}
		if second >= window && most*24*60 < bytesPerDay {
			t.Logf("at most %d bytes/s after %d s", most/window, second)
			break
		} else if second > 3*window {
			t.Fatalf("an idle replica read %d bytes/s; want less than 0.1 GB a day", most/window)
		}
		time.Sleep(time.Second)
	}

	// The idle leader still acts on a follower's change.
	c.admin(followers[0], "hosts", "revoke", "host0", "--reason", "test", "--yes").want(t, 0, "")
	testkit.WaitUntil(c.t, "the revocation is in the bucket", func() bool { return c.count("SELECT count(*) FROM state WHERE name = 'access-change'") == 0 })
}
