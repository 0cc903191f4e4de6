package e2e

import (
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/store/postgres/pgtest"
)

func TestPostgresReplicaWithoutAuthority(t *testing.T) {
	t.Parallel()
	d, dir, away := newDatabaseRelay(t, pgtest.URL(t)), t.TempDir(), t.TempDir()
	d.serve(t.TempDir(), "MBX_RELAY_AUTHORITY=approval")
	d.run(away, "relay", "admin", "invites", "create").want(t, 0, "mbxi_")

	// This command has no MBX_RELAY_AUTHORITY, but must not conclude that the replica has none.
	status := d.run(away, "relay", "status")
	status.want(t, 0, "unknown: only a replica can report who may enrol")
	if strings.Contains(status.out, "any host") {
		t.Errorf("got\n%swant no claim that the relay is open", status.out)
	}
	d.run(away, "relay", "config", "show").want(t, 0, "this shell's settings")

	open := d.serve(dir, "MBX_AUTHORITY=approval")
	open.awaitLogged("did you mean MBX_RELAY_AUTHORITY?", 1)
	open.awaitLogged("any host may now enrol", 1)
	await(t, "the replica has the socket", func() bool { return d.self(dir) != "" })
	d.run(dir, "relay", "status").want(t, 5, "any host may now enrol")
}
