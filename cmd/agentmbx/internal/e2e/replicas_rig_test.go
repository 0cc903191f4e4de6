//go:build integration

package e2e

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/load"
	"github.com/agentmbx/agentmbx/relay/evidence/postgres/postgrestest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// testCluster is a relay of several processes with its own PostgreSQL server and bucket. At
// the end of the test, it checks that no process has printed the database's URL or password.
type testCluster struct {
	t        testing.TB
	db       *postgrestest.Server
	network  *postgrestest.Forwarder
	database string
	ownerDSN string // connects over db's Unix socket
	dsn      string // connects through the forwarder
	key      wire.PrivateKey
	env      []string
	webhook  *webhook
	nodes    []*clusterNode
	started  []*process // including those that have ended
}

// clusterNode is a replica that keeps its port across restarts.
type clusterNode struct {
	*process
	port string
	dir  string // new at each start, as in a container without a volume

	env    []string // overrides the cluster's
	binary string   // replaces the program under test, unless it is ""
}

func newTestCluster(t testing.TB, replicas int, env ...string) *testCluster {
	t.Helper()
	c := &testCluster{t: t, db: postgrestest.Start(t), webhook: &webhook{status: http.StatusOK}}
	var err error
	if c.database, c.ownerDSN, err = c.db.OwnedDatabase(t.Context()); err != nil {
		t.Fatal(err)
	}
	if c.key, err = wire.GenerateKey(); err != nil {
		t.Fatal(err)
	}
	c.network = c.db.Forward(t)
	c.dsn = c.network.Via(c.ownerDSN)
	webhook := httptest.NewServer(c.webhook)
	t.Cleanup(webhook.Close)
	c.env = slices.Concat(s3test.Start(t).Env(), []string{
		"MBX_BACKUP_URL=" + bucketURL, "MBX_BACKUP_AGE_IDENTITY=" + newIdentity(t).String(), "MBX_BACKUP_COMPRESS=true",
		"MBX_RELAY_DATABASE_URL=" + c.dsn, "MBX_RELAY_KEY=" + c.key.Seed(), openMetrics,
		fmt.Sprintf(`MBX_ALERTS={"channels":{"ops":{"type":"webhook","url":%q}}}`, webhook.URL),
	}, env)
	for range replicas {
		c.nodes = append(c.nodes, &clusterNode{port: quietPort(t)})
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("alerts:\n%s", c.webhook.received())
		}
		for _, p := range c.started {
			c.wantNoSecrets(p.Output.String())
			if t.Failed() {
				t.Logf("output of %s, pid %d:\n%s", p.url, p.Cmd.Process.Pid, p.Output)
			}
		}
	})
	return c
}

func (c *testCluster) wantNoSecrets(text string) {
	c.t.Helper()
	for _, secret := range []string{postgrestest.OwnerPassword, "postgres://" + c.database, c.network.Address(), c.key.Seed()} {
		if i := strings.Index(text, secret); i >= 0 {
			c.t.Errorf("output contains %q:\n%s", secret, text[max(0, i-300):min(len(text), i+300)])
		}
	}
}

// launch starts a replica and does not wait for it.
func (c *testCluster) launch(n *clusterNode, env ...string) {
	c.t.Helper()
	n.dir = filepath.Join(c.t.TempDir(), "store")
	cmd := program(c.t, "relay", "serve", "--store-dir", n.dir, "--port", n.port)
	cmd.Path, cmd.Env = cmp.Or(n.binary, cmd.Path), slices.Concat(cmd.Env, c.env, n.env, env)
	n.process = launch(c.t, cmd)
	n.url = "http://127.0.0.1:" + n.port
	c.started = append(c.started, n.process)
}

// start starts replicas at the same time and waits until they are ready.
func (c *testCluster) start(nodes ...*clusterNode) {
	c.t.Helper()
	for _, n := range nodes {
		c.launch(n)
	}
	c.awaitReady(nodes...)
}

func (c *testCluster) awaitReady(nodes ...*clusterNode) {
	c.t.Helper()
	for _, n := range nodes {
		n.WaitUntil(n.url+" is ready", func() bool { return statusOf(n.url+"/readyz") == http.StatusOK })
	}
}

// admin runs an admin command through a replica's socket. The command is not given the
// database URL.
func (c *testCluster) admin(n *clusterNode, args ...string) commandResult {
	c.t.Helper()
	got := runProgram(c.t, nil, append(append([]string{"relay", "admin"}, args...), "--store-dir", n.dir)...)
	c.wantNoSecrets(got.out + got.errw)
	return got
}

// awaitLeader waits until the replicas agree that one of them leads and no other is live.
func (c *testCluster) awaitLeader(nodes ...*clusterNode) (leader *clusterNode, followers []*clusterNode) {
	c.t.Helper()
	testkit.WaitUntil(c.t, "one replica leads", func() bool {
		leader, followers = nil, nil
		for _, n := range nodes {
			got := c.admin(n, "replicas", "--json")
			if got.code != 0 {
				return false
			}
			live, leads := 0, false
			for _, r := range decode[[]admin.Replica](c.t, got) {
				if r.Self && r.Leader {
					leads = true
				}
				if r.Live {
					live++
				}
			}
			switch {
			case live != len(nodes):
				return false
			case leads:
				leader = n
			default:
				followers = append(followers, n)
			}
		}
		return len(followers) == len(nodes)-1
	})
	return leader, followers
}

// count runs a query on the relay's tables that returns one number.
func (c *testCluster) count(query string) (n int) {
	c.t.Helper()
	ctx := c.t.Context()
	conn, err := pgx.Connect(ctx, c.dsn+"&search_path=agentmbx_relay")
	if err != nil {
		c.t.Fatal(err)
	}
	defer conn.Close(ctx)
	if err := conn.QueryRow(ctx, query).Scan(&n); err != nil {
		c.t.Fatalf("%s: %v", query, err)
	}
	return n
}

