package e2e

import (
	"bufio"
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
	"github.com/agentmbx/agentmbx/relay/testkit"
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

// runWork runs agentmbx work, and kills it at some time after it has started a task.
func (w *mortalWorker) runWork(ctx context.Context) {
	t := w.home.t
	cmd := programIn(t, "", "work", "--home", w.home.dir, "--mailbox", "worker", "--lease", "2s", "--jobs", "2", "--", "cat")
	stderr := testkit.Must(cmd.StderrPipe())
	if err := cmd.Start(); err != nil {
		t.Error(err)
		return
	}
	kill := func() { _ = cmd.Process.Kill() } // it may have been killed already
	defer context.AfterFunc(ctx, kill)()
	lifetime := time.Duration(w.rand.Int64N(int64(time.Millisecond << w.rand.IntN(10))))
	var log strings.Builder
	for lines := bufio.NewScanner(stderr); lines.Scan(); {
		fmt.Fprintln(&log, lines.Text())
		if strings.Contains(lines.Text(), "task started") {
			defer time.AfterFunc(lifetime, kill).Stop()
		}
	}
	if err := cmd.Wait(); cmd.ProcessState.Exited() {
		t.Errorf("work: %v: %s", err, &log)
	}
	if ctx.Err() == nil {
		w.deaths++
	}
}

func TestKilledWorkersAnswerEachTaskOnce(t *testing.T) {
	t.Parallel()
	t.Run("next and reply", func(t *testing.T) {
		testKilledWorkers(t, func(w *mortalWorker, _ context.Context) { w.takeTurn() })
	})
	t.Run("work", func(t *testing.T) { testKilledWorkers(t, (*mortalWorker).runWork) })
}

func testKilledWorkers(t *testing.T, live func(*mortalWorker, context.Context)) {
	t.Parallel()
	seed, count := uint64(envInt(t, "MBX_TORTURE_SEED", 1)), 10*envInt(t, "MBX_TORTURE_ROUNDS", 2)
	home, work := homesOnRelay(t, serve(t, t.TempDir()))
	work.run("mailbox", "add", "worker")
	ctx, stop := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer stop()
	var deaths atomic.Int64
	for i := range uint64(4) {
		w := &mortalWorker{home: work, rand: rand.New(rand.NewPCG(seed, i))}
		wg.Go(func() {
			for ctx.Err() == nil && !t.Failed() {
				live(w, ctx)
			}
			deaths.Add(int64(w.deaths))
		})
	}
	var want []string
	for i := range count {
		id := strings.Fields(home.run("send", "worker@work", "--subject", "task", "--body", fmt.Sprint(i)))[0]
		want = append(want, fmt.Sprint(id, " ", i))
	}
	testkit.WaitUntil(t, "every task is acked", func() bool {
		return t.Failed() || column[int](work, "SELECT count(*) FROM deliveries WHERE state = 'acked'")[0] == count
	})
	stop()
	wg.Wait()
	testkit.WaitUntil(t, "every reply has arrived", func() bool { return work.pendingWork() == "" })
	got := column[string](home, `SELECT (e ->> 'reply_to') || ' ' || (e ->> 'body')
		FROM (SELECT CAST(envelope AS TEXT) AS e FROM messages WHERE origin <> '') ORDER BY 1`)
	slices.Sort(want)
	gaveUp := 0
	for i, reply := range got[:min(len(got), len(want))] {
		if id, body, _ := strings.Cut(reply, " "); strings.HasPrefix(body, "Three workers") && strings.HasPrefix(want[i], id) {
			got[i] = want[i]
			gaveUp++
		}
	}
	if gaveUp == count {
		t.Error("every task was given up")
	}
	testkit.EqualSlices(t, "replies", got, want)
	t.Logf("MBX_TORTURE_SEED=%d: %d tasks, %d deaths, %d tasks given up", seed, count, deaths.Load(), gaveUp)
	if deaths.Load() == 0 {
		t.Error("no worker died")
	}
}
