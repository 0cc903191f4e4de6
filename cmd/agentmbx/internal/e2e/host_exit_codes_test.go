package e2e

import (
	"testing"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestLeaveFailsWhileTheRelayHoldsMail(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	home, work := homesOnRelay(t, serve(t, dir))
	work.daemon.Stop()
	work.run("daemon", "--once", "--no-lan") // the daemon may not have enrolled yet
	changeItems := func(action string) {
		runProgram(t, nil, "relay", "admin", "items", action, "--sender", "home", "--reason", "test", "--yes", "--store-dir", dir).want(t, 0, "")
	}
	home.run("send", "owner@work", "--subject", "s", "--body", "b", "--wait-sent", "--timeout", testkit.Timeout.String())
	changeItems("hold")
	got := runToEnd(t, work.command("leave", "--yes"))
	got.want(t, cmdutil.CodeFailed, "has not ended: keep ")
	wantSubstrings(t, got.out, "the relay has held mail for this host")

	changeItems("release")
	runToEnd(t, work.command("leave", "--yes")).want(t, 0, "has ended, and the name is free")
}

func TestJobWaitsForTheMemberList(t *testing.T) {
	r := newJobRig(t)
	r.studio.run("mailbox", "add", "worker", "--role", "review")
	for _, to := range []string{"role:review", "*"} {
		job := r.job("text", "--wait-reply", "--raw")
		job.Args[2] = to
		runToEnd(t, job).want(t, 0, "text")
		r.wantNoTrace()
	}
}

func TestMCPSendFailsWithoutTheMemberList(t *testing.T) {
	t.Parallel()
	laptop := newHome(t, "laptop")
	laptop.joinSleepingGroup(serve(t, t.TempDir()))
	c := connectMCP(laptop, "builder")
	defer c.close()
	c.wantError("mbx_send", `{"to":["role:review"],"subject":"s","body":"b"}`, "no member list has arrived from lead yet; try again")
}
