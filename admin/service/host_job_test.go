package service_test

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// startJob enrols a new job, with an invite unless token is "".
func (r *rig) startJob(token string, life time.Duration) *wiretest.Host {
	r.T.Helper()
	job := wiretest.NewJob()
	q := relaytest.EnrolRequest(job, testkit.Must(r.Relay.Challenge(r.T.Context(), job.Name, job.Pub().String())), "")
	q.Proof = testkit.Must(json.Marshal(wire.InviteProof{Token: token, Deadline: r.Now().Add(life).UnixMilli()}))
	testkit.Succeeds(r.T, "enrol a job", r.Relay.Enrol(r.T.Context(), q))
	return job
}

func TestAdminAPIShowsJobsAndTheirInvite(t *testing.T) {
	r, ctx := newApprovalRig(t), t.Context()
	for _, bad := range []admin.CreateInviteAction{{Uses: 1}, {ExpiresIn: -1}, {ExpiresIn: 366 * 86400}} {
		bad.Action, bad.Jobs = byAnn, true
		_, err := r.CreateInvite(ctx, bad)
		testkit.ErrorIs(t, "create a bad invite", err, errkind.ErrBadRequest)
	}
	planned := testkit.Must(r.CreateInvite(ctx, admin.CreateInviteAction{Action: byAnn, Jobs: true, DryRun: true}))
	testkit.Equal(t, "a dry run has only the terms", planned.Invite.Jobs && planned.Token == "", true)
	created := testkit.Must(r.CreateInvite(ctx, admin.CreateInviteAction{Action: byAnn, Jobs: true}))
	testkit.Equal(t, "life", created.Invite.ExpiresAt.Sub(created.Invite.CreatedAt), relay.MaxInviteLife)
	testkit.Contains(t, "log", string(testkit.Must(json.Marshal(r.logged("invite-create")))), `"jobs":true`)

	job := r.startJob(created.Token, time.Hour)
	listed := testkit.Must(r.Invites(ctx, admin.Paging{Limit: 10})).Items
	testkit.Equal(t, "invites", len(listed), 1)
	testkit.Equal(t, "state and uses", listed[0].State+" "+describe.InviteUses(listed[0]), "open jobs")
	e := testkit.Must(r.Enrolment(ctx, job.Pub()))
	testkit.Equal(t, "time left", e.Deadline.Sub(r.Now()), time.Hour)
	testkit.Equal(t, "authorized by", e.AuthorizedBy, "invite "+created.Invite.ID)

	r.wait(time.Hour)
	testkit.Contains(t, "sweep", r.MustRunJob(admin.JobSweep, nil).Detail, "1 CI job ended")
	if e := testkit.Must(r.Resolve(ctx, job.Name))[0]; e.LeftAt.IsZero() || !e.RevokedAt.IsZero() {
		t.Errorf("got %+v; want a departure", e)
	}
	stolen := testkit.Must(r.RevokeStolen(ctx, admin.HostAction{Action: byAnn, Key: job.Pub()}))
	testkit.Contains(t, "advice", describe.StolenInviteNotes(stolen)[0], created.Invite.ID+", which admitted it and had unlimited uses for jobs left")
}

// With the shortest retention, mail becomes urgent before the latest deadline.
func TestDeadJobsRaiseNoAlert(t *testing.T) {
	t.Parallel()
	r := newRigWithRelay(t, func(o *relay.Options) { withAlertObserver(o); o.Limits.RetentionDays = 1 }, withoutSchedules, withIdleDispatcher)
	testkit.NoError(t, r.Started(t.Context()))
	worker, short, long := wiretest.NewHost("worker"), r.startJob("", time.Hour), r.startJob("", oneDay)
	testkit.NoError(t, r.Enrol(worker, worker.Name))
	push := func(job *wiretest.Host) string {
		return testkit.Must(r.Relay.Push(t.Context(), relaytest.Caller(worker), []wire.PushItem{relaytest.Mail(worker, job)}))[0].Status
	}
	testkit.Equal(t, "statuses", push(short)+" "+push(long), "accepted accepted")
	for range 25 {
		r.wantNoticesAfter(time.Hour)
		testkit.Must(r.Relay.Sweep(t.Context()))
		testkit.HasPrefix(t, "a push to the job that has ended", push(short), "rejected")
		testkit.Must(r.Relay.Ack(t.Context(), relaytest.Caller(worker), testkit.Must(r.Status(t.Context())).Epoch, float64(r.headOf(worker))))
		r.monitor()
	}
	r.wantAlerts(t, "after a day")
	testkit.Equal(t, "hosts", r.hostNames(admin.EnrolmentFilter{}), "worker")
}

func (r *rig) headOf(h *wiretest.Host) int64 {
	return testkit.Must(relaytest.Pull(r.T.Context(), r.Relay, relaytest.Caller(h), relay.PullQuery{})).HeadSeq
}

func TestRekeyAwaitsNoJob(t *testing.T) {
	onFleets(t, func(t *testing.T, f *fleet) {
		f.leader().startJob("", oneDay)
		f.rekey()
		f.run(6 * time.Minute)
		f.wantUnconfirmed("with a dead job", false)
	})
}
