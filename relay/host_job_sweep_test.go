package relay_test

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

func (r *rig) wantDeparted(job *wiretest.Host) {
	r.t.Helper()
	if e, found := r.enrolment(job); found || !r.hasPolicy(state.PolicyLeft, job) {
		r.t.Errorf("got the enrolment %+v; want a departure", e)
	}
}

func TestSweepEndsAJobAsADeparture(t *testing.T) {
	onClockedStores(t, withApproval, func(t *testing.T, a, b *rig) {
		_, token := a.jobInvite()
		worker, lookalike, later := a.admitted("worker"), a.admitted("job-0"), a.startJob(token, time.Hour)
		job, revoked, capitals := a.startJob(token, time.Minute), a.startJob(token, time.Minute), wiretest.NewJob()
		capitals.Name = strings.ToUpper(capitals.Name)
		testkit.Succeeds(t, "enrol in capitals", a.joinAsJob(capitals, token, time.Minute))
		a.revoke(revoked)
		a.pushed(job, relaytest.Mail(job, worker), "accepted")
		a.pushed(worker, relaytest.Mail(worker, job, later, lookalike), "accepted")
		held := relaytest.Mail(worker, job)
		a.mustApply(a.Relay.Hold, ref(job, a.pushed(worker, held, "accepted").Targets[0].Seq, held))
		a.pushed(worker, relaytest.Mail(worker, job), "accepted")
		testkit.Equal(t, "jobs ended before their deadlines", a.sweep().JobsEnded, 0)

		a.Clock.Advance(time.Minute)
		swept := b.sweep()
		testkit.Equal(t, "sweep", swept, relay.SweepResult{At: swept.At, Expired: relay.ExpiredCounts{Envelopes: 2}, Notices: 2, JobsEnded: 2})
		a.wantDeparted(job)
		a.wantDeparted(capitals)
		testkit.Equal(t, "held items", len(a.heldBy(job)), 1)
		testkit.Equal(t, "its queue", a.queued(job), "")
		testkit.Equal(t, "other queues", len(a.pull(later, relay.PullQuery{}).Items)+len(a.pull(lookalike, relay.PullQuery{}).Items), 2)
		var kinds []string
		for _, it := range a.queue(worker) {
			kinds = append(kinds, it.Kind)
		}
		testkit.EqualSlices(t, "the job's mail, and the notices", kinds, []string{store.KindEnvelope, store.KindExpired, store.KindExpired})
		testkit.Contains(t, "log", a.logText("leave"), "the job's deadline has passed")
		testkit.Equal(t, "revocations", len(a.log("revoke")), 1)
		testkit.HasPrefix(t, "later mail", a.push(worker, relaytest.Mail(worker, job))[0].Status, "rejected")
		testkit.Equal(t, "jobs ended by the next sweep", a.sweep().JobsEnded, 0)
	})
}

func TestSweepExpiresAJobsQueueInBatches(t *testing.T) {
	t.Parallel()
	var hook hookStore
	r := newRig(t, func(s *setup) { s.Wrap = hook.wrap })
	worker, job := r.Enrol("worker"), r.startJob("", time.Minute)
	r.queueMail(worker, job, 501, 0)
	r.Clock.Advance(time.Minute)

	var failed atomic.Bool
	hook.beforeUpdate = func() { hook.failing.Store(r.usage(job).Items == 1 && !failed.Swap(true)) }
	if _, err := r.Relay.Sweep(t.Context()); err == nil {
		t.Fatal("the sweep succeeded; want its second batch to fail")
	}
	_, enrolled := r.enrolment(job)
	testkit.Equal(t, "enrolled while it has mail", enrolled, true)
	swept := r.sweep()
	testkit.Equal(t, "the rest", [2]int64{swept.Expired.Envelopes, swept.JobsEnded}, [2]int64{1, 1})
	r.wantDeparted(job)
}

func TestSweepEndsNoJobAfterAClockJump(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	worker, job := r.Enrol("worker"), r.startJob("", time.Hour)
	r.pushed(worker, relaytest.Mail(worker, job), "accepted")
	r.Clock.Advance(2 * day)
	r.recordClockJump()
	testkit.Equal(t, "jobs ended", r.sweep().JobsEnded, 0)
	r.Clock.Set(t0)
	testkit.Equal(t, "mail once the clock is corrected", len(r.pull(job, relay.PullQuery{}).Items), 1)
	r.Clock.Advance(time.Hour)
	testkit.Equal(t, "jobs ended by a confirmed sweep", testkit.Must(r.Relay.SweepConfirmed(t.Context())).JobsEnded, 1)
}

func TestSweepEndsJobsOnAFullDisk(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	worker, job := r.Enrol("worker"), r.startJob("", time.Minute)
	r.queueMail(worker, job, 3, 0)
	r.Clock.Advance(time.Minute)
	r.full.Store(true)
	refused(t, "a new job", r.joinAsJob(wiretest.NewJob(), "", time.Hour), relay.Unavailable, "STORE_FULL")
	swept := r.sweep()
	testkit.Equal(t, "items and jobs", [2]int64{swept.Expired.Envelopes, swept.JobsEnded}, [2]int64{3, 1})
	r.wantDeparted(job)
}

//test:slow
func TestDeparturesOfJobsArePruned(t *testing.T) {
	onClockedStores(t, withApproval, func(t *testing.T, r, _ *rig) {
		_, token := r.jobInvite()
		setPolicy := func(tx store.Tx, kind, subject, value string) error {
			return tx.SetPolicy(store.Policy{Kind: kind, Subject: subject, Value: []byte(value), ChangedAt: r.Clock.Now()})
		}
		var jobs []*wiretest.Host
		for range 4 {
			jobs = append(jobs, r.startJob(token, time.Minute))
			testkit.NoError(t, r.publish(jobs[len(jobs)-1], r.Clock.Now(), wiretest.NewHost("worker")))
		}
		for _, job := range jobs[:2] { // as a start of 0.12.0 would
			testkit.NoError(t, r.Options.Store.Update(t.Context(), func(tx store.Tx) error {
				if err := setPolicy(tx, state.PolicyAdmission, job.Pub().String(), `{"state":"approved","name":"`+job.Name+`"}`); err != nil {
					return err
				}
				return setPolicy(tx, state.PolicyReview, job.Pub().String(), `{"state":"unreviewed"}`)
			}))
		}
		r.leave(jobs[0], jobs[2])
		r.Clock.Advance(time.Minute)
		testkit.Equal(t, "jobs ended", r.sweep().JobsEnded, 2)
		r.wantRefusedJob(jobs[0], "", "jobs need an invite")

		r.Clock.Advance(time.Second)
		testkit.NoError(t, r.Options.Store.Update(t.Context(), func(tx store.Tx) (err error) {
			for i := 0; i < store.KeepDepartures && err == nil; i++ {
				err = setPolicy(tx, state.PolicyForgotten, fmt.Sprint(i), `{"routine":true}`)
			}
			return err
		}))
		r.sweep()
		for i, job := range jobs {
			r.View(func(v store.Reader) error {
				policies, err := v.PoliciesOf(job.Pub().String())
				testkit.Equal(t, fmt.Sprint("policies of job ", i), len(policies), 0)
				return err
			})
			r.wantRefusedJob(job, "", "jobs need an invite")
			r.wantRefusedJoin(underName(job, "laptop"), "", wire.ReasonPending)
		}
	})
}
