package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// jobRig is an introducer named studio, whose worker echoes a task or, if its body is "hang", never finishes.
type jobRig struct {
	t      *testing.T
	relay  *process
	store  string
	studio *homeDir
	worker *testkit.Process
	link   string
	tmp    string // the jobs' TMPDIR
}

const echoOrHang = `body=$(cat); if [ "$body" = hang ]; then echo hanging >&2; exec sleep 1000; fi; printf %s "$body"`

func newJobRig(t *testing.T) *jobRig {
	t.Parallel()
	r := &jobRig{t: t, store: t.TempDir(), studio: newHome(t, "studio"), tmp: t.TempDir()}
	r.relay = serve(t, r.store)
	r.studio.run("relay", "set", r.relay.url)
	r.studio.start("--no-lan")
	r.worker = r.studio.startWork(echoOrHang)
	r.link = r.studio.run("pair", "--group", "--uses", "10")
	return r
}

// job returns `send --join`. The user's own home is one that no command could open.
func (r *jobRig) job(body string, flags ...string) *exec.Cmd {
	env := []string{"MBX_LINK=" + r.link, "TMPDIR=" + r.tmp, "MBX_HOME=" + os.DevNull}
	return plainProgram(r.t, env, append([]string{"send", "worker@studio", "--join", "--subject", "s", "--body", body}, flags...)...)
}

// wantNoTrace checks that the jobs have left, and have deleted their homes.
func (r *jobRig) wantNoTrace() {
	r.t.Helper()
	testkit.WaitUntil(r.t, "the jobs have left", func() bool { return r.studio.column[int]("SELECT count(*) FROM peers")[0] == 0 })
	testkit.EqualSlices(r.t, "temporary files", testkit.Must(filepath.Glob(filepath.Join(r.tmp, "*"))), nil)
}

func (r *jobRig) wantStoppedTasks(n int) {
	r.t.Helper()
	testkit.WaitUntil(r.t, "the tasks are stopped", func() bool {
		return r.studio.column[int]("SELECT count(*) FROM deliveries WHERE did = 'stopped by its sender'")[0] == n
	})
}

//test:gate
func TestJobSendsAndLeaves(t *testing.T) {
	r := newJobRig(t)
	answered := runToEnd(t, r.job("text", "--wait-reply", "--raw"))
	answered.want(t, 0, "joining studio as job-")
	testkit.Equal(t, "standard output", answered.out, "text")
	toNamesake := r.job("hang", "--from", "worker", "--json", "--timeout", "5m")
	toNamesake.Args[2] = "worker"
	sent := decode[host.Sent](t, runToEnd(t, toNamesake))
	testkit.EqualSlices(t, "hosts", sent.Hosts, []string{"studio"})
	r.wantNoTrace()
	r.worker.WaitForText("hanging", 1)
	r.wantStoppedTasks(0) // without --wait-reply, the task keeps running
}

//test:realclock
func TestJobStopsItsTaskAfterATimeout(t *testing.T) {
	r := newJobRig(t)
	runToEnd(t, r.job("hang", "--wait-reply", "--timeout", "20s")).want(t, cmdutil.CodeTimeout, "no reply arrived within 20s")
	r.wantStoppedTasks(1)
	r.wantNoTrace()
}

// The worker's host is offline, so only the relay can have the stop. timeout(1) sends its signal twice.
//
//test:realclock gate
func TestCancelledJobStopsItsTaskAndLeaves(t *testing.T) {
	r := newJobRig(t)
	for i, signals := range [][]syscall.Signal{{syscall.SIGINT, syscall.SIGTERM}, {syscall.SIGHUP}} {
		job := launch(t, r.job("hang", "--wait-reply", "--name", "job-1"))
		r.worker.WaitForText("hanging", i+1)
		r.studio.daemon.Stop()
		for _, s := range signals {
			job.Signal(s)
		}
		testkit.Equal(t, "exit code", job.Wait(), cmdutil.CodeFailed)
		wantSubstrings(t, job.Output.String(), "stopping the task", "job-1 has left")
		r.studio.start("--no-lan")
		r.wantStoppedTasks(i + 1)
		r.wantNoTrace()
	}
}

