package e2e

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// startWork runs a worker for the mailbox "worker". Its script finds the program in $0.
func (h *homeDir) startWork(script string, flags ...string) *testkit.Process {
	args := append([]string{"work", "--home", h.dir, "--mailbox", "worker"}, flags...)
	p := testkit.Start(h.t, programIn(h.t, "", append(args, "--", "sh", "-c", script, testkit.Program(h.t))...))
	p.WaitForText("ready", 1)
	return p
}

func (h *homeDir) ask(to, body string, flags ...string) commandResult {
	args := []string{"send", to, "--subject", "s", "--body", body, "--wait-reply", "--timeout", testkit.Timeout.String(), "--raw"}
	return runToEnd(h.t, h.command(append(args, flags...)...))
}

func TestWorkerServesAnotherHost(t *testing.T) {
	t.Parallel()
	home, work := homesOnRelay(t, serve(t, t.TempDir()))
	worker := work.startWork(`case $(cat) in
		fail) echo why; exit 3 ;;
		rotate) "$0" rotate-key >&2; echo rotated ;;
		hang) echo hanging >&2; sleep 1000 ;;
		*) echo done ;;
	esac`, "--lease", "1s")
	failed := home.ask("worker@work", "fail")
	failed.want(t, cmdutil.CodeFailed, "the task failed at worker@work")
	testkit.Equal(t, "the failed reply", failed.out, "The command failed: exit status 3.\nwhy\n")
	home.ask("worker@work", "rotate").want(t, 0, "rotated")

	home.daemon.Stop()
	home.ask("worker@work", "without a daemon", "--wait-sent").want(t, 0, "done")
	testkit.Contains(t, "sent", home.run("send", "worker@work", "--subject", "s", "--body", "hang", "--wait-sent"), "sent to work")
	worker.WaitForText("hanging", 1)
	work.run("peers", "remove", "home")
	worker.WaitForText("its sender's host was removed", 1)
	worker.Stop()
}

func TestSenderListsMailboxesAndStopsARunningTask(t *testing.T) {
	t.Parallel()
	home, work := homesOnRelay(t, serve(t, t.TempDir()))
	work.run("mailbox", "add", "worker", "--role", "build")
	worker := work.startWork(`[ "$(cat)" = quick ] || { echo hanging >&2; sleep 1000; }`)
	send := func(body string) string {
		return strings.Fields(home.run("send", "worker@work", "--subject", "s", "--body", body, "--wait-sent"))[0]
	}
	run := func(args ...string) commandResult { return runToEnd(t, home.command(args...)) }
	patient := "--timeout=" + testkit.Timeout.String()

	c := connectMCP(home, "owner")
	defer c.close()
	text, _ := c.try("mbx_mailboxes", `{"host":"work"}`)
	testkit.Contains(t, "mbx_mailboxes", text, `{"name":"worker","roles":["build"]}`)
	id := send("slow")
	worker.WaitForText("hanging", 1)
	text, _ = c.try("mbx_stop", `{"id":"`+id+`"}`)
	testkit.Contains(t, "mbx_stop", text, `{"host":"work","outcome":"stopped"}`)
	worker.WaitForText("task stopped", 1)

	home.daemon.Stop() // the commands do its work
	c.wantError("mbx_mailboxes", `{"host":"work"}`, "daemon is not running")
	run("peers", "mailboxes", "work", patient).want(t, 0, "worker@work")
	quick, slow := send("quick"), send("slow")
	worker.WaitForText("hanging", 2)
	run("cancel", slow, "--stop", "--dry-run").want(t, 0, "would stop "+slow+" on work")
	run("cancel", slow, "--stop").want(t, cmdutil.CodeUsage, "add --yes")
	run("cancel", "--all", "--stop", "--yes").want(t, cmdutil.CodeUsage, "message IDs")
	run("cancel", quick, slow, "--stop", "--yes", patient).want(t, 0, quick+"  had already finished on work\n"+slow+"  stopped on work\n")
	worker.WaitForText("task stopped", 2)

	work.run("mailbox", "listing", "off")
	run("peers", "mailboxes", "work", patient).want(t, cmdutil.CodeRefused, "declined")
	run("peers", "mailboxes", "stranger").want(t, cmdutil.CodeNotFound, "not paired")
	work.daemon.Stop()
	run("peers", "mailboxes", "work", "--timeout", "1s").want(t, cmdutil.CodeTimeout, "no response from work")
	run("cancel", send("slow"), "--stop", "--yes", "--timeout", "1s").want(t, cmdutil.CodeTimeout, "may still run")
	worker.Stop()
}

func TestWorkerLeavesTheReplyThatItsCommandAwaits(t *testing.T) {
	t.Parallel()
	h := newHome(t, "home")
	h.run("mailbox", "add", "expert")
	// The second job is idle while the reply is in the mailbox, and the command is slow to take it.
	worker := h.startWork(`id=$("$0" send expert --subject question --body b | cut -d' ' -f1)
		"$0" reply "$id" --mailbox expert --ack --body advice >/dev/null
		[ "$(cat)" = nested ] || "$0" send worker --from lead --subject s --body nested --wait-reply >/dev/null
		"$0" next --thread "$id" --raw`, "--jobs", "3")
	h.ask("worker", "outer").want(t, 0, "advice")
	worker.Stop()
}

