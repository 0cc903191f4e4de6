package relay_test

import (
	"encoding/json"
	"errors"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

func (r *rig) jobInvite() (id, token string) {
	r.t.Helper()
	invite, token, err := r.Relay.CreateJobInvite(r.t.Context(), relay.MaxInviteLife, operator)
	testkit.Succeeds(r.t, "create an invite for jobs", err)
	return invite.ID, token
}

// joinAsJob asks for an enrolment that lasts for life, with an invite unless token is "".
func (r *rig) joinAsJob(h *wiretest.Host, token string, life time.Duration) error {
	return r.joinWithProof(h, testkit.Must(json.Marshal(wire.InviteProof{Token: token, Deadline: r.Clock.Now().Add(life).UnixMilli()})))
}

func (r *rig) joinWithProof(h *wiretest.Host, proof []byte) error {
	q := relaytest.EnrolRequest(h, testkit.Must(r.Relay.Challenge(r.t.Context(), h.Name, h.Pub().String())), "")
	q.Proof = proof
	return r.Relay.Enrol(r.t.Context(), q)
}

// startJob enrols a new job.
func (r *rig) startJob(token string, life time.Duration) *wiretest.Host {
	r.t.Helper()
	job := wiretest.NewJob()
	testkit.Succeeds(r.t, "enrol a job", r.joinAsJob(job, token, life))
	return job
}

// wantRefusedJob checks that a job gets 403 DENIED with a text.
func (r *rig) wantRefusedJob(job *wiretest.Host, token, text string) *relay.Error {
	r.t.Helper()
	e := refused(r.t, "enrol a job", r.joinAsJob(job, token, time.Hour), relay.Forbidden, "DENIED")
	testkit.Contains(r.t, "refusal", e.Text, text)
	return e
}

func (r *rig) wantUnauthenticated(what string, h *wiretest.Host) {
	r.t.Helper()
	_, err := r.authenticate(h)
	refused(r.t, what, err, relay.Unauthorized, "")
}

// timeLeft returns the time until a job's stored deadline.
func (r *rig) timeLeft(job *wiretest.Host) time.Duration {
	e, _ := r.enrolment(job)
	return e.SessionEnds.Sub(r.Clock.Now().Truncate(time.Millisecond))
}

func (r *rig) hasPolicy(kind string, h *wiretest.Host) (found bool) {
	r.View(func(v store.Reader) error {
		_, err := v.Policy(kind, h.Pub().String())
		if found = err == nil; errors.Is(err, store.ErrNotFound) {
			return nil
		}
		return err
	})
	return found
}

func underName(h *wiretest.Host, name string) *wiretest.Host {
	renamed := *h
	renamed.Name = name
	return &renamed
}

func TestJobsLeaveEnrolmentsForOtherHosts(t *testing.T) {
	r := newRig(t, limits(func(l *relay.Limits) { l.Enrolments = 10 }))
	for range 9 {
		r.startJob("", time.Hour)
	}
	refused(t, "the tenth job", r.joinAsJob(wiretest.NewJob(), "", time.Hour), relay.Unavailable, "FULL")
	testkit.Succeeds(t, "another host", r.TryEnrol(wiretest.NewHost("laptop"), ""))
}

func TestJobDeadlineIsCappedAndFinal(t *testing.T) {
	onClockedStores(t, withApproval, func(t *testing.T, a, b *rig) {
		_, token := a.jobInvite()
		testkit.Equal(t, "a job that asks for a week", a.timeLeft(a.startJob(token, 7*day)), day)
		a.wantRefusedJob(wiretest.NewJob(), "", "jobs need an invite")
		refused(t, "a past deadline", a.joinAsJob(wiretest.NewJob(), token, 0), relay.Forbidden, "DENIED")
		refused(t, "no deadline", a.join(wiretest.NewJob(), "", token), relay.Forbidden, "DENIED")

		job := a.startJob(token, time.Hour)
		a.Clock.Advance(time.Minute)
		for _, token := range []string{token, ""} {
			testkit.Succeeds(t, "renew", b.joinAsJob(job, token, day))
			testkit.Equal(t, "after a renewal", a.timeLeft(job), 59*time.Minute)
		}
		a.Clock.Advance(59 * time.Minute)
		b.wantRefusedJob(job, token, "deadline has passed")
		testkit.Equal(t, "uses", a.onlyInvite().Uses, 0)
		testkit.Equal(t, "pending", len(a.pendingHosts())+len(b.pendingHosts()), 0)
		testkit.Equal(t, "approved", a.hasPolicy(state.PolicyAdmission, job), false)
	})
}

func TestJobIsRefusedAtItsDeadline(t *testing.T) {
	onClockedStores(t, func(*setup) {}, func(t *testing.T, a, b *rig) {
		worker, job := a.Enrol("worker"), a.startJob("", time.Minute)
		a.Clock.Advance(time.Minute - 2*time.Millisecond)
		for _, r := range []*rig{a, b} { // fills their caches
			r.pull(job, relay.PullQuery{})
		}
		verified := a.caller(job)
		a.Clock.Advance(2 * time.Millisecond)
		for _, r := range []*rig{a, b} {
			r.wantUnauthenticated("a request", job)
			_, err := relaytest.Pull(t.Context(), r.Relay, verified, relay.PullQuery{})
			refused(t, "a pull that was verified in time", err, relay.Unauthorized, "")
			_, err = r.Relay.Push(t.Context(), verified, []wire.PushItem{relaytest.Mail(job, worker)})
			refused(t, "a push that was verified in time", err, relay.Unauthorized, "")
		}
		testkit.Equal(t, "mail", a.queued(worker), "")
	})
}

func TestLongPollEndsAtTheJobsDeadline(t *testing.T) {
	t.Parallel()
	bubble(t, "idle", func(t *testing.T) {
		r := newRig(t)
		p := r.poll(t.Context(), r.startJob("", 10*time.Second), relay.PullQuery{})
		p.wantWaiting("before the deadline")
		r.Clock.Advance(10 * time.Second)
		_, err := p.wantResult("at the deadline", 10*time.Second)
		refused(t, "poll", err, relay.Unauthorized, "")
	})
	bubble(t, "late mail", func(t *testing.T) {
		r := newRig(t)
		worker, job := r.Enrol("worker"), r.startJob("", 10*time.Second)
		p := r.poll(t.Context(), job, relay.PullQuery{})
		r.Clock.Advance(10 * time.Second)
		r.pushed(worker, relaytest.Mail(worker, job), "accepted")
		_, err := p.wantResult("woken", 0)
		refused(t, "poll", err, relay.Unauthorized, "")
	})
}

func TestJobCannotBecomeAnotherHost(t *testing.T) {
	onClockedStores(t, withApproval, func(t *testing.T, r, _ *rig) {
		_, token := r.jobInvite()
		job, host, ordinary := r.startJob(token, time.Minute), r.admitted("laptop"), r.invite(5)
		tryEverything := func() {
			t.Helper()
			r.wantRefusedJob(underName(job, "desk"), ordinary, "cannot become another host")
			for _, pair := range [][2]*wiretest.Host{{job, wiretest.NewJob()}, {underName(job, "desk"), wiretest.NewHost("desk")}, {job, host}, {host, job}} {
				_, err := r.rotate(pair[0], pair[1])
				refused(t, "rotate "+pair[0].Name+" to "+pair[1].Name, err, relay.BadRequest, "BAD_ROTATION")
			}
		}
		tryEverything()
		former := wiretest.NewHost(job.Name)
		chain := [][]byte{wire.MakeRotation(former.Key, job.Key, job.Name, job.Enc.Public(), r.Clock.Now())}
		refused(t, "publish a rotation", r.Relay.PublishRotations(t.Context(), r.caller(job), chain), relay.BadRequest, "BAD_ROTATION")
		r.wantRefusedJob(underName(host, wire.JobName(host.Pub())), token, "nor another host a job")

		r.Clock.Advance(time.Minute)
		tryEverything()
		testkit.Equal(t, "jobs ended", r.sweep().JobsEnded, 1)
		tryEverything()
		r.wantRefusedJob(job, "", "jobs need an invite")
	})
}

func TestJobInviteAdmitsOnlyJobs(t *testing.T) {
	t.Parallel()
	r := newRig(t, withApproval)
	expired, expiredToken, err := r.Relay.CreateJobInvite(t.Context(), time.Second, operator)
	testkit.NoError(t, err)
	r.Clock.Advance(time.Second)
	id, token := r.jobInvite()
	revokedID, revoked := r.jobInvite()
	running, ordinary, unknown := r.startJob(revoked, time.Hour), r.invite(1), wire.NewInvite()
	r.revokeInvite(revoked)
	r.caller(running)

	for _, tt := range []struct{ id, token, text string }{
		{"", "", "jobs need an invite on this private relay"},
		{expired.ID, expiredToken, "the invite is expired"},
		{revokedID, revoked, "the invite is revoked"},
		{unknown.ID(), unknown.Token(), "the invite is unknown"},
		{testkit.Must(wire.ParseInvite(ordinary)).ID(), ordinary, "the invite is not for jobs"},
	} {
		want := r.wantRefusedJob(wiretest.NewJob(), tt.token, tt.text)
		testkit.Equal(t, "reason", want.Reason, wire.ReasonBadInvite)
		_, err := r.Relay.CheckJobInvite(t.Context(), tt.id)
		testkit.Equal(t, "check", *refused(t, "check", err, relay.Forbidden, "DENIED"), *want)
	}
	r.wantRefusedJob(wiretest.NewJob(), id, "the invite is malformed")
	_, err = r.Relay.CheckJobInvite(t.Context(), token)
	refused(t, "check a token", err, relay.BadRequest, "BAD_PAIRING")
	testkit.Equal(t, "pending", len(r.pendingHosts()), 0)

	testkit.Equal(t, "expiry", testkit.Must(r.Relay.CheckJobInvite(t.Context(), id)).Expires, r.Clock.Now().Add(relay.MaxInviteLife).UnixMilli())
	testkit.HasPrefix(t, "another host", r.wantRefusedJoin(wiretest.NewHost("laptop"), token, wire.ReasonBadInvite), "the invite is only for jobs")
	r.wantRefusedJoin(wiretest.NewHost(running.Name), token, wire.ReasonBadInvite) // the name of a job, but not its key
	testkit.Succeeds(t, "the invite that a job presented", r.join(wiretest.NewHost("desk"), "", ordinary))
}

func TestOpenRelayIgnoresJobInvites(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	unknown := wire.NewInvite()
	for id, token := range map[string]string{"": "", unknown.ID(): unknown.Token()} {
		testkit.Equal(t, "check", testkit.Must(r.Relay.CheckJobInvite(t.Context(), id)), wire.JobInvite{})
		testkit.Equal(t, "time left", r.timeLeft(r.startJob(token, 2*day)), day)
	}
}

func TestJobGainsNoApproval(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	host, job := r.Enrol("laptop"), r.startJob("", time.Hour)
	r.requireApproval(true)
	testkit.Equal(t, "the other host is approved", r.hasPolicy(state.PolicyAdmission, host), true)
	r.approve(job)
	testkit.Equal(t, "approved", r.hasPolicy(state.PolicyAdmission, job), false)
	testkit.Equal(t, "unreviewed", r.hasPolicy(state.PolicyReview, job), false)
	testkit.Succeeds(t, "renew", r.joinAsJob(job, "", day))
	testkit.Equal(t, "time left", r.timeLeft(job), time.Hour)
	r.leave(job)
	r.approve(job)
	r.wantRefusedJob(job, "", "jobs need an invite")
}

func TestRelayWithAccountsServesNoJobs(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	job := r.startJob("", time.Hour)
	hosted(&r.Config)
	r.restart()
	r.wantUnauthenticated("a job from before", job)
	r.wantRefusedJob(job, "", "requires accounts")
	refused(t, "a job with a token", r.TryEnrol(wiretest.NewJob(), "", credential("ci")), relay.Forbidden, "DENIED")
	_, err := r.Relay.CheckJobInvite(t.Context(), "")
	refused(t, "check", err, relay.Forbidden, "DENIED")
	_, _, err = r.Relay.CreateJobInvite(t.Context(), day, operator)
	refused(t, "create an invite", err, relay.Conflict, "DENIED")
	r.Clock.Advance(time.Hour)
	testkit.Equal(t, "jobs ended", r.sweep().JobsEnded, 1)
}

func TestRevokeStolenEndsTheJobsInvite(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(r *rig, job *wiretest.Host){
		"running": func(*rig, *wiretest.Host) {},
		"renewed": func(r *rig, job *wiretest.Host) { testkit.NoError(r.t, r.joinAsJob(job, "", time.Hour)) },
		"overdue": func(r *rig, _ *wiretest.Host) { r.Clock.Advance(time.Hour) },
		"swept":   func(r *rig, _ *wiretest.Host) { r.Clock.Advance(time.Hour); r.sweep() },
		"left":    func(r *rig, job *wiretest.Host) { r.leave(job) },
		"revoked": func(r *rig, job *wiretest.Host) { r.leave(job); r.revoke(job) },
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t, withApproval)
			id, token := r.jobInvite()
			_, unrelated := r.jobInvite()
			job := r.startJob(token, time.Minute)
			end(r, job)
			for _, act := range []relay.Action{{Actor: "ann", Dry: true}, operator} {
				testkit.Equal(t, "invites", idsOf(testkit.Must(r.Relay.RevokeStolen(t.Context(), job.Pub(), act)).Invites), id)
			}
			r.wantRefusedJob(wiretest.NewJob(), token, "the invite is revoked")
			refused(t, "the job's key", r.joinAsJob(job, unrelated, time.Hour), relay.Forbidden, "REVOKED")
			r.startJob(unrelated, time.Hour)
		})
	}
}

