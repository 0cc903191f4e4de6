package harness

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"
)

// Work is a worker's own CPU time for a task, without that of its command.
type Work struct {
	Load   string  `json:"load"`
	System string  `json:"system"`
	Tasks  int     `json:"tasks"` // in all rounds
	CPU    Spread  `json:"cpu_ms_per_task"`
	Ratio  *Spread `json:"ratio,omitempty"` // divided by the earlier binary's figure in the same round
}

const (
	workMailbox = "worker"
	runsFile    = "runs" // in the worker's folder; its command appends each body
)

// taskRunner is a worker on the second host of a pair, whose first host sends the tasks.
type taskRunner struct {
	hostPair
	worker *process
	bodies []string // of the tasks that were sent
}

func (b *bench) startTaskRunner(ctx context.Context, pair hostPair) (*taskRunner, error) {
	home, dir := pair.daemons[Agents[1]].dir, b.newDir()
	if _, err := pair.runIn(ctx, home, "mailbox", "add", workMailbox); err != nil {
		return nil, err
	}
	if err := os.Mkdir(dir, 0o700); err != nil {
		return nil, err
	}
	binary, err := absoluteProgram(pair.binary)
	if err != nil {
		return nil, err
	}
	args := []string{"work", "--home", home, "--mailbox", workMailbox, "--", "tee", "-a", runsFile}
	p := &process{name: "worker of " + pair.name(), dir: dir, cmd: b.serverCommand(binary, args)}
	p.cmd.Dir, p.cmd.Env, p.cmd.Stderr = dir, []string{"PATH=" + os.Getenv("PATH")}, &p.output
	if err := p.cmd.Start(); err != nil {
		return nil, err
	}
	b.running = append(b.running, p)
	return &taskRunner{hostPair: pair, worker: p}, nil
}

// absoluteProgram returns a name of program that also works in another folder.
func absoluteProgram(program string) (string, error) {
	if filepath.Base(program) == program { // it is in PATH
		return program, nil
	}
	return filepath.Abs(program)
}

func (r *taskRunner) sendTask(ctx context.Context) (id string, err error) {
	body := fmt.Sprintf("task %06d\n", len(r.bodies))
	out, err := r.runIn(ctx, r.daemons[Agents[0]].dir, "send", workMailbox+"@"+Agents[1], "--subject", "a task", "--body", body, "--json")
	if err != nil {
		return "", err
	}
	r.bodies = append(r.bodies, body)
	var sent struct{ ID string }
	if err := json.Unmarshal(out, &sent); err != nil {
		return "", fmt.Errorf("parse the output of send: %w", err)
	}
	return sent.ID, nil
}

func (r *taskRunner) awaitReply(ctx context.Context, id, want string) error {
	out, err := r.runIn(ctx, r.daemons[Agents[0]].dir, "next", "--mailbox", "owner", "--thread", id, "--wait", "--timeout", TurnTimeout.String(), "--json")
	if err != nil {
		return err
	}
	var reply struct{ Body string }
	if err := json.Unmarshal(out, &reply); err != nil {
		return fmt.Errorf("parse the output of next: %w", err)
	}
	if reply.Body != want {
		return fmt.Errorf("the task %q has the reply %q", want, reply.Body)
	}
	return nil
}

// runBatch sends n tasks, and checks their replies. If there are several, the worker is suspended while they queue up.
func (r *taskRunner) runBatch(ctx context.Context, n int) (err error) {
	if n > 1 {
		err = r.worker.cmd.Process.Signal(syscall.SIGSTOP)
	}
	first, ids := len(r.bodies), make([]string, n)
	for i := 0; i < n && err == nil; i++ {
		ids[i], err = r.sendTask(ctx)
	}
	if n > 1 {
		err = errors.Join(err, r.worker.cmd.Process.Signal(syscall.SIGCONT))
	}
	for i := 0; i < n && err == nil; i++ {
		err = r.awaitReply(ctx, ids[i], r.bodies[first+i])
	}
	return err
}

