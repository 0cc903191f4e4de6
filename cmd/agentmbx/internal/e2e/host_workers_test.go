package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// mortalWorker runs the commands of a turn, and dies at random during or between them.
type mortalWorker struct {
	home   *homeDir
	rand   *rand.Rand
	took   time.Duration // by the last command that finished
	deaths int
}

// run returns the command's output, and whether it succeeded.
func (w *mortalWorker) run(args ...string) (out []byte, ok bool) {
	t := w.home.t
	cmd := w.home.command(append(args, "--mailbox", "worker", "--json")...)
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	began := time.Now()
	if err := cmd.Start(); err != nil {
		t.Error(err)
		return nil, false
	}
	dies, when := w.rand.IntN(3) == 0, 0.5+w.rand.Float64()/2 // the first half is the program's start
	if dies {
		w.deaths++
		kill := func() { _ = cmd.Process.Kill() } // it may have exited
		defer time.AfterFunc(time.Duration(when*float64(w.took)), kill).Stop()
	}
	err := cmd.Wait()
	if code := cmd.ProcessState.ExitCode(); code > 0 && code != cmdutil.CodeTimeout {
		t.Errorf("%s: %v: %s", args[0], err, &stderr)
	}
	if err == nil {
		w.took = time.Since(began)
	}
	return stdout.Bytes(), err == nil && !dies
}

func (w *mortalWorker) takeTurn() {
	out, ok := w.run("next", "--lease", "1s", "--wait", "--timeout", "200ms")
	if !ok {
		return
	}
	var task host.Message
	if err := json.Unmarshal(out, &task); err != nil {
		w.home.t.Error(err)
		return
	}
	for again := true; again; { // after a crash, a worker may or may not remember its task
		_, ok := w.run("reply", task.ID, "--ack", "--body", task.Body)
		again = !ok && w.rand.IntN(2) == 0
	}
}

// gaveUp is the reply to a task whose workers kept dying.
const gaveUp = "Three workers took this task and stopped before they had finished it. It was not started again.\n"

// workerRig sends numbered tasks from one host to mortal workers on another.
type workerRig struct {
	home, work *homeDir
	seed       uint64
	allowed    map[string][]string // the bodies that a task's one reply may have; nil if it must have none
}

func newWorkerRig(t *testing.T) *workerRig {
	r := &workerRig{seed: uint64(envInt(t, "MBX_TORTURE_SEED", 1)), allowed: map[string][]string{}}
	r.home, r.work = homesOnRelay(t, serve(t, t.TempDir()))
	r.work.run("mailbox", "add", "worker")
	return r
}

// startWorkers calls live repeatedly for each of four workers, until stop is called or the test ends.
func (r *workerRig) startWorkers(live func(context.Context, *mortalWorker)) (stop func()) {
	t := r.home.t
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	for i := range uint64(4) {
		w := &mortalWorker{home: r.work, rand: rand.New(rand.NewPCG(r.seed, i))}
		wg.Go(func() {
			for ctx.Err() == nil && !t.Failed() {
				live(ctx, w)
			}
		})
	}
	stop = func() {
		cancel()
		wg.Wait()
	}
	t.Cleanup(stop)
	return stop
}

func (r *workerRig) sendTasks() (ids []string) {
	for i := range 10 * envInt(r.home.t, "MBX_TORTURE_ROUNDS", 2) {
		id := strings.Fields(r.home.run("send", "worker@work", "--subject", "task", "--body", fmt.Sprint(i)))[0]
		ids, r.allowed[id] = append(ids, id), []string{fmt.Sprint(i), gaveUp}
	}
	return ids
}

// checkReplies waits for the end of all tasks, stops the workers, and checks each task's replies.
func (r *workerRig) checkReplies(stopWorkers func()) {
	t, delivered := r.home.t, 0
	for _, bodies := range r.allowed {
		delivered += min(len(bodies), 1)
	}
	testkit.WaitUntil(t, "every task is acked", func() bool {
		return t.Failed() || r.work.column[int]("SELECT count(*) FROM deliveries WHERE state = 'acked'")[0] == delivered
	})
	stopWorkers()
	testkit.WaitUntil(t, "every reply has arrived", func() bool { return r.work.pendingWork() == "" })
	givenUp := 0
	for id, allowed := range r.allowed {
		got := r.home.column[string](`SELECT e ->> 'body' FROM (SELECT CAST(envelope AS TEXT) AS e FROM messages WHERE origin <> '') WHERE e ->> 'reply_to' = ?`, id)
		isAllowed := len(got) == 1 && slices.Contains(allowed, got[0])
		if !isAllowed && len(got)+len(allowed) > 0 {
			t.Errorf("%s: got the replies %q; want one of %q", id, got, allowed)
		}
		if slices.Contains(got, gaveUp) {
			givenUp++
		}
	}
	if givenUp > delivered/2 {
		t.Error("most tasks were given up")
	}
	t.Logf("MBX_TORTURE_SEED=%d: %d tasks, %d given up", r.seed, len(r.allowed), givenUp)
}

func TestKilledWorkersAnswerEachTaskOnce(t *testing.T) {
	t.Parallel()
	r := newWorkerRig(t)
	var deaths atomic.Int64
	stop := r.startWorkers(func(_ context.Context, w *mortalWorker) {
		before := w.deaths
		w.takeTurn()
		deaths.Add(int64(w.deaths - before))
	})
	r.sendTasks()
	r.checkReplies(stop)
	if deaths.Load() == 0 {
		t.Error("no worker died")
	}
}
