package host

//test:file slow core

import (
	"errors"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// oldJobLink returns a link of alpha for one job, once its daemon no longer asks about it at every tick.
func (p idlePair) oldJobLink() wire.Link {
	p.stop[p.beta]()
	link := p.alpha.jobLink(1, nil)
	p.pass(eagerPairing)
	p.settle()
	return link
}

// admitWithin fails the test unless the daemon accepts a job before limit has passed.
func (p idlePair) admitWithin(limit time.Duration, job *testJob) {
	p.t.Helper()
	p.within(limit, "the job is accepted", func() bool {
		confirmed, err := job.use.Advance(p.t.Context())
		if !errors.Is(err, ErrLinkBusy) {
			testkit.NoError(p.t, err)
		}
		return confirmed
	})
}

func TestDaemonAnswersJobsThroughTheLongPoll(t *testing.T) {
	withIdlePair(t, func(t *testing.T, p idlePair) {
		link := p.oldJobLink()
		for _, idle := range []time.Duration{0, 7 * time.Second, 83 * time.Second} {
			p.pass(idle)
			job := p.newJobVia(p.link, link, jobLife)
			p.admitWithin(time.Second, job)
			next := p.newJobVia(p.link, link, jobLife)
			next.wantAdvanceError(ErrLinkBusy, "")
			job.wantLeave(false, EnrolmentEnded)
			p.admitWithin(time.Second, next)
			next.wantLeave(false, EnrolmentEnded)
			p.pass(time.Second)
		}
		p.alpha.wantPeers(p.beta)
	})
}

func TestDaemonFreesTheSlotOfADeadJob(t *testing.T) {
	withIdlePair(t, func(t *testing.T, p idlePair) {
		link := p.oldJobLink()
		killed := p.newJobVia(p.link, link, time.Minute)
		p.admitWithin(time.Second, killed)
		p.pass(killed.deadline.Sub(p.clock.Now()))
		p.alpha.wantPeers(p.beta, killed.testHost)
		p.within(time.Minute, "the killed job is unpaired", func() bool { return p.alpha.count("peers") == 1 })
		p.pass(time.Second)

		silent := p.newJobVia(p.link, link, jobLife)
		silent.advance()
		p.pass(time.Second)
		p.alpha.wantPeers(p.beta, silent.testHost)
		silent.wantLeave(false, EnrolmentEnded) // without a notice, because it lacks the reply
		p.admitWithin(jobWatchInterval+time.Minute, p.newJobVia(p.link, link, jobLife))
	})
}

func TestDaemonOffersAJobLinkAgainAfterALostStore(t *testing.T) {
	withIdlePair(t, func(t *testing.T, p idlePair) {
		link := p.oldJobLink()
		p.restartRelay(time.Second, func() {
			p.relay.Dir = t.TempDir()
			p.relay.Start()
		})
		p.pass(time.Minute)
		p.admitWithin(time.Second, p.newJobVia(p.link, link, jobLife))
	})
}

func TestCostOfAnIdleJobLink(t *testing.T) {
	withIdlePair(t, func(t *testing.T, p idlePair) {
		const minutes = 20
		p.stop[p.beta]()
		p.settle()
		p.pass(minutes * time.Minute)
		_, without, _ := p.link.takeCounts()
		p.oldJobLink()
		p.pass(minutes * time.Minute)
		requests, with, _ := p.link.takeCounts()
		t.Logf("%d requests without a link, and %d with one: %v", without, with, requests)
		if extra := with - without; extra > minutes+2 || requests[callOffers] < minutes*3/4 {
			t.Errorf("got %d more requests in %d minutes; want about one a minute: %v", extra, minutes, requests)
		}
	})
}
