package e2e

import (
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// The operator revokes the sender first without --stolen, which must leave its task running.
//
//test:gate
func TestWorkerStopsTheTaskOfAStolenHost(t *testing.T) {
	t.Parallel()
	store := t.TempDir()
	home, work := homesOnRelay(t, serve(t, store))
	revoke := func(flags ...string) {
		args := []string{"relay", "admin", "hosts", "revoke", "home", "--reason", "lost", "--yes", "--store-dir", store}
		runToEnd(t, programIn(t, "", append(args, flags...)...)).want(t, 0, "revoked")
	}
	worker := work.startWork(`echo "running attempt $MBX_TASK_ATTEMPT" >&2; sleep 1000`, "--lease", "1s")
	task := strings.Fields(home.run("send", "worker@work", "--subject", "s", "--body", "hang", "--wait-sent"))[0]
	worker.WaitForText("running attempt 1", 1)

	revoke()
	testkit.WaitUntil(t, "work has learnt of the revocation", func() bool { return strings.Contains(work.run("peers"), "REVOKED") })
	testkit.Contains(t, "inbox", work.run("inbox", "worker"), task)

	revoke("--stolen")
	worker.WaitForText("task stopped and given back", 1)
	testkit.Contains(t, "peers", work.run("peers"), "PAUSED")
	testkit.Contains(t, "withheld mail", work.run("inbox", "worker", "--withheld"), "owner@home (paused)")
	runToEnd(t, work.command("doctor", "--offline")).want(t, cmdutil.CodeUnhealthy, "agentmbx peers resume home")

	testkit.Contains(t, "resume", work.run("peers", "resume", "home"), "released 1 open message")
	worker.WaitForText("running attempt 1", 2)
	runToEnd(t, work.command("peers", "resume", "home")).want(t, cmdutil.CodeNotFound, "no host with this name is paused")
	worker.Stop()
}
