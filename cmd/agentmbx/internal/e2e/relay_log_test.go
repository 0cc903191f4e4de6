package e2e

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// Without an alert channel, the relay log still has every start, stop, crash and condition.
// The condition is that the newest backup is gone, although an older one is left.
func TestRelayLogRecordsItsLife(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	run := func(args ...string) commandResult {
		return runProgram(t, []string{"MBX_RELAY_DIR=" + dir}, append([]string{"relay"}, args...)...)
	}
	lifeOps := regexp.MustCompile(`"op":"(start|stop|crash|condition-begin|condition-end)"`)
	awaitOps := func(want ...string) {
		t.Helper()
		testkit.WaitUntil(t, "the log has "+strings.Join(want, ", "), func() bool {
			var got []string
			for line := range strings.Lines(run("admin", "log", "--all", "--json-lines").out) {
				if m := lifeOps.FindStringSubmatch(line); m != nil && !strings.Contains(line, "disk-low") {
					got = slices.Insert(got, 0, m[1])
				}
			}
			return slices.Equal(got, want)
		})
	}
	serve(t, dir).Kill()
	p := serve(t, dir, "MBX_LOG_LEVEL=warn")
	run("backup").want(t, 0, "")
	run("backup").want(t, 0, "")
	backups, err := filepath.Glob(filepath.Join(dir, "backups", "*.db"))
	if err != nil || len(backups) != 2 {
		t.Fatalf("got %q, %v; want two backups", backups, err)
	}
	if err := os.Remove(backups[1]); err != nil {
		t.Fatal(err)
	}
	run("status").want(t, 5, "the last backup no longer exists")
	awaitOps("start", "crash", "start", "condition-begin")
	run("backup").want(t, 0, "")
	run("status").want(t, 0, "")
	awaitOps("start", "crash", "start", "condition-begin", "condition-end")
	p.Stop()
	awaitOps("start", "crash", "start", "condition-begin", "condition-end", "stop")
	if log := p.Output.String(); strings.Contains(log, "level=INFO") || strings.Count(log, "condition=backup-missing") != 1 {
		t.Errorf("got this log; want the condition once, and no line below the level:\n%s", log)
	}
}
