package worker

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// second returns another worker for the same mailbox, with its own log.
func (r *rig) second() *rig { return newRigOn(r.t, r.host, r.clock, r.Home, r.Command[2]) }

func (r *rig) hasFile(name string) bool {
	_, err := os.Stat(filepath.Join(r.Home, name))
	return err == nil
}

func TestOtherWorkerDoesNotStartARunningTaskAfterSleep(t *testing.T) {
	t.Parallel()
	busy := newRig(t, waitForRelease+`echo "$MBX_TASK_ATTEMPT"`)
	busy.Lease = time.Hour
	first := busy.send(host.Draft{})
	busy.start()
	busy.awaitLog("running", 1)
	idle := busy.second()
	idle.Lease = time.Hour
	idle.start()
	for i := range maxAttempts + 1 {
		busy.advance(2 * busy.Lease)
		testkit.WaitUntil(t, fmt.Sprint("a new lease after sleep ", i), func() bool {
			m := busy.state(first)
			return !m.LeasedUntil.IsZero() && m.Claims == 1
		})
	}
	second := busy.send(host.Draft{})
	idle.awaitLog("id="+second, 1)
	busy.release()
	testkit.Equal(t, "attempts", busy.replyTo(first).Body+busy.replyTo(second).Body, "1\n1\n")
	testkit.Equal(t, "starts by the idle worker", strings.Count(idle.log.String(), "task started"), 1)
}

// slowCleanUp is a shell that needs a moment after SIGTERM, and has closed the command's output.
const slowCleanUp = `sh -c 'trap "sleep 0.3; touch \"$MBX_HOME/cleaned\"; exit" TERM; echo running >&2; while :; do sleep 0.02; done' >/dev/null`

func TestEveryProcessOfAStoppedCommandCanCleanUp(t *testing.T) {
	t.Parallel()
	for name, script := range map[string]string{
		"in a pipeline":            slowCleanUp + " | cat",
		"in a substitution":        "result=$(" + slowCleanUp + ")",
		"in its own process group": "set -m; " + slowCleanUp + " & wait",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRig(t, script)
			r.Command[0] = "bash" // dash has no job control without a terminal
			r.send(host.Draft{})
			stop := r.start()
			r.awaitLog("running", 1)
			stop()
			testkit.Equal(t, "it has cleaned up", r.hasFile("cleaned"), true)
		})
	}
}

func TestRetryDoesNotRunBesideWhatTheFailureHasLeft(t *testing.T) {
	t.Parallel()
	r := newRig(t, slowCleanUp+" & "+`until [ -e "$MBX_HOME/go" ]; do sleep 0.02; done; exit 1`)
	r.Retries = 1
	r.send(host.Draft{})
	r.start()
	r.awaitLog("running", 1)
	r.release()
	r.awaitLog("will retry", 1)
	testkit.Equal(t, "it has cleaned up", r.hasFile("cleaned"), true)
}

func TestNextWorkerStopsOnlyWhatADeadWorkerHasLeft(t *testing.T) {
	t.Parallel()
	for _, startsFirst := range []bool{true, false} {
		r := newRig(t, "")
		leaveBehind := func(id, variable string) session {
			cmd := exec.Command("sleep", "1000")
			cmd.Env, cmd.SysProcAttr = []string{variable}, &syscall.SysProcAttr{Setsid: true}
			testkit.NoError(t, cmd.Start())
			t.Cleanup(func() { _ = errors.Join(cmd.Process.Kill(), cmd.Wait()) }) // it ends with a signal in any case
			testkit.WaitUntil(t, "its variables", func() bool { return process{pid: cmd.Process.Pid}.hasVariable(variable) })
			testkit.NoError(t, os.WriteFile(lockName{taskLocks, "worker", id}.pathIn(r.Home), []byte(strconv.Itoa(cmd.Process.Pid)), 0o600))
			return session(cmd.Process.Pid)
		}
		if startsFirst {
			r.start()
			r.awaitLog("ready", 1)
		}
		var tasks []string
		for range 2 {
			tasks = append(tasks, testkit.Must(r.lead.Send(t.Context(), host.Draft{To: []string{"held@alpha"}, Subject: "s"})).ID)
		}
		orphan, stranger := leaveBehind(tasks[0], envTaskID+"="+tasks[0]), leaveBehind(tasks[1], "OTHER=program")
		testkit.Must(r.host.RemoveMailbox(t.Context(), "held", "worker")) // offers the tasks only now
		if !startsFirst {
			r.start()
		}
		r.awaitLog("task done", 2)
		testkit.Equal(t, "processes of the task", len(testkit.Must(orphan.processes())), 0)
		testkit.Equal(t, "processes of another program with the recorded ID", len(testkit.Must(stranger.processes())), 1)
		testkit.WaitUntil(t, "no lock is left", func() bool { return len(testkit.Must(listLocks(r.Home, taskLocks))) == 0 })
	}
}

