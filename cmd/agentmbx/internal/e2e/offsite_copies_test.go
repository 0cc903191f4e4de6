package e2e

//test:file bucket raceprogram

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/backup/drill"
	"github.com/agentmbx/agentmbx/relay/evidence/postgres/postgrestest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// staging returns a relay with r's variables, but its own folder and port.
func (r *bucketRelay) staging(env ...string) *bucketRelay {
	c := *r
	c.process, c.dir = nil, filepath.Join(r.t.TempDir(), "staging")
	c.env = slices.Concat(r.env, []string{"MBX_RELAY_DIR=" + c.dir, "MBX_RELAY_PORT=" + quietPort(r.t)}, env)
	return &c
}

func (r *bucketRelay) copyVolumeTo(c *bucketRelay) {
	r.t.Helper()
	if err := os.Mkdir(c.dir, 0o700); err != nil {
		r.t.Fatal(err)
	}
	writeFile(r.t, filepath.Join(c.dir, "relay.db"), readFile(r.t, filepath.Join(r.dir, "relay.db")))
}

func (r *bucketRelay) awaitProblem(text string) {
	r.t.Helper()
	testkit.WaitUntil(r.t, "status reports "+text, func() bool { return strings.Contains(strings.Join(r.status().Problems, "\n"), text) })
}

func (r *bucketRelay) awaitHealthy() {
	r.t.Helper()
	r.awaitRecord()
	r.awaitBackup()
	r.run("status").want(r.t, 0, "")
	if log := r.Output.String(); strings.Contains(log, "two relays use") {
		r.t.Errorf("got a false alarm:\n%s", log)
	}
}

func (r *bucketRelay) wantObjects(keys ...string) {
	r.t.Helper()
	have := r.bucket.Keys()
	for _, key := range keys {
		if !slices.Contains(have, key) || !slices.Contains(have, key+".json") {
			r.t.Errorf("%s was removed; the bucket has %q", key, have)
		}
	}
}

// The production relay must detect a staging copy that uses its bucket, even while it is idle.
func TestStagingCopyBesideProduction(t *testing.T) {
	hook := &webhook{status: http.StatusOK}
	alerts := httptest.NewServer(hook)
	t.Cleanup(alerts.Close)
	r := newBucketRelay(t, "MBX_BACKUP_KEEP=1", fmt.Sprintf(`MBX_ALERTS={"channels":{"ops":{"type":"webhook","url":%q}}}`, alerts.URL))
	r.serveHosts()
	gamma := newClient("gamma")
	gamma.enrol(t, r.url)
	r.run("admin", "enrolments", "block", "gamma", "--reason", "a loop", "--yes").want(t, 0, "")
	r.push()
	own, key := r.backup()
	r.awaitRecord()

	c := r.staging()
	c.serve()
	c.awaitBackup()
	c.revoke("beta")
	c.run("admin", "enrolments", "unblock", "gamma", "--yes").want(t, 0, "")
	theirs, theirKey := c.backup()
	r.awaitProblem("a copy of this one")
	c.awaitProblem("this relay is a copy")
	testkit.WaitUntil(t, "both have sent an alert", func() bool {
		return strings.Contains(hook.received(), "a copy of this one") && strings.Contains(hook.received(), "this relay is a copy")
	})
	for _, relay := range []*bucketRelay{r, c} {
		relay.run("status").want(t, 5, "MBX_BACKUP_READ_ONLY")
		relay.WaitForText("two relays use the bucket", 1)
	}
	r.run("backups", "prune").want(t, 0, "")
	r.wantObjects(key, theirKey)
	if d := decode[drill.Receipt](t, r.run("drill", "--json")); !d.Passed || d.File != own.Offsite {
		t.Errorf("got drill %+v; want production's backup", d)
	}
	r.run("drill", theirs.Offsite).want(t, 2, "another relay")

	r.revoke("alpha")
	r.awaitRecord()
	c.backup()
	c.Kill()
	r.loseVolume()
	r.serve()
	wantSubstrings(t, r.Output.String(), "two relays wrote to the bucket")
	r.wantKeptOut(r.alpha)
	r.wantKeptOut(gamma)
	wantPull(t, r.beta, r.process, 1)
	r.run("status").want(t, 5, "may be a test copy")
	r.acknowledgeRecovery()
	r.awaitHealthy()
}

