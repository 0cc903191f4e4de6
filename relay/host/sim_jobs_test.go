package host

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const (
	pipelineDays  = 30
	pipelineSlots = 5
	jobsPerBurst  = 2 * pipelineSlots // they start together, and one is killed
)

// One job link serves a pipeline for a month. The relay and the worker's host restart, older backups are
// restored, the host rotates its key, and a tenth of the jobs are killed. Only ticks and sweeps clean up.
//
//test:slow
func TestOneJobLinkServes300Jobs(t *testing.T) {
	skipBulkTest(t)
	newPipeline(t, 1).run(pipelineDays)
}

// This is the same month, with only as many jobs as it takes to kill one at each point.
//
//test:slow gate
func TestJobsAreKilledAtEveryStage(t *testing.T) { newPipeline(t, 2).run(len(killPoints)) }

func (p *pipeline) run(bursts int) {
	t := p.t
	before := p.countRows()
	for burst := range bursts {
		p.runBurst(burst)
		p.idleUntil(t0.Add(time.Duration((burst+1)*pipelineDays/bursts) * day))
		p.checkNothingIsLeft()
		if t.Failed() {
			t.Fatalf("after burst %d", burst)
		}
	}
	t.Logf("%d jobs: %v", bursts*jobsPerBurst, p.events)
	testkit.Equal(t, "most jobs at once", p.mostPaired, pipelineSlots)
	testkit.Equal(t, "finished", p.events["finished"], bursts*(jobsPerBurst-1))
	for _, event := range []string{"relay restart", "host restart", "restore", "rotation"} {
		testkit.Equal(t, "had a "+event, p.events[event] > 0, true)
	}
	p.checkGrowth(before)
}

// jobStage is what a job has done last. A job can be killed at any of killPoints.
type jobStage string

const (
	jobStarted  jobStage = "started"
	jobEnrolled jobStage = "enrolled"
	jobWaiting  jobStage = "waiting for a slot"
	jobAsked    jobStage = "waiting for the host"
	jobPaired   jobStage = "paired"
	jobQueued   jobStage = "task queued"
	jobSent     jobStage = "task sent"
	jobAnswered jobStage = "reply received"
	jobAcked    jobStage = "reply acked"
	jobLeaving  jobStage = "notice sent"
	jobFinished jobStage = "finished"
)

var killPoints = []jobStage{jobEnrolled, jobWaiting, jobAsked, jobPaired, jobSent, jobAnswered, jobLeaving}

type pipelineJob struct {
	*testJob
	stage    jobStage
	task     string
	accepted bool // by the relay
	killed   bool
}

func (j *pipelineJob) hasEnded() bool { return j.killed || j.stage == jobFinished }

// pipeline runs its jobs, the worker's host and the faults one step at a time, in a seeded order.
type pipeline struct {
	*world
	rand *rand.Rand
	home *testHost
	link wire.Link

	jobs    []*pipelineJob // of the current burst
	backups []string

	relayDownFor, homeDownFor int // in rounds

	runs       map[string]int // how often the worker has run each task
	events     map[string]int
	mostPaired int
}

func newPipeline(t *testing.T, seed uint64) *pipeline {
	home, link := newJobHome(t, pipelineSlots)
	p := &pipeline{world: home.w, rand: rand.New(rand.NewPCG(seed, 0)), home: home, link: link, runs: map[string]int{}, events: map[string]int{}}
	testkit.Equal(t, "the search finds the key in the host's home", len(p.secretsIn(home.opts.Home)) > 0, true)
	home.tickTwice()
	p.backUp()
	return p
}

func (p *pipeline) runBurst(burst int) {
	p.jobs = nil
	for range jobsPerBurst {
		p.jobs = append(p.jobs, &pipelineJob{testJob: p.newJob(p.link, jobLife), stage: jobStarted})
	}
	killAt, spared := killPoints[burst%len(killPoints)], p.rand.IntN(3)
	faults := p.planFaults(burst)
	for round := 0; slices.ContainsFunc(p.jobs, func(j *pipelineJob) bool { return !j.hasEnded() }); round++ {
		if p.clock.Now().After(p.jobs[0].deadline) {
			p.t.Fatalf("burst %d has not ended by its deadline: %s", burst, p.describeJobs())
		}
		for _, i := range p.rand.Perm(len(p.jobs) + 2) {
			p.clock.Advance(time.Duration(1+p.rand.IntN(500)) * time.Millisecond)
			if i >= len(p.jobs) {
				p.runHome()
				continue
			}
			j := p.jobs[i]
			if j.hasEnded() {
				continue
			}
			previous := j.stage
			p.runJob(j, killAt == jobLeaving && spared == 0)
			if j.stage == killAt && previous != killAt {
				if spared--; spared == -1 {
					p.kill(j)
				}
			}
			if j.stage == jobFinished && killAt == jobLeaving && spared > 0 {
				spared--
			}
		}
		if len(faults) > 0 && p.isBusy() && p.rand.IntN(3) > 0 {
			faults[0]()
			faults = faults[1:]
		}
		p.endOutages()
	}
	testkit.Equal(p.t, "a job was killed at: "+string(killAt), spared < 0, true)
}

