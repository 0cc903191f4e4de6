package worker

//test:package race

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// rig is a worker for the mailbox "worker" on a real host, whose clock only the test moves.
type rig struct {
	Worker
	t           *testing.T
	clock       *testkit.Clock
	host        *host.Host
	lead, agent host.Agent
	log         testkit.Buffer
	diskFull    atomic.Bool
}

// newRig returns a worker whose command is a shell script. $MBX_HOME serves as its scratch folder.
func newRig(t *testing.T, script string) *rig { return newRigIn(t, t.TempDir(), script) }

func newRigIn(t *testing.T, dir, script string) *rig {
	clock := testkit.NewClock(time.Now())
	options := host.Options{Home: filepath.Join(dir, "home"), Now: clock.Now}
	testkit.NoError(t, host.Init(t.Context(), options, "alpha"))
	h := testkit.Must(host.Open(t.Context(), options))
	t.Cleanup(func() { testkit.NoError(t, h.Close()) })
	testkit.NoError(t, h.AddMailbox(t.Context(), "worker", nil))
	return newRigOn(t, h, clock, options.Home, script)
}

func newRigOn(t *testing.T, h *host.Host, clock *testkit.Clock, home, script string) *rig {
	r := &rig{t: t, clock: clock, host: h, lead: h.Agent("lead"), agent: h.Agent("worker")}
	r.Worker = Worker{
		Command: []string{"sh", "-c", script}, Dir: t.TempDir(), Home: home, Mailbox: "worker", Jobs: 1, Lease: time.Second,
		Now: r.clock.Now, Ready: func() { r.Log.Info("ready") },
		Log: slog.New(slog.NewTextHandler(&r.log, nil)), Stderr: &r.log,
		Open: func(_ context.Context, fn func(host.Agent) error) error {
			if r.diskFull.Load() {
				return syscall.ENOSPC
			}
			return host.Classify(fn(r.agent))
		},
	}
	return r
}

// start runs the worker until stop is called or the test ends.
func (r *rig) start() (stop func()) {
	ctx, cancel := context.WithCancel(r.t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		if err := r.Run(ctx); err != nil {
			r.t.Errorf("Run: %v\n%s", err, r.log.String())
		}
	}()
	stop = func() {
		cancel()
		testkit.Receive(r.t, "the worker's end", done)
	}
	r.t.Cleanup(stop)
	return stop
}

func (r *rig) send(d host.Draft) string {
	d.To, d.Subject = []string{"worker"}, "a task"
	return testkit.Must(r.lead.Send(r.t.Context(), d)).ID
}

func (r *rig) replyTo(id string) host.Message {
	return testkit.Must(r.lead.WaitForReply(r.t.Context(), id, host.Wait{Timeout: testkit.Timeout}))
}

func (r *rig) state(id string) host.Message { return testkit.Must(r.agent.Read(r.t.Context(), id)) }

// advance moves the clock, and wakes the workers, which would otherwise notice only after a second.
func (r *rig) advance(d time.Duration) {
	r.clock.Advance(d)
	testkit.NoError(r.t, r.agent.Unclaim(r.t.Context()))
}

func (r *rig) awaitLog(text string, n int) {
	r.t.Helper()
	testkit.WaitUntil(r.t, text, func() bool { return strings.Count(r.log.String(), text) >= n })
}

// waitForRelease is a script that reports its start, and goes on after release.
const waitForRelease = `echo running >&2; until [ -e "$MBX_HOME/go" ]; do sleep 0.02; done; `

func (r *rig) release() { testkit.NoError(r.t, os.WriteFile(filepath.Join(r.Home, "go"), nil, 0o600)) }