func TestRestoreRevivesNoJob(t *testing.T) {
	t.Parallel()
	for _, source := range restoreSources {
		t.Run(source, func(t *testing.T) {
			r := newRig(t, withApproval)
			_, token := r.jobInvite()
			ended := r.startJob(token, time.Minute)
			backup := r.snapshot()
			r.Clock.Advance(time.Minute)
			r.sweep()
			newer := r.startJob(token, time.Hour)

			r.restore(backup, source)
			r.wantUnauthenticated("the job that has ended", ended)
			r.wantRefusedJob(ended, "", "")
			r.sweep()
			testkit.Equal(t, "departures", r.countDepartures(), 1)
			if source != withOldStore { // these restores trust no record
				r.wantRefusedJob(newer, token, "the invite is closed")
				return
			}
			testkit.Succeeds(t, "the job that still runs", r.joinAsJob(newer, token, time.Hour))
		})
	}
}

func TestRestoreReportsNoJobAsLost(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	backup := r.snapshot()
	r.Enrol("laptop")
	r.startJob("", time.Hour)
	done := testkit.Must(sqlite.PrepareRestore(t.Context(), backup, r.snapshot(), sqlite.RestoreOptions{Epoch: "next", At: r.Clock.Now()}))
	testkit.EqualSlices(t, "lost hosts", done.LostHosts, []string{"laptop"})
}