func TestWorkExplainsACommandThatCannotRun(t *testing.T) {
	t.Parallel()
	h, script := newHome(t, "home"), filepath.Join(t.TempDir(), "agent.py")
	testkit.NoError(t, os.WriteFile(script, nil, 0o600))
	for command, advice := range map[string]string{script: "chmod +x", "agent.py": "use ./", "cat | wc": "sh -c"} {
		runProgram(t, nil, "work", "--home", h.dir, "--mailbox", "worker", "--", command).want(t, cmdutil.CodeUsage, advice)
	}
}

func TestCommandThatFailsItsOwnTaskGoesOn(t *testing.T) {
	t.Parallel()
	testkit.RequireLinux(t, "it runs setsid")
	h := newHome(t, "home")
	// Each command knows of its task in one way. Both outlast the check that stops a third one.
	worker := h.startWork(`fail="$0 reply $MBX_TASK_ID --ack --failed --body own"
		case $(cat) in
		session) env -u MBX_TASK_ID $fail ;;
		variable) setsid --wait $fail ;;
		esac
		until [ -e "$MBX_HOME/go" ]; do sleep 0.05; done; echo finished >&2`, "--jobs", "3", "--lease", "1s")
	for _, body := range []string{"session", "variable"} {
		h.ask("worker", body).want(t, cmdutil.CodeFailed, "own")
	}
	id := strings.Fields(h.run("send", "worker", "--subject", "third", "--body", "b"))[0]
	testkit.WaitUntil(t, "status shows the task", func() bool { return strings.Contains(h.run("status"), id+" from owner@home") })
	testkit.Contains(t, "status", h.run("status"), "busy with 3 of 3 jobs")
	worker.Signal(syscall.SIGSTOP)
	testkit.WaitUntil(t, "doctor warns", func() bool { return strings.Contains(runToEnd(t, h.command("doctor")).out, "is suspended") })
	worker.Signal(syscall.SIGCONT)
	h.run("reply", id, "--ack", "--failed", "--body", "outside")
	worker.WaitForText("task stopped", 1)
	testkit.NoError(t, os.WriteFile(filepath.Join(h.dir, "go"), nil, 0o600))
	worker.WaitForText("finished", 2)
	worker.Stop()
}

func TestServiceDoesNotBringBackARemovedMailbox(t *testing.T) {
	t.Parallel()
	h := newHome(t, "home")
	service := func(home string) commandResult {
		return runProgram(t, nil, "work", "--service", "--home", home, "--mailbox", "worker", "--", "cat")
	}
	service(filepath.Join(t.TempDir(), "late")).want(t, cmdutil.CodeFailed, "no host here")
	h.startWork("cat", "--service").Stop()
	h.run("mailbox", "remove", "worker")
	service(h.dir).want(t, cmdutil.CodeNotFound, "it was removed")
	h.run("send", "worker@home", "--subject", "s", "--body", "arriving mail creates the mailbox")
	service(h.dir).want(t, cmdutil.CodeNotFound, "it was removed")
	h.run("mailbox", "add", "worker")
	h.startWork("cat", "--service").Stop()
}

func TestWaitSentFailsWhileTheMailIsStillHere(t *testing.T) {
	t.Parallel()
	relay := serve(t, t.TempDir())
	home, _ := homesOnRelay(t, relay)
	home.daemon.Stop()
	relay.Stop()
	got := runToEnd(t, home.command("send", "owner@work", "--subject", "s", "--body", "b", "--wait-sent", "--timeout", "1s"))
	got.want(t, cmdutil.CodeTimeout, "did not leave this host within 1s")
	testkit.Equal(t, "output", got.out, "")
	testkit.Equal(t, "queued", home.column[int]("SELECT count(*) FROM outbox")[0], 1)
}

func TestInboxFollowPrintsALineForEachMessage(t *testing.T) {
	t.Parallel()
	h := newHome(t, "home")
	want := []string{testkit.Must(h.send(h, "before"))}
	cmd := h.command("inbox", "--follow", "--json")
	var out testkit.Buffer
	cmd.Stdout = &out
	follower := testkit.Start(t, cmd)
	want = append(want, testkit.Must(h.send(h, "after")))
	follower.WaitUntil("two lines", func() bool { return strings.Count(out.String(), "\n") == 2 })
	follower.Stop()
	var got []string
	for line := range strings.Lines(out.String()) {
		var m host.Message
		testkit.NoError(t, json.Unmarshal([]byte(line), &m))
		got = append(got, m.ID+m.Body)
	}
	testkit.EqualSlices(t, "messages", got, want)
	testkit.EqualSlices(t, "states", h.column[string]("SELECT DISTINCT state FROM deliveries"), []string{"delivered"})
}