func TestCommandGetsTheTaskAndItsOutputIsTheReply(t *testing.T) {
	t.Parallel()
	r := newRig(t, `echo "$MBX_AGENT|$MBX_TASK_ID|$MBX_TASK_FROM|$MBX_TASK_SUBJECT|$MBX_TASK_THREAD|$MBX_TASK_KIND|$MBX_TASK_ATTEMPT"; cat`)
	r.start()
	body := "$(exit 1) é\x00\r\n\n"
	id := r.send(host.Draft{Body: body, Thread: "a\x00b", Kind: "task"})
	reply := r.replyTo(id)
	testkit.Equal(t, "reply", reply.Body, "worker|"+id+"|lead@alpha|a task|a?b|task|1\n"+body)
	testkit.Equal(t, "failed", reply.Failed, false)
	testkit.Equal(t, "state", r.state(id).State, host.StateAcked)
}

func TestFailureIsMarkedAndNoOutputIsLost(t *testing.T) {
	defer func(n int64) { maxOutput = n }(maxOutput)
	maxOutput = 2 * wire.MaxPlainBody
	repeat := func(n int) string { return fmt.Sprintf(`head -c %d /dev/zero | tr '\0' x`, n) }
	for _, c := range []struct {
		name, script, want string
		kept               int // the size of the file that the reply names
	}{
		{"exit code", "echo partial; echo secret >&2; exit 3", "The command failed: exit status 3.\npartial\n", 0},
		{"signal", "kill -9 $$", "The command failed: signal: killed.\n", 0},
		{"timeout", "sleep 1000 & wait", "stopped at its time limit of 100ms", 0},
		{"not UTF-8", `printf 'a\377b'`, "is not UTF-8 text", 3},
		{"one byte too long", repeat(wire.MaxPlainBody + 1), "is too long", wire.MaxPlainBody + 1},
		{"too long with its failure", repeat(wire.MaxPlainBody) + "; exit 1", "exit status 1. The command's output", wire.MaxPlainBody},
		{"endless", "yes", "incomplete, because it reached the limit", int(maxOutput)},
		{"nowhere to save it", `touch "$MBX_HOME/output"; printf '\377'`, "It is lost, because", 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := newRig(t, c.script)
			if c.name == "timeout" {
				r.Timeout = 100 * time.Millisecond
			}
			r.start()
			reply := r.replyTo(r.send(host.Draft{}))
			testkit.Equal(t, "failed", reply.Failed, true)
			testkit.Contains(t, "reply", reply.Body, c.want)
			testkit.Equal(t, "has standard error", strings.Contains(reply.Body, "secret"), false)
			if c.kept > 0 {
				lines := strings.Split(strings.TrimSpace(reply.Body), "\n")
				testkit.Equal(t, "kept bytes", len(testkit.Must(os.ReadFile(lines[len(lines)-1]))), c.kept)
			}
		})
	}
}

func TestEndlessOutputLeavesDiskSpaceForMail(t *testing.T) {
	r := newRigIn(t, testkit.SmallVolume(t, 32), "yes")
	r.start()
	for range 3 {
		testkit.Contains(t, "reply", r.replyTo(r.send(host.Draft{})).Body, "too little free disk space")
	}
	testkit.Equal(t, "space is left", testkit.Must(safefile.Free(r.Home)) > (minFree-maxHostReserve)/2, true)
}

// 0.11.0 saved output while 16 MiB were free, and its host made no reserve.
func TestHostsReserveLeavesTheSameSpaceForOutput(t *testing.T) {
	r := newRigIn(t, testkit.SmallVolume(t, 48), "head -c 2000000 /dev/zero")
	for range 30 {
		testkit.Must(r.lead.Send(t.Context(), host.Draft{To: []string{"owner"}, Subject: "s", Body: strings.Repeat("x", 200_000)}))
	}
	reserve := testkit.Must(os.Stat(filepath.Join(r.Home, "prune.reserve"))).Size()
	testkit.Equal(t, "the reserve", reserve, maxHostReserve)
	filler := make([]byte, testkit.Must(safefile.Free(r.Home))+reserve-19<<20)
	testkit.NoError(t, os.WriteFile(filepath.Join(r.Home, "filler"), filler, 0o600))
	r.start()
	testkit.Contains(t, "reply", r.replyTo(r.send(host.Draft{})).Body, "is too long for a reply")
}