//test:realclock
func TestCancelledJobLeavesWhileItsOutputIsBlocked(t *testing.T) {
	r := newJobRig(t)
	reader, writer, err := os.Pipe()
	testkit.NoError(t, err)
	defer reader.Close()
	cmd := r.job(strings.Repeat("x", 100_000), "--wait-reply") // more than a pipe holds
	cmd.Stdout = writer
	job := launch(t, cmd)
	testkit.NoError(t, writer.Close())
	testkit.Must(reader.Read(make([]byte, 1)))
	job.Signal(syscall.SIGINT)
	testkit.Equal(t, "exit code", job.Wait(), cmdutil.CodeFailed)
	r.wantNoTrace()
}

func TestJobThatCannotLeavePrintsItsName(t *testing.T) {
	r := newJobRig(t)
	job := launch(t, r.job("hang", "--wait-reply", "--name", "job-1"))
	r.worker.WaitForText("hanging", 1)
	r.relay.Signal(syscall.SIGSTOP)
	job.Signal(syscall.SIGINT)
	testkit.Equal(t, "exit code", job.Wait(), cmdutil.CodeFailed)
	r.relay.Signal(syscall.SIGCONT)
	_, advice, _ := strings.Cut(job.Output.String(), "run this on studio: agentmbx ")
	advice, _, _ = strings.Cut(advice, "\n")
	testkit.Equal(t, "the advice", advice, "peers remove job-1 --keep-links")

	runToEnd(t, r.job("text", "--name", "job-1")).want(t, cmdutil.CodeRefused, "run agentmbx "+advice+" on studio")
	runToEnd(t, r.studio.command(strings.Fields(advice)...)).want(t, 0, "warning: anyone who has an unused group link can join again")
	runToEnd(t, r.job("again", "--name", "job-1", "--wait-reply")).want(t, 0, "again") // so the removal has freed the worker
	r.wantNoTrace()
}

//test:realclock
func TestJobWhoseMailNeverLeftExitsWithOne(t *testing.T) {
	r := newJobRig(t)
	offline := newHome(t, "offline")
	offline.run("join", r.link)
	toOffline := r.job("text", "--wait-reply", "--timeout", "20s")
	toOffline.Args[2] = "worker@offline"
	runToEnd(t, toOffline).want(t, cmdutil.CodeFailed, "no further attempt is made")
	runToEnd(t, r.job("text", "worker@offline", "--wait-reply")).want(t, 0, "warning: the message has not left for offline")
	offline.run("leave", "--yes")

	r.wantNoTrace()
	r.studio.daemon.Stop()
	runToEnd(t, r.job("text", "--timeout", "1s")).want(t, cmdutil.CodeFailed, "nothing was sent: studio did not accept this host within 1s")
	r.studio.run("daemon", "--once", "--no-lan")
	r.wantNoTrace()
}

func TestJobChecksItsInputBeforeJoining(t *testing.T) {
	r := newJobRig(t)
	runToEnd(t, r.job("text", "--subject", strings.Repeat("s", 201))).want(t, cmdutil.CodeUsage, "--subject")
	runToEnd(t, r.job("text", "--name", "")).want(t, cmdutil.CodeUsage, "--name")
	runToEnd(t, r.job("text", "--name", "studio")).want(t, cmdutil.CodeUsage, "the name of the other host")
	runToEnd(t, r.job("text", "--home", r.studio.dir)).want(t, cmdutil.CodeUsage, "omit --home")
	runToEnd(t, r.studio.command("send", "owner", "--subject", "s", "--name", "x")).want(t, cmdutil.CodeUsage, "--name requires --join")
	runToEnd(t, r.job("text", "not a name")).want(t, cmdutil.CodeUsage, "is not a recipient")
	runToEnd(t, r.job("text", "owner")).want(t, cmdutil.CodeFailed, "owner is a mailbox of the temporary host")
	link := r.link
	for _, arg := range []string{link, "--join=" + link} {
		got := runToEnd(t, r.job("text", arg))
		got.want(t, cmdutil.CodeUsage, "a link")
		testkit.Equal(t, "the error quotes the link", strings.Contains(got.errw, link[10:40]), false)
	}
	for text, want := range map[string]string{"": "requires a link in MBX_LINK", link[:len(link)/2]: "MBX_LINK: "} {
		r.link = text
		got := runToEnd(t, r.job("text"))
		got.want(t, cmdutil.CodeUsage, want)
		testkit.Equal(t, "the error quotes the link", strings.Contains(got.errw, link[10:40]), false)
	}
	testkit.Equal(t, "attempts to join", r.studio.column[int]("SELECT count(*) FROM audit WHERE event GLOB 'peer.*'")[0], 0)
	r.wantNoTrace()
}
