package compat

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
)

// A replica serves a cluster's database from its own folder, and has one host as its client.
type replica struct {
	*sandbox
	relay  server
	client host
}

// A cluster is two replicas on PostgreSQL with a bucket.
type cluster struct {
	t        *testing.T
	replicas [2]*replica
	settings []string // all but the database's URL
	revoked  []clientKey
}

func newCluster(t *testing.T, b build) *cluster {
	_, dsn := newDatabase(t)
	keygen := func(line string) string { return strings.TrimSpace(newSandbox(t, b).run(line)) }
	c := &cluster{t: t, settings: append(s3test.Start(t).Env(),
		"MBX_RELAY_KEY="+keygen("relay keygen"), "MBX_BACKUP_URL="+bucketURL, "MBX_BACKUP_ALLOW_UNENCRYPTED=true",
		"MBX_BACKUP_SCHEDULE=off", "MBX_DRILL_SCHEDULE=off", "MBX_RELAY_LIMIT_ENROL_PER_MINUTE=1000")}
	for i, name := range []string{"alpha", "beta"} {
		s := newSandbox(t, b).with(c.settings...).with("MBX_RELAY_DATABASE_URL=" + dsn)
		c.replicas[i] = &replica{sandbox: s, client: newHost(t, b, name)}
	}
	for _, daemon := range pairOnLAN(c.replicas[0].client, c.replicas[1].client) {
		daemon.stop()
	}
	c.replicas[0].start(b)
	c.replicas[0].awaitLeadership()
	c.replicas[1].start(b)
	return c
}

func (r *replica) start(b build) {
	r.binary = b.binary
	r.relay = r.startRelay()
	r.client.run("relay set", r.relay.url())
}

// restart stops r, waits until other leads, and starts r with the build b.
func (r *replica) restart(b build, other *replica) {
	r.relay.stop()
	other.awaitLeadership()
	r.start(b)
}

// work sends mail through both replicas. Each also revokes a host and takes a backup.
func (c *cluster) work() {
	c.t.Helper()
	alpha, beta := c.replicas[0].client, c.replicas[1].client
	sync := func() {
		alpha.run("daemon --once --no-lan")
		beta.run("daemon --once --no-lan")
	}
	sync()
	exchange(c.t, alpha, beta, sync)
	for i, r := range slices.Backward(c.replicas[:]) {
		other, key := c.replicas[1-i], newClientKey(fmt.Sprint("stolen-", len(c.revoked)))
		if got := other.relay.enrol(key, ""); got != "200" {
			c.t.Fatalf("enrolment of %s: got %s; want 200", key.Name, got)
		}
		r.run("relay admin enrolments revoke --reason test --yes", key.Name)
		c.revoked = append(c.revoked, key)
		c.checkRevoked(other.relay)
		r.run("relay backup")
	}
}

func (c *cluster) checkRevoked(relay server) {
	c.t.Helper()
	for _, key := range c.revoked {
		if got := relay.enrol(key, ""); !strings.HasPrefix(got, "403") {
			c.t.Errorf("enrolment of the revoked host %s: got %s; want 403", key.Name, got)
		}
	}
}

// checkHealthy waits until the leader has listed the bucket again, which is when it would notice
// another relay. Both replicas must then be healthy.
func (c *cluster) checkHealthy(stage string, leader *replica) {
	c.t.Helper()
	began := time.Now()
	eventually(c.t, func() error {
		_, status := leader.try("relay status")
		listed, err := time.Parse(time.RFC3339, textAt(status, "relay.offsite.checked_at"))
		if err != nil || !listed.After(began) {
			return fmt.Errorf("%s: the leader has not listed the bucket: %v", stage, status)
		}
		return nil
	})
	for i, r := range c.replicas {
		if code, status := r.try("relay status"); code != 0 {
			c.t.Errorf("%s: status of replica %d exits %d: %v", stage, i, code, at(status, "relay.problems"))
		}
	}
}

// TestRollingUpgrade upgrades two replicas one at a time, while both versions serve, lead and
// write to the bucket.
//
//test:realclock
func TestRollingUpgrade(t *testing.T) {
	t.Parallel()
	c := newCluster(t, release)
	last, first := c.replicas[0], c.replicas[1]
	last.run("relay backup")

	first.restart(current, last)
	c.work()
	c.checkHealthy("the release leads", last)

	last.restart(release, first)
	c.work()
	c.checkHealthy("the working tree leads", first)

	last.restart(current, first)
	first.restart(current, last)
	c.checkHealthy("both are upgraded", last)
	if log := last.run("relay admin log --all --json"); strings.Contains(log, "bucket-conflict") {
		t.Errorf("the relay log reports another relay:\n%s", log)
	}

	for _, r := range c.replicas {
		r.relay.stop()
	}
	recovered := newSandbox(t, current).with(c.settings...).with("MBX_RELAY_RESTORE_IF_EMPTY=true")
	c.checkRevoked(recovered.startRelay())
	if code, status := recovered.try("relay status"); code != 0 {
		t.Errorf("status after a recovery exits %d: %v", code, at(status, "relay.problems"))
	}
}
