package e2e

import (
	"encoding/json"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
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

func TestCommandKeepsTheRelaysDays(t *testing.T) {
	t.Parallel()
	const schedule = "schedule: 'CRON_TZ=Asia/Tokyo 0 0 29 2 *'"
	c := serveConfigured(t, "backup: {"+schedule+"}", "MBX_BACKUP_SCHEDULE=")
	backUp := func() backup.Manifest {
		return decode[backup.Manifest](t, runProgram(t, nil, "relay", "backup", "--json", "--store-dir", c.dir))
	}
	for _, hour := range []int{13, 14, 15} { // the last is midnight in Tokyo
		m := backUp()
		m.At = time.Date(2026, 3, 1, hour, 0, 0, 0, time.UTC)
		testkit.NoError(t, os.WriteFile(m.File+".json", testkit.Must(json.Marshal(m)), 0o600))
	}
	c.reload("backup: {keep: 1, keep_daily: 5, "+schedule+"}", "backup.keep backup.keep_daily", "")
	plan := c.command(0, "backups", "prune", "--dry-run")
	wantSubstrings(t, plan, "last of 2026-03-01, day 2 of 5", "not the last of its day", "1 would be removed, 2 kept")
	wantSubstrings(t, c.command(0, "backups", "prune", "--dry-run", "--json"), `"day"`, `"2026-03-02"`)

	c.Stop()
	c.write("agentmbx.yaml", "backup: {keep: 1}")
	wantSubstrings(t, c.command(0, "backups", "prune", "--dry-run"), plan)
	before := backUp()
	c.command(0, "restore", "latest", "--yes")
	testkit.Equal(t, "the manifest has the restore", backUp().StoreRestored.After(before.At), true)
	wantSubstrings(t, c.command(0, "backups", "prune"), "0 removed, 4 kept")

	c.write("agentmbx.yaml", "backup: {keep: 1, keep_daily: 0}")
	wantSubstrings(t, c.command(0, "backups", "prune"), "3 removed, 1 kept")
}
