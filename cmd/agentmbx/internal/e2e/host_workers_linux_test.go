package e2e

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// watchfulAgent prints its task's number. It records a task that is already running, and a log that
// it cannot write. Some tasks outlast their lease, and some fail at first.
const watchfulAgent = `number=$(cat)
exec 9>"$MBX_HOME/started-$MBX_TASK_ID"
flock -n 9 || echo "$MBX_TASK_ID ran twice at once" >>"$MBX_HOME/faults"
sleep $((number % 3)).2
echo working >&2 || echo "$MBX_TASK_ID could not log" >>"$MBX_HOME/faults"
[ $((number % 5)) != 0 ] || [ "$MBX_TASK_ATTEMPT" != 1 ] || exit 75
printf %s "$number"`

// The faults that the test injects into workers, in rotation.
const (
	killed = iota
	suspended
	hungUp
	faultKinds
)

// runWork runs agentmbx work on a terminal, and injects a fault after it has started a task.
func (w *mortalWorker) runWork(ctx context.Context, fault int) (injected bool) {
	const lease, afterwards = time.Second, 3 * time.Second
	t := w.home.t
	screen, terminal := openTerminal(t, 80, 24)
	defer screen.Close()
	cmd := programIn(t, "", "work", "--home", w.home.dir, "--mailbox", "worker", "--lease", lease.String(), "--jobs", "2", "--retries", "3", "--", "sh", "-c", watchfulAgent)
	cmd.Stdin, cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = terminal, terminal, terminal, &syscall.SysProcAttr{Setsid: true, Setctty: true}
	if err := errors.Join(cmd.Start(), terminal.Close()); err != nil {
		t.Error(err)
		return false
	}
	var log testkit.Buffer
	started := make(chan struct{})
	var reading sync.WaitGroup
	defer reading.Wait()
	reading.Go(func() {
		reportStart := sync.OnceFunc(func() { close(started) })
		defer reportStart() // the worker has exited
		for lines := bufio.NewScanner(screen); lines.Scan(); {
			fmt.Fprintln(&log, lines.Text())
			if strings.Contains(lines.Text(), "task started") {
				reportStart()
			}
		}
	})
	select {
	case <-started:
	case <-ctx.Done():
	}
	injected = backoff.Sleep(ctx, time.Duration(w.rand.Int64N(int64(time.Millisecond<<w.rand.IntN(10))))) == nil
	var errs []error
	last := syscall.SIGTERM
	switch {
	case !injected, fault == killed:
		last = syscall.SIGKILL
	case fault == suspended:
		errs = append(errs, cmd.Process.Signal(syscall.SIGSTOP))
		_ = backoff.Sleep(ctx, 3*lease) // the test may end meanwhile
		errs = append(errs, cmd.Process.Signal(syscall.SIGCONT))
		_ = backoff.Sleep(ctx, afterwards)
	case fault == hungUp:
		errs = append(errs, screen.Close())
		_ = backoff.Sleep(ctx, afterwards)
	}
	errs = append(errs, cmd.Process.Signal(last))
	if err := cmd.Wait(); last == syscall.SIGTERM || cmd.ProcessState.Exited() {
		errs = append(errs, err)
	}
	if err := errors.Join(errs...); err != nil {
		t.Errorf("work with fault %d: %v: %s", fault, err, &log)
	}
	return injected
}

// cancelTask stops a task from one of the two hosts, and returns the replies that it may have.
func (r *workerRig) cancelTask(id string, number int) (allowed []string) {
	t, finished := r.home.t, []string{fmt.Sprint(number), gaveUp}
	if number%12 != 3 { // the others are stopped wherever they are
		testkit.WaitUntil(t, "the start of "+id, func() bool {
			_, err := os.Stat(filepath.Join(r.work.dir, "started-"+id))
			return err == nil || t.Failed() || len(r.work.column[int]("SELECT 1 FROM deliveries WHERE msg = ? AND state = 'acked'", id)) > 0
		})
	}
	if number%12 == 11 {
		var sent host.Sent
		testkit.NoError(t, json.Unmarshal([]byte(r.work.run("reply", id, "--ack", "--failed", "--body", "Cancelled.", "--json")), &sent))
		if sent.Repeated {
			return finished
		}
		return []string{"Cancelled."}
	}
	var out struct{ Tasks []host.TaskStop }
	testkit.NoError(t, json.Unmarshal([]byte(r.home.run("cancel", id, "--stop", "--yes", "--json", "--timeout", testkit.Timeout.String())), &out))
	return map[string][]string{
		host.OutcomeStopped:      {"The task was stopped at its sender's request.\n"},
		host.OutcomeFinished:     finished,
		host.OutcomeNotDelivered: nil,
	}[out.Tasks[0].Outcome]
}