// heldDelivery is an SQL condition for alerts that are delayed by an hour because one of
// the same kind was just sent.
const heldDelivery = "(state = 'pending' AND attempts = 0 AND next_at > created_at + 30 * 60000)"

// settledAlerts waits until no alert is left to send, except for held ones. It returns the
// number that the webhook has received, by kind, and fails the test if one arrived twice.
func (c *testCluster) settledAlerts() map[string]int {
	c.t.Helper()
	testkit.WaitUntil(c.t, "every alert is sent", func() bool {
		return c.count("SELECT (SELECT count(*) FROM alerts) + (SELECT count(*) FROM deliveries WHERE state IN ('pending', 'sending') AND NOT "+heldDelivery+")") == 0
	})
	kinds, seen := map[string]int{}, map[string]bool{}
	for line := range strings.Lines(c.webhook.received()) {
		c.wantNoSecrets(line)
		var alert struct {
			ID, Kind string
			Alerts   int
		}
		if err := json.Unmarshal([]byte(line), &alert); err != nil || seen[alert.ID] {
			c.t.Errorf("a repeated or malformed alert: %s", line)
		}
		seen[alert.ID] = true
		kinds[alert.Kind] += alert.Alerts
	}
	return kinds
}

const clusterNginx = `daemon off; master_process off; pid nginx.pid; %s
events {}
http {
	log_format upstreams '$upstream_addr $status';
	access_log access.log upstreams;
	client_body_temp_path t1; proxy_temp_path t2; fastcgi_temp_path t3; uwsgi_temp_path t4; scgi_temp_path t5;
	%s
}`

// balancer starts nginx with the configuration in docs/deploy/postgresql.md and returns its URL.
// The test fails unless each replica serves some of its requests.
func (c *testCluster) balancer() string {
	t := c.t
	t.Helper()
	block := regexp.MustCompile("(?s)```nginx\n(.*?)```").FindSubmatch(repositoryFile(t, "docs/deploy/postgresql.md"))
	if block == nil {
		t.Fatal("docs/deploy/postgresql.md has no nginx configuration")
	}
	dir, address, owner := t.TempDir(), "127.0.0.1:"+quietPort(t), ""
	if g, err := user.LookupGroupId("0"); err == nil && os.Getuid() == 0 {
		owner = "user root " + g.Name + ";" // otherwise the user "nobody" owns nginx's temporary folders
	}
	config := regexp.MustCompile(`listen .*`).ReplaceAllString(string(block[1]), "listen "+address+";")
	next := 0
	config = regexp.MustCompile(`server \S+:7374`).ReplaceAllStringFunc(config, func(string) string {
		next++
		return "server 127.0.0.1:" + c.nodes[(next-1)%len(c.nodes)].port
	})
	writeFile(t, filepath.Join(dir, "nginx.conf"), fmt.Sprintf(clusterNginx, owner, config))
	nginx := launch(t, exec.Command("nginx", "-p", dir, "-e", "stderr", "-c", "nginx.conf"))
	t.Cleanup(func() {
		requests := readFile(t, filepath.Join(dir, "access.log"))
		for _, n := range c.nodes {
			if !strings.Contains(requests, ":"+n.port+" 200\n") {
				t.Errorf("%s served no request from nginx", n.url)
			}
		}
		if t.Failed() {
			t.Logf("output of nginx:\n%.4000s", nginx.Output.String())
		}
	})
	base := "http://" + address
	testkit.WaitUntil(c.t, "nginx is ready", func() bool { return statusOf(base+"/readyz") == http.StatusOK })
	return base
}

// bench runs agentmbx bench until finish is called. finish checks that every item was
// delivered exactly once.
func (c *testCluster) bench(base string, rate int) (finish func() load.Report) {
	t := c.t
	t.Helper()
	cmd := plainProgram(t, nil, "bench", "--json", "--url", base, "--proxy-retries",
		"--senders", "8", "--targets", "4", "--batch", "2", "--rate", fmt.Sprint(rate), "--duration", "1h")
	var report testkit.Buffer
	cmd.Stdout = &report
	p := launch(t, cmd)
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("output of the bench:\n%s%s", &report, p.Output)
		}
	})
	c.awaitTraffic()
	return func() load.Report {
		t.Helper()
		_ = cmd.Process.Signal(os.Interrupt) // if it has stopped early, the verdict gives the reason
		p.Wait()
		r := decode[load.Report](t, commandResult{out: report.String(), errw: p.Output.String()})
		// The bench reports "interrupted" only if it found no other problem.
		if r.Verdict != load.VerdictInterrupted || r.Totals.Acked != r.Totals.Pushed || !r.Left.Empty {
			t.Errorf("%s: got %+v; want every item delivered once", r.Headline, r.Totals)
		}
		if stored := c.count("SELECT count(*) FROM dedup"); int64(stored) != r.Totals.Pushed {
			t.Errorf("the relay recorded %d items; the bench pushed %d", stored, r.Totals.Pushed)
		}
		t.Logf("%+v, rejected requests %v", r.Totals, r.RefusedCalls)
		return r
	}
}

// awaitTraffic waits until the relay has accepted more of the bench's items.
func (c *testCluster) awaitTraffic() {
	c.t.Helper()
	const accepted = "SELECT count(*) FROM dedup"
	goal := c.count(accepted) + 200
	testkit.WaitUntil(c.t, "the bench makes progress", func() bool { return c.count(accepted) >= goal })
}