// FuzzJobProof lets the fuzzer complete a proof that has an open invite. No deadline may be more than a day away.
func FuzzJobProof(f *testing.F) {
	soon := string(testkit.Must(json.Marshal(t0.Add(time.Hour).UnixMilli())))
	for _, deadline := range []any{json.Number(soon), 0, -1, 1, t0.UnixMilli(), math.MaxInt64, math.MinInt64, 1e30, 1.5, soon, nil, []int{1}} {
		f.Add(`"deadline_ms":` + string(testkit.Must(json.Marshal(deadline))))
	}
	f.Add(`"deadline_ms":1,"DEADLINE_MS":` + soon)
	f.Add(`"deadline_ms":` + soon + `,"invite":""`)
	r := newRig(f, withApproval, limits(func(l *relay.Limits) { l.Enrolments = 1e7 }))
	id, token := r.jobInvite()
	f.Fuzz(func(t *testing.T, members string) {
		r, job := &rig{Rig: r.Rig, t: t}, wiretest.NewJob()
		if err := r.joinWithProof(job, []byte(`{"invite":"`+token+`",`+members+`}`)); err != nil {
			refused(t, "enrol", err, relay.Forbidden, "DENIED")
			return
		}
		e := testkit.Must(store.View(t.Context(), r.Store, func(v store.Reader) (store.Enrolment, error) { return v.Enrolment(job.Pub()) }))
		if left := e.SessionEnds.Sub(t0); left <= 0 || left > day || !strings.HasSuffix(e.AuthorizedBy, id) {
			t.Errorf("%s: got %+v; want an enrolment by the invite, for at most a day", members, e)
		}
	})
}
