package e2e

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// The manual's job runs on a private relay with default limits, 100 ms away. A third of the jobs are cancelled
// at various stages, and one is killed. Every task has one outcome, and only the killed job keeps its slot.
//
//test:realclock
func TestCancelledAndKilledCIJobs(t *testing.T) {
	p := newPipeline(t, manualRecipe(t))
	p.link = newJobLink(p.studio, p.newInvite("--jobs"), ciJobsAtOnce)
	jobs := envInt(t, "MBX_TEST_CI_JOBS", 10)
	p.killEvery = jobs
	p.runJobs(0, jobs)
	p.awaitIdle()
	testkit.EqualSlices(t, "the jobs of the link", jobsOfLink(p.studio), p.killed)
	p.wantOneOutcomeEach(jobs)
}

// With a group link, the killed jobs stay members, and later jobs still join once those are removed.
//
//test:realclock
func TestCancelledAndKilledGroupJobs(t *testing.T) {
	const usesPerLink = 20
	p := newPipeline(t, groupRecipe)
	p.killEvery = 24
	jobs := envInt(t, "MBX_TEST_CI_JOBS", 10)
	for first := 0; first < jobs; first += usesPerLink {
		p.renewLink()
		last := min(first+usesPerLink, jobs) - 1
		p.runJobs(first, last)
		p.removeKilled()
		p.runJobs(last, last+1)
	}
	p.removeKilled()
	p.wantOneOutcomeEach(jobs)
}

func (p *pipeline) wantOneOutcomeEach(jobs int) {
	t := p.t
	const tasks = "SELECT m.origin FROM messages m JOIN deliveries d ON d.msg = m.id WHERE m.subject = 'Please review'"
	const replies = "(SELECT count(*) FROM messages r WHERE r.origin = '' AND CAST(r.envelope AS TEXT) ->> 'reply_to' = m.id)"
	testkit.EqualSlices(t, "tasks without exactly one outcome", p.studio.column[string](tasks+" AND NOT (d.state = 'acked' AND "+replies+" = 1)"), nil)
	stopped := p.studio.column[string](tasks + " AND d.did = 'stopped by its sender'")
	testkit.Equal(t, "answered tasks", len(p.studio.column[string](tasks))-len(stopped), jobs-p.cancelled)
	t.Logf("of %d jobs, %d were cancelled, %d of them after their task had left; the slowest ended %s after its signal", jobs, p.cancelled, len(stopped), p.slowest)
}

// pipeline runs CI jobs against a worker on studio.
type pipeline struct {
	*ciGroup
	studio    *homeDir
	storeDir  string
	recipe    string
	link      string
	killEvery int // job 1 is killed, and each that is a multiple of this later

	mu        sync.Mutex
	cancelled int
	killed    []string
	slowest   time.Duration
}

func newPipeline(t *testing.T, recipe string) *pipeline {
	t.Parallel()
	p := &pipeline{studio: newHome(t, "studio"), storeDir: t.TempDir(), recipe: recipe}
	p.ciGroup = &ciGroup{t: t, introducer: p.studio}
	relay := startRelay(t, plainProgram(t, []string{"MBX_RELAY_AUTHORITY=approval"}, "relay", "serve", "--store-dir", p.storeDir, "--port", "0"))
	url := "http://" + testkit.DelayingProxy(t, strings.TrimPrefix(relay.awaitServing().url, "http://"))
	p.studio.run("relay", "set", url, "--invite", p.newInvite())
	p.studio.start("--no-lan")
	p.studio.run("mailbox", "add", "reviewer")
	for range ciJobsAtOnce {
		launch(t, program(t, "work", "--home", p.studio.dir, "--mailbox", "reviewer", "--", "sh", "-c", echoOrHang))
	}
	return p
}

func (p *pipeline) newInvite(flags ...string) string {
	code, out, errw := runOnStore(p.t, p.storeDir, append([]string{"relay", "admin", "invites", "create"}, flags...)...)
	testkit.Equal(p.t, "exit code of invites create: "+errw, code, 0)
	return strings.TrimSpace(out)
}

func (p *pipeline) renewLink() {
	p.link = p.newAgedLink(20, "--invite", p.newInvite("--uses", "20", "--expires", "7d"))
}

