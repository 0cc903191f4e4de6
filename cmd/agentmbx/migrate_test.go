package main

import (
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/storage"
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
	r.stop(t)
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
	r.stop(t)

	if result := decode[storage.MigrateResult](t, r.run("migrate", "--to", "sqlite", "--json")); result.Rows["items"] != 2 {
		t.Errorf("got %+v; want 2 items compared", result)
	}
	r.env = withoutDatabase
	r.serve()
	wantServed(2)
}