// measureRound runs tasks in batches, and returns the worker's CPU time for each in milliseconds.
func (r *taskRunner) measureRound(ctx context.Context, tasks, batch int) (float64, error) {
	before, _, err := cpuTimesOf(r.worker.pid())
	if err != nil {
		return 0, err
	}
	for range tasks / batch {
		if err := r.runBatch(ctx, batch); err != nil {
			return 0, err
		}
	}
	after, _, err := cpuTimesOf(r.worker.pid())
	return millis(max(after-before, time.Microsecond)) / float64(tasks), err // a quick round may be shorter than a tick
}

// finish stops the worker, and checks that it has run each task once.
func (r *taskRunner) finish() error {
	if err := r.worker.terminate(); err != nil {
		return err
	}
	runs, err := os.ReadFile(filepath.Join(r.worker.dir, runsFile))
	if err != nil {
		return err
	}
	return checkRanOnce(r.bodies, string(runs))
}

func checkRanOnce(bodies []string, runs string) error {
	if ran := slices.Sorted(strings.Lines(runs)); !slices.Equal(ran, bodies) {
		return fmt.Errorf("the worker did not run each task once: %d tasks, %d runs", len(bodies), len(ran))
	}
	return nil
}

func (b *bench) measureWork(ctx context.Context) (err error) {
	if runtime.GOOS != "linux" {
		b.report.addNote("A worker's CPU time is measured only on Linux.")
		return nil
	}
	pairs, err := b.startHostPairs(ctx, true) // a relay would reach its rate limit
	if err != nil {
		return err
	}
	var runners []*taskRunner
	for _, pair := range pairs {
		r, errStart := b.startTaskRunner(ctx, pair)
		if errStart != nil {
			return errStart
		}
		defer func() { err = errors.Join(err, r.finish()) }() // before its home is removed
		// An unmeasured task waits for the worker's start.
		if err := r.runBatch(ctx, 1); err != nil {
			return err
		}
		runners = append(runners, r)
	}
	if err := b.measureWorkLoad(ctx, runners, "queued", b.shortTurns); err != nil {
		return err
	}
	return b.measureWorkLoad(ctx, runners, "one at a time", 1)
}

func (b *bench) measureWorkLoad(ctx context.Context, runners []*taskRunner, load string, batch int) error {
	tasks := b.shortTurns
	cpu := make([][]float64, len(runners))
	for round := range b.rounds {
		for i, r := range runners {
			ms, err := r.measureRound(ctx, tasks, batch)
			if err != nil {
				return fmt.Errorf("%s: %w", r.name(), err)
			}
			cpu[i] = append(cpu[i], ms)
			fmt.Fprintf(b.progress, "%s, round %d, %s: %.1f ms of CPU for a task\n", load, round+1, r.name(), ms)
		}
	}
	for i, r := range runners {
		w := Work{Load: load, System: r.name(), Tasks: b.rounds * tasks, CPU: spread(b.rounds, func(round int) float64 { return cpu[i][round] })}
		if i == 0 && len(runners) > 1 {
			w.Ratio = new(spread(b.rounds, func(round int) float64 { return cpu[0][round] / cpu[1][round] }))
		}
		b.report.Work = append(b.report.Work, w)
	}
	return nil
}

func (r *Report) writeWork(b *strings.Builder) {
	b.WriteString("\nA worker answers tasks from another host, beside its daemon. Its CPU time excludes its command's. Figures are medians (min–max) of interleaved rounds.\n\n")
	b.WriteString("| Tasks arrive | Worker | Tasks | CPU ms/task | Ratio |\n")
	b.WriteString("|---|---|--:|--:|--:|\n")
	for _, w := range r.Work {
		ratio := ""
		if s := w.Ratio; s != nil {
			ratio = fmt.Sprintf("%.2f (%.2f–%.2f)", s.Median, s.Min, s.Max)
		}
		fmt.Fprintf(b, "| %s | %s | %d | %.1f (%.1f–%.1f) | %s |\n", w.Load, w.System, w.Tasks, w.CPU.Median, w.CPU.Min, w.CPU.Max, ratio)
	}
}
