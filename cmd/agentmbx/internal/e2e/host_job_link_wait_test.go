package e2e

//test:file realclock

import (
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// wantCancelled sends SIGTERM to a job, and checks that it fails.
func wantCancelled(job *process) {
	job.t.Helper()
	job.Signal(syscall.SIGTERM)
	testkit.Equal(job.t, "exit code after SIGTERM", job.Wait(), cmdutil.CodeFailed)
}

// wantCancelledInTime also checks the time that the help of "send" promises.
func wantCancelledInTime(job *process) {
	job.t.Helper()
	began := time.Now()
	wantCancelled(job)
	if took := time.Since(began); took > 7*time.Second {
		job.t.Errorf("the job ended %s after its signal; want at most 7s\n%s", took, job.Output)
	}
}

func wantNoWarning(t *testing.T, output string) {
	t.Helper()
	if strings.Contains(output, "warning") {
		t.Errorf("got\n%s\nwant no warning", output)
	}
}

const waitingForSlot = "waiting for a free slot: the link admits 1 at once"

func TestJobWaitsForAFreeSlot(t *testing.T) {
	r := newJobLinkRig(t, 1)
	first := r.startHangingJob()
	next, cancelled := launch(t, r.job("the reply", "--wait-reply", "--raw")), launch(t, r.job("text"))

	late := runToEnd(t, r.job("text", "--wait-reply", "--timeout", "2s"))
	late.want(t, cmdutil.CodeFailed, "nothing was sent: no slot of the link was free within 2s")
	wantNoWarning(t, late.errw)

	cancelled.WaitForText(waitingForSlot, 1)
	wantCancelledInTime(cancelled)
	wantSubstrings(t, cancelled.Output.String(), "nothing was sent: interrupted while joining")
	wantNoWarning(t, cancelled.Output.String())
	r.wantNotListed("hosts list", jobName(cancelled.Process))

	next.WaitForText(waitingForSlot, 1)
	testkit.EqualSlices(t, "the jobs of the link", jobsOfLink(r.studio), []string{jobName(first.Process)})
	wantCancelledInTime(first)
	wantSubstrings(t, first.Output.String(), "stopping the task", " has left")
	testkit.Equal(t, "exit code of the next job", next.Wait(), 0)
	wantSubstrings(t, next.Output.String(), "the reply")
	r.wantStoppedTasks(1)
	r.wantNoJobs()
}

func TestJobThatIsNotAcceptedFreesItsSlot(t *testing.T) {
	r := newJobLinkRig(t, 1)
	r.studio.daemon.Stop()
	late := runToEnd(t, r.job("text", "--timeout", "2s"))
	late.want(t, cmdutil.CodeFailed, "nothing was sent: studio did not accept this host within 2s: its daemon must be running")
	wantNoWarning(t, late.errw)

	job := launch(t, r.job("text"))
	job.WaitForText("waiting for studio to accept this job", 1) // so the first job's request is gone
	wantCancelledInTime(job)
	wantNoWarning(t, job.Output.String())
	r.studio.start("--no-lan")
	r.wantSlotFree()
}

func TestJobWithAJobLinkWaitsForTheEndOfMaintenance(t *testing.T) {
	r := newJobLinkRig(t, 1)
	r.admin("maintenance on --reason test --yes")
	late := runToEnd(t, r.job("text", "--wait-reply", "--timeout", "1s"))
	late.want(t, cmdutil.CodeFailed, "the relay is in maintenance")
	wantNoWarning(t, late.errw)
	r.wantNoJobs()

	job := launch(t, r.job("the reply", "--wait-reply", "--raw"))
	job.WaitForText("will retry", 1)
	testkit.EqualSlices(t, "the jobs of the link", jobsOfLink(r.studio), nil)
	r.admin("maintenance off --reason test --yes")
	testkit.Equal(t, "exit code", job.Wait(), 0)
	wantSubstrings(t, job.Output.String(), "the reply")
	r.wantNoJobs()
}

func TestJobGetsItsReplyAfterMaintenance(t *testing.T) {
	r := newJobLinkRig(t, 1)
	r.worker.Stop()
	job := launch(t, r.job("the reply", "--wait-reply", "--raw"))
	testkit.WaitUntil(t, "the task has arrived", func() bool { return len(r.studio.column[string](unackedSubjects)) == 1 })
	r.admin("maintenance on --reason test --yes")
	r.studio.startWork(echoOrHang)
	testkit.WaitUntil(t, "the task is answered", func() bool { return len(r.studio.column[string](unackedSubjects)) == 0 })
	r.admin("maintenance off --reason test --yes")
	testkit.Equal(t, "exit code", job.Wait(), 0)
	wantSubstrings(t, job.Output.String(), "the reply", " has left")
	r.wantNoJobs()
}

// The relay takes no stop during maintenance, but it lets the job leave.
func TestJobCancelledDuringMaintenanceFreesItsSlot(t *testing.T) {
	r := newJobLinkRig(t, 1)
	job := r.startHangingJob()
	r.admin("maintenance on --reason test --yes")
	wantCancelledInTime(job)
	wantSubstrings(t, job.Output.String(), "could not notify studio, so its task may still run", " has left")
	r.wantNotListed("hosts list", jobName(job.Process))
	r.admin("maintenance off --reason test --yes")
	runToEnd(t, r.job("text", "--timeout", "3m")).want(t, 0, "sent to") // the worker is still busy, so it awaits no reply
	r.wantNoJobs()
}

func TestCancelledJobEndsInTimeWithoutItsRelay(t *testing.T) {
	r := newJobLinkRig(t, 1)
	job := r.startHangingJob()
	r.relay.Signal(syscall.SIGSTOP)
	defer r.relay.Signal(syscall.SIGCONT)
	wantCancelledInTime(job)
	wantSubstrings(t, job.Output.String(), "so its task may still run", "could not leave, and is removed after its deadline")
	testkit.Equal(t, "advice to remove it", strings.Contains(job.Output.String(), "peers remove"), false)
}