func TestRemovedMailboxStopsTheCommandAndTheWorker(t *testing.T) {
	t.Parallel()
	r := newRig(t, waitForRelease)
	r.send(host.Draft{})
	done := make(chan error, 1)
	go func() { done <- r.Run(t.Context()) }()
	r.awaitLog("running", 1)
	testkit.Must(r.host.RemoveMailbox(t.Context(), "worker", "owner"))
	testkit.ErrorIs(t, "Run", testkit.Receive(t, "the worker's end", done), host.ErrNoMailbox)
}

func TestLongestOutputIsSent(t *testing.T) {
	t.Parallel()
	r := newRig(t, "cat")
	r.start()
	body := strings.Repeat("é", wire.MaxPlainBody/2)
	testkit.Equal(t, "the reply is exact", r.replyTo(r.send(host.Draft{Body: body})).Body == body, true)
}

func TestLeaseIsRenewedWhileJobsRun(t *testing.T) {
	t.Parallel()
	r := newRig(t, waitForRelease+"cat")
	r.Jobs = 2
	first, second, third := r.send(host.Draft{Body: "1"}), r.send(host.Draft{}), r.send(host.Draft{})
	r.start()
	r.awaitLog("running", 2)
	before := r.state(first).LeasedUntil
	r.clock.Advance(r.Lease / 2)
	testkit.WaitUntil(t, "a renewal", func() bool { return r.state(first).LeasedUntil.After(before) })
	testkit.Equal(t, "claims on the third task", r.state(third).Claims, 0)
	r.release()
	testkit.Equal(t, "replies", r.replyTo(first).Body+r.replyTo(second).Body+r.replyTo(third).Body, "1")
	testkit.Equal(t, "starts", strings.Count(r.log.String(), "running"), 3)
}

func TestWorkerDoesNotRestartItsOwnTaskAfterASuspension(t *testing.T) {
	t.Parallel()
	r := newRig(t, waitForRelease)
	r.Jobs, r.Lease = 3, time.Hour
	first := r.send(host.Draft{})
	r.start()
	r.awaitLog("running", 1)
	r.clock.Advance(2 * r.Lease)
	second := r.send(host.Draft{})
	r.awaitLog("id="+second, 1)
	testkit.Equal(t, "claims", r.state(first).Claims, 1)
	r.release()
	r.awaitLog("task done", 2)
	testkit.Equal(t, "starts", strings.Count(r.log.String(), "task started"), 2)
}

func TestStopGivesTheTaskBack(t *testing.T) {
	t.Parallel()
	for name, script := range map[string]string{
		"a child ignores the signal": `(trap '' TERM; ` + waitForRelease + `echo survived >&2) >/dev/null & wait`,
		"it exits with 0":            `trap 'exit 0' TERM; echo half; ` + waitForRelease,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRig(t, script)
			logFile := testkit.Must(os.Create(filepath.Join(r.Home, "log"))) // unlike a pipe, it does not keep Wait waiting
			defer logFile.Close()
			r.Stderr = logFile
			id, stop := r.send(host.Draft{}), r.start()
			testkit.WaitUntil(t, "the start", func() bool { return testkit.Must(logFile.Stat()).Size() > 0 })
			stop()
			r.release()
			testkit.Equal(t, "attempt of the next worker", testkit.Must(r.agent.Next(t.Context(), host.NextQuery{Thread: id})).Claims, 1)
			testkit.Equal(t, "replies", len(testkit.Must(r.lead.Inbox(t.Context(), host.InboxQuery{Limit: 1})).Messages), 0)
			testkit.Equal(t, "the command survived", strings.Contains(string(testkit.Must(os.ReadFile(logFile.Name()))), "survived"), false)
		})
	}
}