func TestCopyOfAStoppedRelay(t *testing.T) {
	for name, copyStore := range map[string]func(r, c *bucketRelay){
		"volume":  (*bucketRelay).copyVolumeTo,
		"restore": func(_, c *bucketRelay) { c.run("restore", bucketURL).want(c.t, 0, "") },
	} {
		t.Run(name, func(t *testing.T) {
			r := newBucketRelay(t, "MBX_BACKUP_KEEP=1")
			r.serveHosts()
			own, key := r.backup()
			r.Stop()
			c := r.staging()
			copyStore(r, c)
			c.revoke("beta")
			c.backup()
			theirs, _ := c.backup()
			r.wantObjects(key)

			r.run("restore", bucketURL).want(t, 0, own.Offsite)
			r.serve()
			r.beta.enrol(t, r.url)
			r.awaitProblem("a copy of this one")
			r.Stop()

			// The operator decides that the copy is the real relay.
			c.serve()
			c.awaitProblem("this relay is a copy")
			c.awaitBackup()
			c.run("backup", "--take-over").want(t, 0, "")
			c.run("status").want(t, 0, "")
			c.loseVolume()
			c.serve()
			c.wantKeptOut(r.beta)
			c.awaitHealthy()
			if strings.Contains(c.run("backups").out, theirs.Offsite) {
				t.Errorf("got %s; want the copy's own older backup pruned", theirs.Offsite)
			}
		})
	}
}

func TestOneRelayIsNeverMistakenForTwo(t *testing.T) {
	r := newBucketRelay(t, "MBX_BACKUP_KEEP=1")
	r.serveHosts()
	r.backup()
	for _, change := range [][]string{nil, {"rotate-epoch", "--reason", "a test"}, {"backup"}, {"restore", bucketURL}} {
		r.Stop()
		if change != nil {
			r.run(change...).want(t, 0, "")
		}
		r.serve()
		r.awaitHealthy()
		r.backup()
		if got := r.verified(); len(got) != 1 {
			t.Errorf("after %q: got %q; want the older backups pruned", change, got)
		}
	}
	r.Stop()
	moved := r.staging()
	if err := os.Rename(r.dir, moved.dir); err != nil {
		t.Fatal(err)
	}
	moved.serve()
	moved.awaitHealthy()
	moved.run("drill").want(t, 0, "drill passed")
}

func TestPostgresReplicasAreOneRelayAndACopyIsAnother(t *testing.T) {
	r := newBucketRelay(t, "MBX_BACKUP_KEEP=1")
	server := postgrestest.Shared(t)
	name, url, err := server.OwnedDatabase(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	r.serveHosts()
	r.backup()
	r.Stop()
	r.env = append(r.env, "MBX_RELAY_DATABASE_URL="+url)
	r.run("migrate", "--to", "postgres").want(t, 0, "identical")
	follower := r.staging()
	r.serve()
	r.awaitHealthy()
	follower.serve()
	r.backup()
	follower.backup()
	r.awaitHealthy()
	r.Stop()
	follower.revoke("alpha")
	follower.awaitHealthy()
	follower.Stop()
	r.run("restore", bucketURL).want(t, 0, "")
	own, key := r.backup()
	if got := r.verified(); len(got) != 2 {
		t.Errorf("got %q; want the newest backup, and the last from before the migration", got)
	}

	server.Exec(t, server.AdminDSN("postgres"), fmt.Sprintf("CREATE DATABASE %s_copy TEMPLATE %[1]s OWNER %[1]s", name))
	c := r.staging("MBX_RELAY_DATABASE_URL=" + server.DSN(name, postgrestest.OwnerPassword, name+"_copy"))
	c.serve()
	c.awaitBackup()
	c.revoke("beta")
	c.backup()
	r.wantObjects(key)
	r.run("restore", bucketURL).want(t, 0, own.Offsite)
	r.serve()
	r.beta.enrol(t, r.url)
	r.awaitProblem("a copy of this one")
	c.awaitProblem("this relay is a copy")
}

func TestReadOnlyBucket(t *testing.T) {
	r := newBucketRelay(t)
	c := r.staging("MBX_BACKUP_READ_ONLY=true")
	c.run("serve").want(t, 3, "lists nothing to restore")
	r.serveHosts()
	r.push()
	m, key := r.backup()
	r.revoke("alpha")
	r.Stop()
	r.bucket.SetFault(func(w http.ResponseWriter, q *http.Request, next http.Handler) {
		if q.Method != http.MethodGet {
			t.Errorf("got %s %s; want no write", q.Method, q.URL)
		}
		next.ServeHTTP(w, q)
	})

	c.serve()
	c.wantKeptOut(r.alpha)
	wantPull(t, r.beta, c.process, 1)
	c.revoke("beta")
	c.awaitBackup()
	c.run("drill").want(t, 0, "drill passed")
	c.run("backups", "prune").want(t, 0, "")
	c.run("backup", "--take-over").want(t, 2, "nothing to take over")
	c.run("status").want(t, 0, "read-only")
	r.flipBit(key)
	c.run("verify", m.Offsite).want(t, 5, "MBX_BACKUP_READ_ONLY forbids")
	c.Stop()
}
