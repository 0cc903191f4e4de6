//go:build integration

package e2e

import (
	"math/rand/v2"
	"os"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// Under load, each of MBX_TORTURE_ROUNDS rounds kills a random replica or the database. One
// replica connects through PgBouncer. MBX_TEST_OTHER_BINARY names the program of another, such as a release.
func TestClusterLosesAndDoublesNothingInRandomKills(t *testing.T) {
	t.Parallel()
	seed, rounds := envInt(t, "MBX_TORTURE_SEED", 1), envInt(t, "MBX_TORTURE_ROUNDS", 3)
	t.Logf("MBX_TORTURE_SEED=%d MBX_TORTURE_ROUNDS=%d", seed, rounds)
	random := rand.New(rand.NewPCG(uint64(seed), 0))
	c := newTestCluster(t, 3)
	// By default, PgBouncer waits 15 s after a failed login.
	pooler := c.db.StartPooler(t, c.database, "default_pool_size = 6", "server_login_retry = 1")
	c.nodes[0].env = []string{"MBX_RELAY_DATABASE_URL=" + pooler.Via(c.ownerDSN)}
	c.nodes[1].binary = os.Getenv("MBX_TEST_OTHER_BINARY")
	c.start(c.nodes...)
	epoch := infoEpoch(t, c.nodes[0].url)
	finish := c.bench(c.balancer(), 300)
	for round := range rounds {
		if round%3 == 2 {
			c.db.Kill(t)
			testkit.WaitUntil(t, "the database is back", func() bool { return c.db.Wait(t.Context()) == nil })
			c.awaitReady(c.nodes...)
		} else {
			n := c.nodes[random.IntN(len(c.nodes))]
			n.Kill()
			c.start(n)
		}
		c.awaitTraffic()
	}
	finish()
	testkit.Equal(t, "epoch", infoEpoch(t, c.nodes[0].url), epoch)
	runProgram(t, nil, "relay", "backup", "--store-dir", c.nodes[2].dir).want(t, 0, "") // it verifies the counters
}