func (p *pipeline) describeJobs() (text string) {
	for _, j := range p.jobs {
		text += fmt.Sprintf("\n%s: %s, killed: %v", j.Name(), j.stage, j.killed)
	}
	return text
}

// isBusy reports whether the relay is up, a job is running, and another is waiting for a slot.
func (p *pipeline) isBusy() bool {
	anyAt := func(stages ...jobStage) bool {
		return slices.ContainsFunc(p.jobs, func(j *pipelineJob) bool { return !j.killed && slices.Contains(stages, j.stage) })
	}
	return p.relayDownFor == 0 && anyAt(jobWaiting) && anyAt(jobPaired, jobQueued, jobSent, jobAnswered, jobAcked)
}

// planFaults returns what happens during a burst, in order.
func (p *pipeline) planFaults(burst int) []func() {
	faults := []func(){p.restartRelay, p.restartHome, p.backUp}
	p.rand.Shuffle(len(faults), func(i, j int) { faults[i], faults[j] = faults[j], faults[i] })
	if burst%3 == 2 {
		faults = slices.Insert(faults, p.rand.IntN(3), p.restore)
	}
	if burst == 4 {
		faults = slices.Insert(faults, 0, p.rotate)
	}
	return faults
}

func (p *pipeline) restartRelay() {
	p.events["relay restart"]++
	p.relay.Stop()
	p.relayDownFor = 1 + p.rand.IntN(3)
}

func (p *pipeline) restartHome() {
	p.events["host restart"]++
	p.home.reopen()
	p.homeDownFor = 1 + p.rand.IntN(3)
}

func (p *pipeline) endOutages() {
	p.homeDownFor = max(0, p.homeDownFor-1)
	if p.relayDownFor == 1 {
		p.relay.Start()
	}
	p.relayDownFor = max(0, p.relayDownFor-1)
}

func (p *pipeline) rotate() {
	p.events["rotation"]++
	p.home.rotate()
}

func (p *pipeline) backUp() {
	file := filepath.Join(p.t.TempDir(), "backup.db")
	p.relay.backup(file)
	p.backups = append(p.backups, file)
}

// restore restores one of the last three backups. Most were made during a burst, so they have jobs and their mail.
func (p *pipeline) restore() {
	p.events["restore"]++
	epoch := p.relay.Epoch()
	p.relay.Stop()
	p.relay.restoreFile(p.backups[len(p.backups)-1-p.rand.IntN(min(3, len(p.backups)))])
	p.relay.Start()
	testkit.Equal(p.t, "the epoch has changed", p.relay.Epoch() != epoch, true)
}

// runHome runs a tick, and a worker that replies to each open task.
func (p *pipeline) runHome() {
	if p.homeDownFor > 0 {
		return
	}
	p.home.tick()
	paired := p.home.count("peers")
	if p.mostPaired = max(p.mostPaired, paired); paired > pipelineSlots {
		p.t.Fatalf("%d jobs are paired", paired)
	}
	for _, m := range testkit.Must(p.home.Inbox(p.t.Context(), "reviewer", "", false, 100)) {
		p.runs[m.ID]++
		p.home.replyTo(m.ID)
	}
}

// runJob runs one step of a job. With stopAtNotice, it does not get as far as ending its enrolment.
func (p *pipeline) runJob(j *pipelineJob, stopAtNotice bool) {
	switch j.stage {
	case jobStarted:
		if p.mayRetry(j.use.connect(p.t.Context())) {
			return
		}
		j.stage = jobEnrolled
	case jobEnrolled, jobWaiting, jobAsked:
		p.askToJoin(j)
	case jobPaired:
		j.task, j.stage = j.send(p.home, "task"), jobQueued
	case jobQueued:
		if j.accepted = j.tick().Relay.Accepted > 0; j.accepted {
			j.stage = jobSent
		}
	case jobSent:
		if j.tick(); len(j.replies()) > 0 {
			j.stage = jobAnswered
		}
	case jobAnswered:
		testkit.Must(j.Ack(p.t.Context(), "builder", j.replies()[0].ID, "", ""))
		j.stage = jobAcked
	case jobAcked:
		p.leave(j, stopAtNotice)
	}
}

// mayRetry reports whether a job's attempt to join has failed, and fails the test if `send --join` would give up.
func (p *pipeline) mayRetry(err error) bool {
	isTemporary := errors.Is(err, ErrRelayDown) || errors.Is(err, ErrLinkBusy) || errors.Is(err, ErrLinkUnknown)
	if err != nil && !isTemporary {
		p.t.Fatalf("a job cannot join: %v", err)
	}
	return err != nil
}

func (p *pipeline) askToJoin(j *pipelineJob) {
	confirmed, err := j.use.Advance(p.t.Context())
	switch {
	case errors.Is(err, ErrLinkBusy):
		j.stage = jobWaiting
	case p.mayRetry(err):
	case confirmed:
		j.stage = jobPaired
	default:
		j.stage = jobAsked
	}
}

