package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/store/postgres/pgtest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// checkRestoreAttempts restores a stopped relay four times, and returns the first replaced store.
func checkRestoreAttempts(t *testing.T, run func(...string) commandResult, file string) string {
	t.Helper()
	var made []string
	for i := range 4 {
		if i == 3 {
			run("restore", file, "--dry-run").want(t, 0, "the replaced store "+made[1])
		}
		made = append(made, decode[restore.Receipt](t, run("restore", file, "--json")).Rollback)
	}
	var kept []string
	for _, s := range decode[[]backup.ReplacedStore](t, run("backups", "--replaced", "--json")) {
		kept = append(kept, s.Path)
	}
	testkit.EqualSlices(t, "kept", kept, []string{made[3], made[2], made[0]})
	return made[0]
}

func TestReplacedStoresOfAStoppedRelay(t *testing.T) {
	t.Parallel()
	p, dir, file, _ := serveWithBackup(t)
	p.Stop()
	run := relayCommandIn(t, dir)
	first := checkRestoreAttempts(t, run, file)
	run("backups").want(t, 0, first)
	if out := run("backups").out + run("backups", "--json").out; strings.Contains(out, first) {
		t.Errorf("got %s; want only backups on standard output", out)
	}
	prune := []string{"backups", "prune", "--replaced", "--yes"}
	run("backups", "prune", "--replaced").want(t, cmdutil.CodeUsage, "add --yes")
	run("backups", "prune", "--replaced", "--dry-run").want(t, 0, "3 would be removed")

	db, work := filepath.Join(dir, "relay.db"), filepath.Join(dir, "restore.partial")
	testkit.NoError(t, os.Mkdir(work, 0o700))
	run(prune...).want(t, cmdutil.CodeRefused, "was interrupted")
	testkit.NoError(t, os.Remove(work))
	testkit.NoError(t, os.Rename(db, db+".away"))
	run(prune...).want(t, cmdutil.CodeNotFound, "the best copy left")
	testkit.NoError(t, os.Rename(db+".away", db))

	runProgram(t, []string{"MBX_RELAY_DIR=" + dir, "MBX_RELAY_RESTORE_FROM=" + first}, append([]string{"relay"}, prune...)...).want(t, 0, "2 removed, 1 kept")
	run(prune...).want(t, 0, "1 removed, 0 kept")
	run(prune...).want(t, 0, "0 removed")
	run("log", "--op", "backup-prune", "--json").want(t, 0, first)
}

func TestReplacedStoresOfARemoteRelay(t *testing.T) {
	t.Parallel()
	p, dir, file, _ := serveWithBackup(t)
	p.Stop()
	run, token, address := relayCommandIn(t, dir), filepath.Join(t.TempDir(), "token"), "127.0.0.1:"+quietPort(t)
	writeFile(t, token, run("admin", "tokens", "create", "owner").out)
	first := checkRestoreAttempts(t, run, file)
	serve(t, dir, "MBX_ADMIN_LISTEN="+address)
	remote := func(args ...string) commandResult {
		return run(append(args, "--url", "http://"+address, "--token-file", token)...)
	}
	remote("backups").want(t, 0, first)
	remote("restore", first, "--dry-run").want(t, 0, "would remove")
	_, err := restoreAfter(t, dir, admin.RestoreAction{File: first}, func() {
		remote("backups", "prune", "--replaced", "--yes").want(t, 0, "2 removed, 1 kept")
	})
	testkit.NoError(t, err)
	remote("backups", "prune", "--replaced", "--yes", "--json").want(t, 0, first)
	remote("backups", "--replaced").want(t, 0, "no replaced stores")
}

func TestPostgresReplacedStores(t *testing.T) {
	t.Parallel()
	d, dir, file := newDatabaseRelay(t, pgtest.URL(t)), t.TempDir(), filepath.Join(t.TempDir(), "relay.backup")
	run := func(args ...string) commandResult { return d.run(dir, append([]string{"relay"}, args...)...) }
	p := d.start(dir)
	p.awaitServing()
	run("backup", file).want(t, 0, "")
	p.Stop()
	checkRestoreAttempts(t, run, file)
	run("backups", "prune", "--replaced", "--yes").want(t, 0, "3 removed")
}
