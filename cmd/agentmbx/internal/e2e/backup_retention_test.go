package e2e

import (
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/testkit"
)

func TestCommandKeepsWhatTheRelayWould(t *testing.T) {
	t.Parallel()
	c := serveConfigured(t, "backup: {schedule: 'off'}", "MBX_BACKUP_SCHEDULE=")
	c.reload("backup: {schedule: 'off', keep: 8}", "backup.keep", "")
	first := decode[backup.Manifest](t, runProgram(t, nil, "relay", "backup", "--json", "--store-dir", c.dir))
	c.Stop()
	c.write("agentmbx.yaml", "")
	for range 7 {
		testkit.Equal(t, "removals", strings.Count(c.command(0, "backup"), "removed"), 0)
	}
	wantSubstrings(t, c.command(0, "backup"), "removed", first.File)

	serve(t, c.dir, "MBX_BACKUP_KEEP=9", "MBX_BACKUP_SCHEDULE=off").Stop()
	c.write("agentmbx.yaml", "backup: {keep: 2}") // the relay's variable overrides this
	wantSubstrings(t, c.command(0, "backups", "prune"), "0 removed, 8 kept")
}