func TestErrorsNameTheSandbox(t *testing.T) {
	t.Parallel()
	hidden := plainProgram(t, []string{"SANDBOX_RUNTIME=1"}, "next", "--home", filepath.Join(t.TempDir(), "hidden"))
	runToEnd(t, hidden).want(t, cmdutil.CodeNotFound, "the sandbox of Claude Code")
	runProgram(t, nil, "init", "--name", "home", "--home", filepath.Join(testkit.ReadOnlyVolume(t), "home")).want(t, cmdutil.CodeFailed, "sandbox")
}

func TestStatusAndInboxShowHowToEndTheWaitForARetry(t *testing.T) {
	t.Parallel()
	h := newHome(t, "desk")
	id := strings.Fields(h.run("send", "worker@desk", "--subject", "s", "--body", "b"))[0]
	h.run("next", "--mailbox", "worker")
	opened := testkit.Must(host.Open(t.Context(), host.Options{Home: h.dir}))
	testkit.Must(opened.Agent("worker").Postpone(t.Context(), id, host.MaxLease))
	testkit.NoError(t, opened.Close())
	worker := h.startWork("cat")

	retryNow := []string{"read", id, "--mailbox", "worker", "--lease", "0"}
	advice := "run agentmbx " + strings.Join(retryNow, " ") + " --home " + h.dir
	status, inbox := h.run("status"), runToEnd(t, h.command("inbox", "worker"))
	testkit.Contains(t, "status", status, "worker: 1 task waits for a retry, the next in ")
	testkit.Contains(t, "status", status, advice)
	testkit.Contains(t, "status --json", h.run("status", "--json"), `"next_id"`)
	testkit.Contains(t, "inbox", inbox.out, "read (retry in ")
	testkit.Contains(t, "inbox", inbox.errw, advice)
	testkit.Contains(t, "inbox --json", h.run("inbox", "worker", "--json"), `"retry_at"`)
	testkit.Contains(t, "read", h.run("read", id), "\nretry ")

	h.run(retryNow...)
	worker.WaitForText("task done", 1)
	testkit.Equal(t, "status shows a retry", strings.Contains(h.run("status"), "for a retry"), false)
	worker.Stop()
}

// The hosts have LAN addresses, but cannot reach each other there.
func TestFailedReplyHasAnExcerptOnlyIfTheRelayTakesIt(t *testing.T) {
	t.Parallel()
	for limit, hasExcerpt := range map[string]bool{"4096": false, "32768": true} {
		home, work := homesOnRelay(t, serve(t, t.TempDir(), "MBX_RELAY_LIMIT_MAX_ITEM_BYTES="+limit))
		worker := work.startWork(`yes printed | head -n 10000; printf '\377'`)
		reply := home.ask("worker@work", "b")
		reply.want(t, cmdutil.CodeFailed, "is not UTF-8 text")
		testkit.Equal(t, "an excerpt within "+limit, strings.Contains(reply.out, "printed\n"), hasExcerpt)
		testkit.Contains(t, "reply", reply.out, "in this file:\n"+filepath.Join(work.dir, "output"))
		worker.Stop()
	}
}

func TestStatusAndDoctorReportAKilledWorker(t *testing.T) {
	t.Parallel()
	h := newHome(t, "home")
	const script, warning = `[ "$(cat)$MBX_TASK_ATTEMPT" != hang1 ] || { echo hanging >&2; exec sleep 1000; }`, "the mailbox worker has 2 open tasks and no worker"
	worker := h.startWork(script, "--lease", "1h")
	id := strings.Fields(h.run("send", "worker", "--subject", "s", "--body", "hang"))[0]
	h.run("send", "worker", "--subject", "s", "--body", "quick")
	worker.WaitForText("hanging", 1)
	expect := func(when string, missing, leased bool) {
		t.Helper()
		status := h.run("status")
		testkit.Equal(t, when+": doctor warns", strings.Contains(h.run("doctor"), warning), missing)
		testkit.Equal(t, when+": status warns", strings.Contains(status, warning), missing)
		testkit.Equal(t, when+": status shows the lease", strings.Contains(status, "worker: 1 task waits for a dead worker's lease"), leased)
	}
	expect("while it is busy", false, false)
	worker.Kill()
	expect("after its death", true, true)
	testkit.Contains(t, "status", strings.Join(strings.Fields(h.run("status", "--json")), ""), `"missing_workers":[{"mailbox":"worker","tasks":2}]`)

	worker = h.startWork(script)
	worker.WaitForText("task done", 1)
	expect("after a restart", false, true)
	testkit.Contains(t, "status", h.run("status"), "read "+id+" --mailbox worker --lease 0")
	h.run("read", id, "--mailbox", "worker", "--lease", "0")
	worker.WaitForText("task done", 2)
	expect("after the tasks", false, false)
	worker.Stop()
}
