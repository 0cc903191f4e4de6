package e2e

import (
	"syscall"
	"testing"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// joinSleepingGroup makes h use a group link of a new host, whose daemon is not running.
func (h *homeDir) joinSleepingGroup(relay *process) (introducer *homeDir) {
	introducer = newHome(h.t, "lead")
	introducer.run("relay", "set", relay.url)
	introducer.run("mailbox", "add", "reviewer", "--role", "review")
	h.run("join", introducer.run("pair", "--group"))
	return introducer
}

func (h *homeDir) sendAndWait(subject string, args ...string) commandResult {
	return runToEnd(h.t, h.command(append([]string{"send", "--subject", subject, "--body", "b", "--wait-sent", "--timeout", "3s"}, args...)...))
}

func (h *homeDir) copiesOf(subject string) int {
	return h.column[int]("SELECT count(*) FROM messages WHERE subject = ?", subject)[0]
}

func (h *homeDir) awaitMail(subject string) {
	h.t.Helper()
	testkit.WaitUntil(h.t, h.name+" has "+subject, func() bool { return h.copiesOf(subject) == 1 })
}

//test:realclock
func TestWaitSentReachesEarlierPeersWithoutTheMemberList(t *testing.T) {
	t.Parallel()
	relay := serve(t, t.TempDir())
	laptop, desk := newHome(t, "laptop"), newHome(t, "desk")
	desk.run("relay", "set", relay.url)
	desk.start("--no-lan")
	laptop.run("join", decode[struct{ Link string }](t, runToEnd(t, desk.command("pair", "--json"))).Link)
	laptop.start("--no-lan")
	desk.run("mailbox", "add", "reviewer", "--role", "review")
	laptop.run("mailbox", "add", "builder")
	laptop.joinSleepingGroup(relay)

	laptop.sendAndWait("with a daemon", "role:review").want(t, cmdutil.CodeTimeout, "does not go to the group's other members")
	desk.awaitMail("with a daemon")

	laptop.daemon.Stop()
	got := laptop.sendAndWait("without a daemon", "*", "--json")
	got.want(t, cmdutil.CodeTimeout, "")
	sent := decode[host.Sent](t, got)
	testkit.EqualSlices(t, "hosts", sent.Hosts, []string{"desk", "lead"})
	testkit.EqualSlices(t, "local mailboxes", sent.Local, []string{"builder"})
	testkit.Contains(t, "warning", sent.Warnings[0], "no member list")
	desk.awaitMail("without a daemon")

	got = laptop.sendAndWait("question", "reviewer", "--wait-reply", "--raw")
	got.want(t, cmdutil.CodeTimeout, "no member list")
	testkit.Equal(t, "output that could pass for a reply", got.out, "")
	desk.awaitMail("question")
	id := desk.column[string]("SELECT id FROM messages WHERE subject = 'question'")[0]
	testkit.Equal(t, "it asks for a reply", decode[host.Message](t, runToEnd(t, desk.command("read", id, "--json"))).NeedsReply, true)
	desk.run("reply", id, "--body", "late", "--wait-sent")
	laptop.run("daemon", "--once", "--no-lan")
	testkit.Equal(t, "the late reply", laptop.run("next", "--thread", id, "--raw"), "late")

	laptop.sendAndWait("named", "reviewer@desk", "builder", "--timeout", testkit.Timeout.String()).want(t, 0, "sent to desk")
}

//test:realclock
func TestFirstJobOfAGroupReachesItsSleepingIntroducer(t *testing.T) {
	t.Parallel()
	job := newHome(t, "job")
	lead := job.joinSleepingGroup(serve(t, t.TempDir()))
	job.sendAndWait("report", "role:review").want(t, cmdutil.CodeTimeout, "was sent to lead, but members may be missing")
	lead.start("--no-lan") // the job never runs again
	lead.awaitMail("report")
}

func TestWaitSentStoresItsMessageWhileTheRelayIsDown(t *testing.T) {
	t.Parallel()
	job, relay := newHome(t, "job"), serve(t, t.TempDir())
	job.joinSleepingGroup(relay)
	relay.Stop()
	job.sendAndWait("report", "role:review").want(t, cmdutil.CodeTimeout, "it stays queued here")
	testkit.Equal(t, "stored copies", job.copiesOf("report"), 1)
}

func TestWaitSentStoresNothingForAnUnknownHostOrAfterAnInterrupt(t *testing.T) {
	t.Parallel()
	job := newHome(t, "job")
	job.joinSleepingGroup(serve(t, t.TempDir()))
	got := job.sendAndWait("report", "role:review", "owner@lead", "owner@studio", "--json")
	got.want(t, cmdutil.CodeTimeout, "nothing was sent")
	testkit.Equal(t, "result", got.out, "")

	send := launch(t, job.command("send", "role:review", "--subject", "report", "--body", "b", "--wait-sent"))
	send.WaitForText("waiting for the member list", 1)
	send.Signal(syscall.SIGINT)
	testkit.Equal(t, "exit code", send.Wait(), cmdutil.CodeFailed)
	testkit.Contains(t, "error", send.Output.String(), "nothing was sent")
	testkit.Equal(t, "stored copies", job.copiesOf("report"), 0)
}