// runJobs runs the jobs with the IDs from first up to, but not including, end.
func (p *pipeline) runJobs(first, end int) {
	var jobs errgroup.Group
	jobs.SetLimit(ciJobsAtOnce)
	for id := first; id < end; id++ {
		run, report := p.awaitAnswer, fmt.Sprintf("the report of job %d.", id)
		switch {
		case id%3 == 0:
			run, report = p.cancel, "hang"
		case id%p.killEvery == 1:
			run = p.kill
		}
		cmd := ciStep(p.t, p.recipe, p.link, id, report)
		jobs.Go(func() error {
			job := testkit.Start(p.t, cmd)
			if err := run(job, id); err != nil {
				return fmt.Errorf("job %d: %w\n%s", id, err, job.Output)
			}
			return nil
		})
	}
	testkit.NoError(p.t, jobs.Wait())
}

func (p *pipeline) awaitAnswer(job *testkit.Process, id int) error {
	<-job.Done
	if job.Err == nil && strings.Count(job.Output.String(), fmt.Sprintf("the report of job %d.", id)) != 1 {
		return errors.New("it did not print its answer once")
	}
	return job.Err
}

// A jobStage reports whether a job has reached a stage.
type jobStage func(job *testkit.Process, name string) bool

func (p *pipeline) isJoining(job *testkit.Process, _ string) bool {
	return strings.Contains(job.Output.String(), "joining studio")
}

func (p *pipeline) isWaiting(job *testkit.Process, _ string) bool {
	return strings.Contains(job.Output.String(), "waiting for")
}

func (p *pipeline) isAdmitted(_ *testkit.Process, name string) bool {
	return len(p.studio.column[string]("SELECT name FROM peers WHERE name = ?", name)) > 0
}

func (p *pipeline) hasTaskArrived(_ *testkit.Process, name string) bool {
	return len(p.studio.column[string]("SELECT id FROM messages WHERE subject = 'Please review' AND origin = ?", name)) > 0
}

// await waits until a job has reached a stage, or has ended.
func (p *pipeline) await(job *testkit.Process, id int, stage jobStage) {
	name := jobName(job)
	testkit.WaitUntil(p.t, fmt.Sprintf("job %d has reached its stage", id), func() bool { return job.Exited() || stage(job, name) })
}

// cancel sends the signals of GitHub's runner. Each cancelled job gets them at the next of four stages.
func (p *pipeline) cancel(job *testkit.Process, id int) error {
	stages := []jobStage{p.hasTaskArrived, p.isAdmitted, p.isWaiting, p.isJoining}
	p.await(job, id, stages[id/3%len(stages)])
	began := time.Now()
	for _, step := range []struct {
		signal os.Signal
		wait   time.Duration
	}{{syscall.SIGINT, 7500 * time.Millisecond}, {syscall.SIGTERM, 2500 * time.Millisecond}, {syscall.SIGKILL, testkit.Timeout}} {
		if err := job.Cmd.Process.Signal(step.signal); err != nil {
			return err
		}
		select {
		case <-job.Done:
			p.mu.Lock()
			defer p.mu.Unlock()
			p.cancelled, p.slowest = p.cancelled+1, max(p.slowest, time.Since(began))
			return nil
		case <-time.After(step.wait):
		}
	}
	return errors.New("it has not ended")
}

func (p *pipeline) kill(job *testkit.Process, id int) error {
	p.await(job, id, p.hasTaskArrived)
	if err := job.Cmd.Process.Kill(); err != nil {
		return err
	}
	<-job.Done
	p.mu.Lock()
	defer p.mu.Unlock()
	p.killed = append(p.killed, jobName(job))
	return nil
}

// awaitIdle waits until the killed jobs are the only peers and all tasks have ended.
func (p *pipeline) awaitIdle() {
	slices.Sort(p.killed)
	testkit.WaitUntil(p.t, fmt.Sprint("the peers are ", p.killed), func() bool {
		return slices.Equal(p.studio.column[string]("SELECT name FROM peers ORDER BY name"), p.killed)
	})
	testkit.WaitUntil(p.t, "the worker's mailbox is empty", func() bool {
		return p.studio.column[int]("SELECT count(*) FROM deliveries WHERE mailbox = 'reviewer' AND state <> 'acked'")[0] == 0
	})
}

func (p *pipeline) removeKilled() {
	p.awaitIdle()
	for _, name := range p.killed {
		p.studio.run("peers", "remove", name, "--keep-links")
	}
	p.killed = nil
}
