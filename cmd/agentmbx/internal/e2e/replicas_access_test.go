//go:build integration

package e2e

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// This test has a time limit, so it does not run in parallel with the others.
func TestClusterRevocationReachesOtherReplicas(t *testing.T) {
	for _, tc := range []struct {
		name           string
		pooled, direct bool
	}{
		{name: "no pooler"},
		{name: "PgBouncer", pooled: true},
		{name: "PgBouncer and a direct URL", pooled: true, direct: true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c := newTestCluster(t, 2)
			if tc.pooled {
				c.env = append(c.env, "MBX_RELAY_DATABASE_URL="+c.db.StartPooler(t, c.database, "default_pool_size = 3").Via(c.ownerDSN))
			}
			if tc.direct {
				c.env = append(c.env, "MBX_RELAY_DATABASE_DIRECT_URL="+c.dsn)
			}
			c.start(c.nodes...)
			near, far := c.nodes[0], c.nodes[1]
			sender := newClient("sender")
			sender.enrol(t, near.url)
			for i := range 3 {
				host := newClient(fmt.Sprint("host", i))
				host.enrol(t, near.url)

				// The first poll also leaves the host in the far replica's cache.
				poll := c.longPoll(far, host, 0)
				if _, err := sender.push(near.url, c.key.Public(), sender.item(host)); err != nil {
					t.Fatal(err)
				}
				mail := wantWoken(t, poll, time.Now(), http.StatusOK)
				if len(mail.Items) != 1 {
					t.Fatalf("the long poll returned %d items; want 1", len(mail.Items))
				}

				poll = c.longPoll(far, host, mail.LastSeq)
				c.admin(near, "enrolments", "revoke", host.Name, "--reason", "test", "--yes").want(t, 0, "")
				revoked := time.Now()
				if _, code, err := host.pull(far.url, 0, ""); code != http.StatusUnauthorized {
					t.Errorf("the next request: got %d, %v; want 401", code, err)
				}
				wantWoken(t, poll, revoked, http.StatusUnauthorized)
			}
		})
	}
}

type pollResult struct {
	page
	code  int
	err   error
	ended time.Time
}

// longPoll starts a long poll and returns once it is waiting at the replica. The replica
// must have no other open poll.
func (c *testCluster) longPoll(n *clusterNode, host *bareHost, after int64) <-chan pollResult {
	c.t.Helper()
	result := make(chan pollResult, 1)
	go func() {
		p, code, err := host.pull(n.url, after, "&wait=25")
		result <- pollResult{p, code, err, time.Now()}
	}()
	testkit.WaitUntil(c.t, "the long poll waits", func() bool { return strings.Contains(scrape(c.t, n.url+"/metrics"), "\nagentmbx_long_polls 1\n") })
	return result
}

// wakeLimit is far longer than a replica needs to wake a long poll, and far shorter than the
// 25 seconds after which a poll that nothing woke would end.
const wakeLimit = 10 * time.Second

func wantWoken(t *testing.T, poll <-chan pollResult, since time.Time, code int) page {
	t.Helper()
	got := <-poll
	if took := got.ended.Sub(since); got.code != code || took > wakeLimit {
		t.Errorf("the long poll ended after %v with %d, %v; want %d within %v", took, got.code, got.err, code, wakeLimit)
	}
	return got.page
}