func (j *pipelineJob) replies() []Message {
	return testkit.Must(j.Inbox(j.w.t.Context(), "builder", "", true, 10))
}

func (p *pipeline) leave(j *pipelineJob, stopAtNotice bool) {
	ctx, kill := context.WithCancel(p.t.Context())
	defer kill()
	if stopAtNotice {
		p.relay.on(http.MethodPost, "/v2/relay/leave", func(out http.ResponseWriter, _ *http.Request, _ http.Handler) {
			kill()
			hangUp(out)
		})
		defer p.relay.intercept(nil)
	}
	d, err := j.Leave(ctx, false)
	switch {
	case ctx.Err() != nil:
		j.stage = jobLeaving
	case errors.Is(err, ErrCannotNotify) && !errors.Is(err, ErrNotEnrolled): // `send --join` tries again
	case err != nil, d.Enrolment != EnrolmentEnded:
		p.t.Fatalf("a job cannot leave: %+v, %v", d, err)
	default:
		replies := j.replies()
		testkit.Equal(p.t, "outcomes", len(replies), 1)
		testkit.Equal(p.t, "the outcome", replies[0].Kind+" to "+replies[0].ReplyTo, "reply to "+j.task)
		j.stage = jobFinished
		p.events["finished"]++
		j.exit()
		testkit.NoError(p.t, os.RemoveAll(j.opts.Home))
	}
}

// kill searches the job's files while its database is still open, as a kill leaves them.
func (p *pipeline) kill(j *pipelineJob) {
	p.events["killed: "+string(j.stage)]++
	wal := testkit.Must(os.Stat(filepath.Join(j.opts.Home, hostdb.FileName+"-wal")))
	testkit.Equal(p.t, "the WAL has content", wal.Size() > 0, true)
	testkit.EqualSlices(p.t, "secrets in a killed job's home", p.secretsIn(j.opts.Home), nil)
	testkit.Equal(p.t, "at most one outcome", len(j.replies()) <= 1, true)
	j.killed = true
	j.exit()
}

// idleUntil runs the host and the sweep in a random order, often at first and then every six hours.
func (p *pipeline) idleUntil(end time.Time) {
	for p.relayDownFor+p.homeDownFor > 0 {
		p.endOutages()
	}
	for step := time.Minute; p.clock.Now().Before(end); step = min(3*step, 6*time.Hour) {
		p.clock.Advance(min(step, end.Sub(p.clock.Now())))
		if p.rand.IntN(2) == 0 {
			p.relay.sweep()
			p.runHome()
		} else {
			p.runHome()
			p.relay.sweep()
		}
	}
}

// checkNothingIsLeft runs long after the deadlines of a burst.
func (p *pipeline) checkNothingIsLeft() {
	t := p.t
	for _, j := range p.jobs {
		if j.killed {
			p.checkReachesNothing(j)
		}
		want := 0
		if j.accepted {
			want = 1
			p.events["tasks"]++
		}
		testkit.Equal(t, "copies of the task of "+j.Name(), p.home.copiesOf(j.task), want)
		testkit.Equal(t, "runs of the task of "+j.Name(), p.runs[j.task], want)
		replies := p.home.queryValue[int]("SELECT count(*) FROM routes WHERE fold = ?", j.Name())
		testkit.Equal(t, "at most one reply to "+j.Name(), replies <= want, true)
	}
	testkit.Equal(t, "tasks that have run", len(p.runs), p.events["tasks"])
	p.home.wantJobs()
	p.home.wantQuiet()
	p.relay.View(func(v store.Reader) error {
		return v.Enrolments(nil, func(e store.Enrolment) bool {
			testkit.Equal(t, "an enrolled or revoked host", e.Name, p.home.Name())
			return true
		})
	})
	for _, j := range p.jobs {
		p.relay.View(func(v store.Reader) error {
			policies, err := v.PoliciesOf(j.Key().String())
			for _, policy := range policies {
				testkit.Equal(t, "a job's "+policy.Kind+" only records its departure", slices.Contains(departurePolicies, policy.Kind), true)
			}
			return err
		})
	}
}

// checkReachesNothing opens the home of a killed job as a lasting host, as the runner's next user might.
func (p *pipeline) checkReachesNothing(j *pipelineJob) {
	t := p.t
	j.opts.Temporary = false
	j.open()
	defer func() { testkit.NoError(t, j.Close()) }()
	j.sql("DELETE FROM facts WHERE name = 'left'")
	j.sql("DELETE FROM peers")
	j.pin(p.home, p.home.addr)
	msg := j.send(p.home, "after the deadline")
	_, err := j.relay.connectNow(t.Context())
	testkit.ErrorIs(t, "its enrolment", err, ErrNotEnrolled)
	report := j.tick()
	testkit.Equal(t, "sent by a killed job", report.Relay.Accepted+report.LAN.Sent, 0)
	testkit.Contains(t, "the host's response over the LAN", j.rowError(msg), "has no LAN peer")
	p.runHome()
	testkit.Equal(t, "copies at the host", p.home.copiesOf(msg), 0)
}
