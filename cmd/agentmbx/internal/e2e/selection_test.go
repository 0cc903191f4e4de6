package e2e

import (
	"path/filepath"
	"testing"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/store/postgres/pgtest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// No failure of the relay in MBX_ADMIN_URL sends a command to the store in MBX_RELAY_DIR.
func TestFailingRemoteRelayIsNotReplaced(t *testing.T) {
	remote := newFetchRelay(t)
	own, dir, file, _ := serveWithBackup(t)
	readLog := func() string { return relayCommandIn(t, dir)("log", "--all", "--json").out }
	own.Stop()
	before := readLog()
	wrongToken, _ := newToken(t)
	for name, env := range map[string][]string{
		"down":            {"MBX_ADMIN_URL=http://127.0.0.1:" + quietPort(t), "MBX_ADMIN_TOKEN_FILE=" + remote.token},
		"read-only token": {"MBX_ADMIN_URL=http://" + remote.address, "MBX_ADMIN_TOKEN_FILE=" + remote.readToken},
		"wrong token":     {"MBX_ADMIN_URL=http://" + remote.address, "MBX_ADMIN_TOKEN_FILE=" + wrongToken},
	} {
		env = append(env, "MBX_RELAY_DIR="+dir)
		for _, args := range [][]string{{"backup", "--quiet"}, {"backups", "prune"}, {"drill", file}, {"rotate-epoch"}, {"restore", file}} {
			if got := runProgram(t, env, append([]string{"relay"}, args...)...); got.code == 0 {
				t.Errorf("%s: %s: got %+v; want a failure", name, args[0], got)
			}
		}
	}
	testkit.Equal(t, "the local store's log", readLog(), before)

	// A relay's own environment may have the variable.
	serve(t, dir, "MBX_ADMIN_URL=http://"+remote.address, "MBX_RELAY_DIR="+dir)
}

func TestPostgresVariableDoesNotReplaceANamedStore(t *testing.T) {
	t.Parallel()
	staging, dir, file, _ := serveWithBackup(t)
	d, replicaDir := newDatabaseRelay(t, pgtest.URL(t)), t.TempDir()
	prod := d.serve(replicaDir)
	staging.Stop()
	for _, args := range [][]string{{"rotate-epoch"}, {"backup"}, {"status"}, {"rekey", "--dry-run"}, {"restore", file, "--force"}} {
		d.run(replicaDir, append([]string{"relay", "--store-dir", dir}, args...)...).want(t, cmdutil.CodeUsage, dir+" has an SQLite store, but MBX_RELAY_DATABASE_URL")
	}

	// A replica's folder is allowed, even with a store left over.
	d.run(dir, "relay", "status", "--store-dir", t.TempDir(), "--json").want(t, 0, prod.epoch)
	writeFile(t, filepath.Join(replicaDir, "relay.db"), readFile(t, file))
	d.run(dir, "relay", "status", "--store-dir", replicaDir, "--json").want(t, 0, prod.epoch)
}

// Several relays may have the same default folder, and only one of them has its socket.
func TestPostgresCommandsAvoidAnotherRelaysSocket(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	first, other := newDatabaseRelay(t, pgtest.URL(t)), newDatabaseRelay(t, pgtest.URL(t))
	first.serve(dir)
	other.serve(dir)
	other.run(dir, "relay", "config", "reload").want(t, cmdutil.CodeNotFound, "does not serve the database")
	other.run(dir, "relay", "admin", "profile", "heap", filepath.Join(t.TempDir(), "heap")).want(t, cmdutil.CodeNotFound, "does not serve the database")
	other.run(dir, "relay", "support-bundle", t.TempDir()).want(t, 0, "shell-settings.json")

	other.run(dir, "relay", "config", "reload", "--store-dir", dir).want(t, 0, "applied")
	first.url += "&options=-cgeqo%3Doff" // another URL of the same database
	first.run(dir, "relay", "config", "reload").want(t, 0, "applied")
}