func TestKilledWorkersOfWorkGiveEachTaskOneOutcome(t *testing.T) {
	t.Parallel()
	r := newWorkerRig(t)
	var mu sync.Mutex
	var turns int
	var counts [faultKinds]int
	stop := r.startWorkers(func(ctx context.Context, w *mortalWorker) {
		mu.Lock()
		fault := turns % faultKinds
		turns++
		mu.Unlock()
		if w.runWork(ctx, fault) {
			mu.Lock()
			counts[fault]++
			mu.Unlock()
		}
	})
	ids := r.sendTasks()
	for number := 3; number < len(ids); number += 4 {
		r.allowed[ids[number]] = r.cancelTask(ids[number], number)
	}
	r.checkReplies(stop)
	faults, err := os.ReadFile(filepath.Join(r.work.dir, "faults"))
	if !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the agents report: %s (%v)", faults, err)
	}
	t.Logf("%d workers were killed, %d were suspended and %d lost their terminals", counts[killed], counts[suspended], counts[hungUp])
	if min(counts[killed], counts[suspended], counts[hungUp]) == 0 {
		t.Error("some kind of fault did not occur")
	}
}

// The first attempt's child has no variables, and starts well after the command, which dies with its worker.
func TestNextWorkerStopsLeftoversWithoutVariables(t *testing.T) {
	t.Parallel()
	const script = `cd "$MBX_HOME"; case $(cat)$MBX_TASK_ATTEMPT in
		server1) exec 9>server; flock 9; env -i /bin/sleep 120 >/dev/null & echo $! ;;
		job1) sleep 0.1; exec 9>job; flock 9; env -i /bin/sh -c 'echo hanging >&2; exec /bin/sleep 120' ; echo late ;;
		job2) flock -n job echo alone; flock -n server true || echo serving ;;
	esac`
	for _, startsFirst := range []bool{true, false} {
		h := newHome(t, "desk")
		first := h.startWork(script, "--lease", "1s")
		server := testkit.Must(strconv.Atoi(strings.TrimSpace(h.ask("worker@desk", "server").out)))
		id := strings.Fields(h.run("send", "worker@desk", "--subject", "s", "--body", "job"))[0]
		first.WaitForText("hanging", 1)
		if !startsFirst {
			first.Kill()
		}
		second := h.startWork(script, "--lease", "1s")
		if startsFirst {
			first.Kill()
		}
		testkit.Equal(t, "reply", h.run("next", "--wait", "--thread", id, "--raw", "--timeout", testkit.Timeout.String()), "alone\nserving\n")
		testkit.NoError(t, syscall.Kill(server, syscall.SIGKILL))
		second.Stop()
	}
}

// systemd's ProcSubset=pid hides the boot's ID in the same way.
func TestWorkerWithoutTheBootIDWarnsOnce(t *testing.T) {
	t.Parallel()
	if out, err := exec.Command("unshare", "-rm", "true").CombinedOutput(); err != nil {
		t.Skipf("no mount namespace: %v: %s", err, out)
	}
	h := newHome(t, "desk")
	work := programIn(t, "", "work", "--home", h.dir, "--mailbox", "worker", "--", "cat")
	const hideBootID = `mount -t tmpfs none /proc/sys/kernel/random; exec "$@"`
	cmd := exec.Command("unshare", append([]string{"-rm", "sh", "-ec", hideBootID, "sh"}, work.Args...)...)
	cmd.Env = work.Env
	worker := testkit.Start(t, cmd)
	worker.WaitForText("ready", 1)
	for _, body := range []string{"one", "two", "three"} {
		testkit.Equal(t, "reply", h.ask("worker@desk", body).out, body)
	}
	worker.Stop()
	testkit.Equal(t, "warnings", strings.Count(worker.Output.String(), "may outlast this worker's death"), 1)
}