func TestFailedReplyFromOutsideStopsTheCommand(t *testing.T) {
	t.Parallel()
	for _, ack := range []bool{true, false} {
		r := newRig(t, waitForRelease+"echo late")
		r.Retries = 1
		id, next := r.send(host.Draft{}), r.send(host.Draft{})
		r.start()
		s := r.awaitStatus("a running task", func(s Status) bool { return len(s.Running) == 1 })
		testkit.Equal(t, "status", fmt.Sprint(s.Mailbox, " ", s.PID, " ", s.Running[0].ID), fmt.Sprint("worker ", os.Getpid(), " ", id))
		testkit.Must(r.agent.Reply(t.Context(), id, host.Draft{Failed: true}, ack))
		r.awaitLog("id="+next, 1)
		testkit.Equal(t, "state", r.state(id).State, host.StateAcked)
		testkit.Equal(t, "messages in the thread", len(testkit.Must(r.lead.Thread(t.Context(), id, "", 10)).Messages), 2)
	}
}

func TestOtherWaysToCloseATaskLetTheCommandGoOn(t *testing.T) {
	t.Parallel()
	r := newRig(t, waitForRelease+"echo finished >&2")
	r.Jobs = 4
	acked, answered, noted, failed := r.send(host.Draft{}), r.send(host.Draft{}), r.send(host.Draft{}), r.send(host.Draft{})
	r.start()
	r.awaitLog("running", 4)
	testkit.Must(r.agent.Ack(t.Context(), acked, "", ""))
	testkit.Must(r.agent.Reply(t.Context(), answered, host.Draft{}, true))
	testkit.Must(r.agent.Reply(t.Context(), noted, host.Draft{Kind: "status", Failed: true}, false))
	testkit.Must(r.agent.Reply(t.Context(), failed, host.Draft{Failed: true}, true))
	r.awaitLog("task stopped", 1)
	r.release()
	r.awaitLog("finished", 3)
	testkit.Equal(t, "stops", strings.Count(r.log.String(), "task stopped"), 1)
}

func TestFailingLogFailsNoTask(t *testing.T) {
	t.Parallel()
	r := newRig(t, "set -e; head -c 1000000 /dev/zero >&2; sleep 1000 >/dev/null & echo $!")
	closed := testkit.Must(os.Create(filepath.Join(r.Home, "log")))
	testkit.NoError(t, closed.Close())
	r.Stderr = closed
	stop := r.start()
	reply := r.replyTo(r.send(host.Draft{}))
	testkit.Equal(t, "failed", reply.Failed, false)
	testkit.Equal(t, "the background process delayed the reply", strings.Contains(r.log.String(), "left a process"), false)
	testkit.NoError(t, syscall.Kill(testkit.Must(strconv.Atoi(strings.TrimSpace(reply.Body))), syscall.SIGKILL))
	testkit.Contains(t, "problem", testkit.Must(List(r.Home, r.clock.Now()))[0].Problems()[0].Text, "cannot write its log")
	stop()
	testkit.Equal(t, "workers", len(testkit.Must(List(r.Home, r.clock.Now()))), 0)
}

func TestStatusLeavesOutDeadWorkers(t *testing.T) {
	t.Parallel()
	home := t.TempDir()
	testkit.NoError(t, os.WriteFile(lockName{workerLocks, "dead", "A"}.pathIn(home), []byte(`{"mailbox":"dead","pid":7}`), 0o600))
	onFullDisk := testkit.Must(tryLock(lockName{workerLocks, "silent", "B"}.pathIn(home)))
	list := testkit.Must(List(home, time.Now()))
	testkit.Equal(t, "workers", fmt.Sprint(len(list), " ", list[0].Mailbox, " ", list[0].PID), "1 silent 0")
	for _, mailbox := range []string{"dead", "silent"} {
		testkit.NoError(t, (&Worker{Home: home, Mailbox: mailbox}).cleanUpLocks(t.Context()))
	}
	testkit.EqualSlices(t, "locks", testkit.Must(listLocks(home, workerLocks)), []lockName{{workerLocks, "silent", "B"}})
	testkit.NoError(t, onFullDisk.release())
}
