//go:build integration

package e2e

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/evidence/postgres/postgrestest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// lastHeader is a transport that keeps the header of its last response.
type lastHeader struct{ http.Header }

func (l *lastHeader) RoundTrip(r *http.Request) (*http.Response, error) {
	res, err := http.DefaultTransport.RoundTrip(r)
	if err == nil {
		l.Header = res.Header
	}
	return res, err
}

func TestClusterRecoversFromDatabaseOutages(t *testing.T) {
	t.Parallel()
	c := newTestCluster(t, 2)
	c.start(c.nodes...)
	alpha, beta, response := newClient("alpha"), newClient("beta"), &lastHeader{}
	alpha.http.Transport = response
	alpha.enrol(t, c.nodes[0].url)
	beta.enrol(t, c.nodes[1].url)
	epoch, standby := infoEpoch(t, c.nodes[0].url), c.db.StartStandby(t)

	outages := []struct {
		name, reason string
		begin, end   func()
	}{
		{"stopped", "database", func() { c.db.Stop(t) }, func() { c.db.Resume(t) }},
		{"set to read-only", "read-only",
			func() { c.db.Set(t, "default_transaction_read_only", "on") },
			func() { c.db.Set(t, "default_transaction_read_only", "off") }},
		{"a standby", "read-only", func() { c.network.Switch(standby.Server) }, func() { c.network.Switch(c.db) }},
		{"dropping packets", "database", func() { c.network.SetDelay(time.Hour) }, func() { c.network.SetDelay(0) }},
	}
	for _, o := range outages {
		o.begin()
		item := alpha.item(beta)
		for _, n := range c.nodes {
			testkit.WaitUntil(c.t, fmt.Sprintf("%s reports a database that is %s", n.url, o.name), func() bool {
				code, problems := readiness(t, n.url)
				c.wantNoSecrets(fmt.Sprint(problems))
				return code == http.StatusServiceUnavailable && strings.Contains(fmt.Sprint(problems), o.reason)
			})
			var body struct{ Error, Code string }
			code, err := alpha.call(n.url, "POST", "/v2/relay/items", map[string][]pushItem{"items": {item}}, &body)
			if err != nil || code != http.StatusServiceUnavailable || response.Get("Retry-After") == "" {
				t.Errorf("%s: a push got %d %+v, %v, Retry-After %q; want a retryable 503", o.name, code, body, err, response.Get("Retry-After"))
			}
			c.wantNoSecrets(body.Error)
			if code := statusOf(n.url + "/healthz"); code != http.StatusOK {
				t.Errorf("%s: /healthz returned %d; want 200", o.name, code)
			}
		}
		o.end()
		c.awaitReady(c.nodes...)
		for i, want := range []string{"accepted", "duplicate"} {
			var got []pushResult
			testkit.WaitUntil(c.t, "a push succeeds", func() bool {
				var err error
				got, err = alpha.push(c.nodes[i].url, c.key.Public(), item)
				return err == nil
			})
			if got[0].Status != want {
				t.Errorf("after %s: a push was %s; want %s", o.name, got[0].Status, want)
			}
		}
		t.Logf("recovered from a database that was %s", o.name)
	}
	wantPull(t, beta, c.nodes[0].process, len(outages))
	if got := infoEpoch(t, c.nodes[1].url); got != epoch {
		t.Errorf("got epoch %s; want %s, since no commit was lost", got, epoch)
	}
	c.awaitLeader(c.nodes...)
	if alerts := c.settledAlerts(); alerts["crashed"] > 0 {
		t.Errorf("got alerts %v, although no replica crashed", alerts)
	}
}

func TestClusterStartsConcurrently(t *testing.T) {
	t.Parallel()
	for _, databaseLate := range []bool{false, true} {
		c := newTestCluster(t, 4)
		if databaseLate {
			c.db.Stop(t)
		}
		for _, n := range c.nodes {
			c.launch(n)
		}
		if databaseLate {
			for _, n := range c.nodes {
				testkit.WaitUntil(c.t, "a starting replica reports the outage", func() bool { return strings.Contains(readyzText(n.url), "database") })
			}
			c.db.Resume(t)
		}
		c.awaitReady(c.nodes...)
		c.awaitLeader(c.nodes...)
		for _, n := range c.nodes {
			if got, want := infoEpoch(t, n.url), infoEpoch(t, c.nodes[0].url); got != want {
				t.Errorf("%s has epoch %s; the first replica has %s", n.url, got, want)
			}
		}
		if alerts := c.settledAlerts(); len(alerts) > 0 {
			t.Errorf("got alerts %v; want none", alerts)
		}
	}
}

func TestClusterRefusesAMisconfiguredReplica(t *testing.T) {
	t.Parallel()
	c := newTestCluster(t, 2)
	c.start(c.nodes[0])
	other, err := wire.GenerateKey()
	if err != nil {
		t.Fatal(err)
	}
	const variable, password = "MBX_RELAY_DATABASE_URL=", postgrestest.OwnerPassword
	for env, want := range map[string]string{
		"MBX_RELAY_KEY=" + other.Seed():                                 "another relay key",
		variable + strings.Replace(c.dsn, password, password+"x", 1):    "password",
		variable + strings.Replace(c.dsn, "?", "_missing?", 1):          "no such database",
		variable + strings.Replace(c.dsn, "=disable", "=misspelled", 1): "MBX_RELAY_DATABASE_URL",
	} {
		n := c.nodes[1]
		c.launch(n, env)
		if code := n.Wait(); code == 0 || !strings.Contains(n.Output.String(), want) {
			t.Errorf("got exit code %d and\n%s\nwant a failure that mentions %q", code, n.Output, want)
		}
	}
	c.awaitLeader(c.nodes[0])
}
