//go:build integration

package e2e

import (
	"path/filepath"
	"testing"

	"github.com/agentmbx/agentmbx/relay/evidence/postgres/postgrestest"
)

// The commands that move a whole store work through PgBouncer in transaction mode.
func TestMigrateThroughPgBouncer(t *testing.T) {
	t.Parallel()
	pg := postgrestest.Shared(t)
	name, direct, err := pg.OwnedDatabase(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	d := newDatabaseRelay(t, pg.StartPooler(t, name, "default_pool_size = 3", "server_round_robin = 1").Via(direct))
	dir, file := t.TempDir(), filepath.Join(t.TempDir(), "relay.backup")
	from, to := newClient("from"), newClient("to")
	push := func(p *process) {
		t.Helper()
		if got, err := from.push(p.url, relayKey(t, p.url), from.item(to)); err != nil || got[0].Status != "accepted" {
			t.Fatalf("push: got %+v, %v", got, err)
		}
	}
	p := serve(t, dir, "MBX_RELAY_KEY="+d.key)
	from.enrol(t, p.url)
	to.enrol(t, p.url)
	push(p)
	p.Stop()
	d.run(dir, "relay", "migrate", "--to", "postgres").want(t, 0, "identical")

	p = d.serve(dir)
	push(p)
	d.run(dir, "relay", "backup", file).want(t, 0, "")
	d.run(dir, "relay", "verify", file).want(t, 0, "")
	push(p)
	d.run(dir, "relay", "restore", file).want(t, 3, "RELAY_RUNNING")
	p.Stop()
	d.run(dir, "relay", "restore", file).want(t, 0, "")
	d.run(dir, "relay", "migrate", "--to", "sqlite").want(t, 0, "identical")

	p = serve(t, dir, "MBX_RELAY_KEY="+d.key)
	wantPull(t, to, p, 3)
	wantRestored(t, dir, restoredMail{fromBackup: 2, kept: 1})
}