func TestRepliesAndNoticesAreNotAnswered(t *testing.T) {
	t.Parallel()
	r := newRig(t, "cat")
	r.start()
	first := r.send(host.Draft{})
	answer := r.replyTo(first).ID
	for _, d := range []host.Draft{{Kind: "reply"}, {Kind: "status"}, {Kind: "alert"}, {ReplyTo: answer}} {
		r.send(d)
	}
	r.replyTo(r.send(host.Draft{Kind: "reply", ReplyTo: answer, NeedsReply: true}))
	r.awaitLog("not a task", 4)
	testkit.Equal(t, "starts", strings.Count(r.log.String(), "task started"), 2)
}

func TestNoticesShareTheCostOfOpeningTheHost(t *testing.T) {
	t.Parallel()
	const notices = 120
	r := newRig(t, "cat")
	r.Lease = time.Hour
	var opens atomic.Int64
	open := r.Open
	r.Open = func(ctx context.Context, fn func(host.Agent) error) error {
		opens.Add(1)
		return open(ctx, fn)
	}
	for range notices {
		r.send(host.Draft{Kind: "status"})
	}
	id := r.send(host.Draft{})
	r.start()
	r.replyTo(id)
	testkit.Equal(t, "logged notices", strings.Count(r.log.String(), "not a task"), notices)
	testkit.Equal(t, "open messages", len(testkit.Must(r.agent.Inbox(t.Context(), host.InboxQuery{Limit: 1})).Messages), 0)
	if n := opens.Load(); n > notices/5 {
		t.Errorf("the host was opened %d times for %d notices", n, notices)
	}
}

func TestTaskThatKilledThreeWorkersIsGivenUp(t *testing.T) {
	t.Parallel()
	r := newRig(t, waitForRelease+`echo "$MBX_TASK_ATTEMPT"`)
	r.Jobs = 4
	dieWith := func(id string, deaths int) {
		for range deaths {
			testkit.Must(r.agent.Next(t.Context(), host.NextQuery{Thread: id}))
			r.clock.Advance(host.DefaultLease)
		}
	}
	deadly, unlucky, fresh := r.send(host.Draft{}), r.send(host.Draft{}), r.send(host.Draft{})
	dieWith(deadly, 3)
	dieWith(unlucky, 2)
	r.start()
	testkit.Equal(t, "failed", r.replyTo(deadly).Failed, true)
	r.awaitLog("running", 1)
	testkit.Equal(t, "claims beside a last attempt", r.state(fresh).Claims, 0)
	r.release()
	testkit.Equal(t, "attempts", r.replyTo(unlucky).Body+r.replyTo(fresh).Body, "3\n1\n")
}

func TestAnswerWaitsForFreeDiskSpace(t *testing.T) {
	t.Parallel()
	r := newRig(t, waitForRelease+"echo done")
	id := r.send(host.Draft{})
	r.start()
	r.awaitLog("running", 1)
	r.diskFull.Store(true)
	r.release()
	r.awaitLog("cannot store a reply", 1)
	r.awaitStatus("the problem", func(s Status) bool { return strings.Contains(s.MailProblem, "no space left") })
	r.diskFull.Store(false)
	testkit.Equal(t, "reply", r.replyTo(id).Body, "done\n")
	r.awaitStatus("no problem", func(s Status) bool { return len(s.Problems()) == 0 })
	testkit.Equal(t, "starts", strings.Count(r.log.String(), "running"), 1)
}

func TestMissingProgramFailsTheWorkerAndNotItsTasks(t *testing.T) {
	t.Parallel()
	r := newRig(t, "")
	r.Command = []string{filepath.Join(r.Home, "deleted")}
	id := r.send(host.Draft{})
	if err := r.Run(t.Context()); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("got %v; want the error of the start", err)
	}
	m := r.state(id)
	testkit.Equal(t, "the task", fmt.Sprint(m.State, " ", m.Claims, " ", m.LeasedUntil.IsZero()), "read 0 true")
}
