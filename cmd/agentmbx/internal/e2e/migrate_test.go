package e2e

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/storage"
	"github.com/agentmbx/agentmbx/relay/evidence/postgres/postgrestest"
	"github.com/agentmbx/agentmbx/relay/store/postgres/pgtest"
)

// A relay moves to PostgreSQL, loses its database, recovers from the bucket and moves back.
func TestMigrateAndLoseTheDatabase(t *testing.T) {
	r := newBucketRelay(t)
	r.serveHosts()
	r.push()
	epoch, withoutDatabase := r.epoch, r.env
	useNewDatabase := func() { r.env = append(withoutDatabase, "MBX_RELAY_DATABASE_URL="+pgtest.URL(t)) }
	wantServed := func(items int64) {
		t.Helper()
		if got := r.status().Totals.Items; r.epoch != epoch || got != items {
			t.Errorf("got epoch %s and %d items; want %s and %d", r.epoch, got, epoch, items)
		}
	}

	r.run("migrate", "--to", "postgres").want(t, cmdutil.CodeUsage, "MBX_RELAY_DATABASE_URL")
	useNewDatabase()
	r.run("migrate").want(t, cmdutil.CodeUsage, "--to")
	r.run("migrate", "--to", "postgres").want(t, cmdutil.CodeRefused, "RELAY_RUNNING")
	r.Stop()
	got := r.run("migrate", "--to", "PostgreSQL")
	got.want(t, 0, "identical")
	if strings.Contains(got.out+got.errw, "postgres://") {
		t.Errorf("the output has the database URL:\n%s%s", got.out, got.errw)
	}
	r.serve()
	r.push()
	wantServed(2)

	taken, _ := r.backup()
	r.run("backups").want(t, 0, taken.Offsite)
	r.run("verify", taken.File).want(t, 0, "")
	r.run("drill").want(t, 0, "drill passed")
	r.run("restore", taken.File, "--store-dir", t.TempDir()).want(t, cmdutil.CodeRefused, "RELAY_RUNNING")
	r.run("restore", taken.File, "--restart", "--yes").want(t, cmdutil.CodeRefused, "stop every replica")
	r.revoke("alpha")
	r.awaitRecord()

	r.loseVolume()
	useNewDatabase()
	r.serve()
	r.wantKeptOut(r.alpha)
	if r.epoch == epoch {
		t.Error("the restore kept the epoch")
	}
	epoch = r.epoch
	r.Stop()

	if result := decode[storage.MigrateResult](t, r.run("migrate", "--to", "sqlite", "--json")); result.Rows["items"] != 2 {
		t.Errorf("got %+v; want 2 items compared", result)
	}
	r.env = withoutDatabase
	r.serve()
	wantServed(2)
}

func TestPostgresConcurrentStartsRestoreFromTheBucketOnce(t *testing.T) {
	r := newBucketRelay(t)
	r.serveHosts()
	r.push()
	r.backup()
	r.revoke("alpha")
	r.awaitRecord()
	r.loseVolume()

	d := databaseRelay{t: t, url: pgtest.URL(t)}
	r.env = append(r.env, "MBX_RELAY_DATABASE_URL="+d.url)
	var replicas []*process
	for _, dir := range []string{r.dir, r.dir, t.TempDir()} {
		replicas = append(replicas, d.start(dir, append(r.env, "MBX_RELAY_DIR="+dir)...))
	}
	for _, p := range replicas {
		r.process = p.awaitServing()
		if r.epoch != replicas[0].epoch {
			t.Errorf("got epochs %s and %s; want one", replicas[0].epoch, r.epoch)
		}
		r.wantKeptOut(r.alpha)
	}
	if log, items := r.run("log", "--op", "restore").out, r.status().Totals.Items; strings.Count(log, "\n") != 1 || items != 1 {
		t.Errorf("got %d items and\n%swant one item and one restore", items, log)
	}
}

func TestPostgresNewerSchemaIsRefused(t *testing.T) {
	t.Parallel()
	d, dir := newDatabaseRelay(t, pgtest.URL(t)), t.TempDir()
	d.serve(dir)
	file := filepath.Join(t.TempDir(), "relay.backup")
	d.run(dir, "relay", "backup", file).want(t, 0, "")
	postgrestest.Shared(t).Exec(t, d.url, "UPDATE agentmbx_relay.writer SET version = version + 1")
	for _, command := range []string{"serve --port 0", "status", "admin queues", "backup", "rotate-epoch", "rekey", "migrate --to sqlite", "restore --force " + file} {
		d.run(t.TempDir(), strings.Fields("relay "+command)...).want(t, cmdutil.CodeRefused, "run the newer binary")
	}
}

func TestMigrateChecksThatTheRelayCanStart(t *testing.T) {
	t.Parallel()
	dir, database := t.TempDir(), "MBX_RELAY_DATABASE_URL="+pgtest.URL(t)
	serve(t, dir, "MBX_EVIDENCE=on").Stop()
	migrate := func(env string, args ...string) commandResult {
		return runProgram(t, append(strings.Fields(env), database), append([]string{"relay", "migrate", "--store-dir", dir, "--to"}, args...)...)
	}
	wantRefused := func(env, to, text string) {
		t.Helper()
		migrate(env, to, "--dry-run").want(t, cmdutil.CodeUsage, text)
		migrate(env, to).want(t, cmdutil.CodeUsage, "nothing was changed")
	}
	wantRefused("MBX_EVIDENCE=on", "postgres", "MBX_EVIDENCE_SINK")
	migrate("", "postgres").want(t, 0, "last ran with MBX_EVIDENCE on") // the key is in relay.key
	wantRefused("MBX_RELAY_AUTHORITY=jwks", "sqlite", "MBX_RELAY_ISSUER")
	migrate("MBX_EVIDENCE=on", "sqlite").want(t, 0, "identical")
	serve(t, dir, "MBX_EVIDENCE=on")
}
