package e2e

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/authority/jwks/jwkstest"
	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// The relay is a real process with a real clock, so a job either ends within its scenario or outlasts it.
const (
	shortJobLife = 400 * time.Millisecond
	longJobLife  = 12 * time.Hour
)

// modelJob is a job that has asked to enrol. It keeps its key, as a runner's disk would.
type modelJob struct {
	*hostKey
	invite   *modelInvite // the one that it presented, or nil
	deadline time.Time

	admittedByInvite bool // the relay certainly required the invite
	mayBeRevoked     bool
	left             bool
}

func (j *modelJob) hasEnded() bool { return !time.Now().Before(j.deadline) }

func (s *scenario) newJob(invite *modelInvite, life time.Duration) *modelJob {
	k := newModelHost(fmt.Sprint("job", len(s.jobs)), "").current()
	k.Host = wiretest.NewJob()
	k.host.names[0] = k.Name
	return &modelJob{hostKey: k, invite: invite, deadline: time.Now().Add(life).Truncate(time.Millisecond)}
}

// pickForJobs is like pick, but does not affect the choice of steps.
func (s *scenario) pickForJobs[T any](list []T) (element T) {
	if len(list) > 0 {
		element = list[s.jobRand.IntN(len(list))]
	}
	return element
}

// changeJobs starts a job, and sometimes ends jobs or their invite.
func (s *scenario) changeJobs() {
	open := s.openJobInvites()
	if s.model.authority() == approvalAuthority && len(open) == 0 {
		open = append(open, s.createJobInvite())
	}
	s.startJob(s.pickForJobs(open), s.pickForJobs([]time.Duration{shortJobLife, shortJobLife, longJobLife}))
	job := s.pickForJobs(s.jobs)
	switch n := s.jobRand.IntN(10); {
	case job == nil:
	case n < 3:
		s.sweepJobs()
	case n < 4 && len(open) > 0:
		s.revokeInvite(s.pickForJobs(open))
	case n < 6: // often the latest, whose invite is still open
		s.revokeJob(s.pickForJobs([]*modelJob{job, s.jobs[len(s.jobs)-1]}))
	case n < 7:
		err := s.refusalOnly(s.relay.client.Leave(s.t.Context(), job.caller()))
		s.logf("%s leaves: %s", job, outcome(err))
		job.left = job.left || err == nil
	}
}

func (s *scenario) createJobInvite() *modelInvite {
	invite := &modelInvite{number: 200 + len(s.jobInvites), maxUses: math.MaxInt}
	s.logf("create %s for jobs", invite)
	got, _ := s.act(true, "invites", "create", "--jobs")
	created := decode[admin.InviteResult](s.t, got)
	invite.id, invite.token = created.Invite.ID, created.Token
	s.jobInvites = append(s.jobInvites, invite)
	return invite
}

// inviteStates returns the state of each invite by its ID. The relay is asked, because a recovery
// may have closed or lost one.
func (s *scenario) inviteStates() map[string]string {
	states := map[string]string{}
	for _, i := range decode[struct{ Items []relay.Invite }](s.t, s.relay.online("admin", "invites", "list", "--all", "--json")).Items {
		states[i.ID] = i.State
	}
	return states
}

func (s *scenario) openJobInvites() []*modelInvite {
	states := s.inviteStates()
	return matching(s.jobInvites, func(i *modelInvite) bool { return states[i.id] == store.InviteOpen })
}

// enrolJob enrols a job's key under a name, with an invite unless that is nil.
func (s *scenario) enrolJob(k *hostKey, name string, invite *modelInvite, deadline time.Time) error {
	caller := client.Caller{Host: name, Key: k.Key}
	challenge, err := s.relay.client.Challenge(s.t.Context(), caller)
	testkit.Succeeds(s.t, "challenge for "+k.label, err)
	proof := wire.InviteProof{Deadline: deadline.UnixMilli(), NoWait: name != k.Name}
	if invite != nil {
		proof.Token = invite.token
	}
	return s.refusalOnly(s.relay.client.Enrol(s.t.Context(), caller, "", challenge, jwkstest.Marshal(proof)))
}

// startJob has a new job enrol. invite is open, or nil.
func (s *scenario) startJob(invite *modelInvite, life time.Duration) {
	job, authority := s.newJob(invite, life), s.model.authority()
	err := s.enrolJob(job.hostKey, job.Name, invite, job.deadline)
	s.logf("%s enrols for %s with %v: %s", job, life, invite, outcome(err))
	served := err == nil && s.isServed(job.hostKey)
	mustWork := authority == approvalAuthority || s.model.certainlyOpen()
	switch {
	case err == nil && authority == accountAuthority:
		s.t.Fatalf("%s can enrol, although the relay requires accounts", job)
	case !served && mustWork && !job.hasEnded():
		s.t.Fatalf("%s is refused before its deadline: %v", job, err)
	case err != nil && !mustWork: // a job that was too late is kept, so that timing affects no random choice
		return
	}
	job.admittedByInvite = err == nil && authority == approvalAuthority
	s.jobs = append(s.jobs, job)
	s.enrolJobAgain(job) // whatever the response, it must not postpone the deadline
}

// enrolJobAgain asks for a later deadline with the job's key alone. An open relay that has swept or
// lost the job would take that for a new one, so only a private relay is asked.
func (s *scenario) enrolJobAgain(job *modelJob) (admitted bool) {
	return s.model.authority() != openAuthority && s.enrolJob(job.hostKey, job.Name, nil, time.Now().Add(longJobLife)) == nil
}

// sweepJobs lets the short deadlines pass, and requires the sweep to end those enrolments.
func (s *scenario) sweepJobs() {
	s.logf("let the deadlines pass, and sweep")
	due := matching(s.jobs, func(j *modelJob) bool { return time.Until(j.deadline) <= shortJobLife })
	testkit.WaitUntil(s.t, "the deadlines have passed", func() bool {
		return !slices.ContainsFunc(due, func(j *modelJob) bool { return !j.hasEnded() })
	})
	s.checkJobs()
	enrolled := matching(due, s.isEnrolledJob)
	testkit.WaitUntil(s.t, "a sweep has run", func() bool { // it is refused while another runs
		return s.relay.online("admin", "jobs", "run", "sweep").code == 0
	})
	for _, job := range enrolled {
		if e, _ := s.jobEnrolment(job); e.LeftAt.IsZero() {
			s.t.Fatalf("the sweep has not ended %s as a departure: %+v", job, e)
		}
		s.reach(jobSwept)
	}
}

// jobEnrolment also finds a job that has left.
func (s *scenario) jobEnrolment(job *modelJob) (e admin.Enrolment, found bool) {
	list, err := api.At(s.relay.dir).Resolve(s.t.Context(), job.Pub().String())
	if errors.Is(err, errkind.ErrNotFound) {
		return e, false
	}
	testkit.Succeeds(s.t, "look up "+job.label, err)
	if len(list) == 0 {
		return e, false
	}
	return list[0], !list[0].EnrolledAt.IsZero()
}

func (s *scenario) isEnrolledJob(job *modelJob) bool {
	e, found := s.jobEnrolment(job)
	return found && e.RevokedAt.IsZero() && e.LeftAt.IsZero()
}

// revokeJob revokes a job as stolen, which must end its invite if the relay knows the job.
func (s *scenario) revokeJob(job *modelJob) {
	s.logf("revoke %s as stolen", job)
	e, known := s.jobEnrolment(job)
	wasOpen := slices.Contains(s.openJobInvites(), job.invite)
	job.mayBeRevoked = true
	got, ok := s.act(known, "enrolments", "revoke", job.Pub().String(), "--stolen")
	if !ok {
		return
	}
	s.model.add(fact{kind: factRevoked, key: job.hostKey})
	ended := decode[admin.StolenResult](s.t, got).RevokedInvites
	mustEnd := known && e.RevokedAt.IsZero() && wasOpen && job.admittedByInvite
	if mustEnd && len(ended) == 0 {
		s.t.Fatalf("revoke --stolen leaves %s open, which admitted %s:\n%s", job.invite, job, got.out)
	}
	for _, invite := range ended {
		if job.invite == nil || invite.ID != job.invite.id {
			s.t.Fatalf("revoke --stolen revokes an invite that did not admit %s:\n%s", job, got.out)
		}
		s.reach(jobInviteEnded)
		s.model.add(fact{kind: factInviteRevoked, text: job.invite.token})
	}
}

// checkJobs checks the invites and the refusal of every job. It tries the keys of two jobs, to save time.
func (s *scenario) checkJobs() {
	s.checkJobInvites()
	if len(s.jobs) == 0 {
		return
	}
	for _, job := range s.jobs {
		if reason := s.jobRefusal(job); reason != "" && s.isServed(job.hostKey) {
			s.t.Fatalf("%s is served, although %s", job, reason)
		}
	}
	s.checkJob(s.jobs[len(s.jobs)-1])
	s.checkJob(s.pickForJobs(s.jobs))
	for _, state := range []string{relay.StatePending, relay.StateApproved, relay.StateUnreviewed} {
		got := s.relay.online("admin", "hosts", "pending", "--state", state, "--all", "--json")
		if got.want(s.t, 0, ""); strings.Contains(got.out, `"`+wire.JobPrefix) {
			s.t.Fatalf("a job is %s:\n%s", state, got.out)
		}
	}
}

// jobRefusal returns why the relay must refuse a job, or "" if it need not.
func (s *scenario) jobRefusal(job *modelJob) string {
	switch {
	case job.hasEnded():
		return "its deadline has passed"
	case s.model.refusal(job.hostKey) == isRevoked:
		return isRevoked
	case s.model.authority() == accountAuthority:
		return "the relay requires accounts"
	}
	return ""
}

// checkJob tries every way in which a job's key could outlast its deadline.
func (s *scenario) checkJob(job *modelJob) {
	reason := s.jobRefusal(job)
	if s.enrolJobAgain(job) && reason != "" {
		s.t.Fatalf("%s can enrol without an invite, although %s", job, reason)
	}
	if s.model.authority() != openAuthority && s.enrolJob(job.hostKey, "renamed", nil, job.deadline) == nil {
		s.t.Fatalf("%s can enrol under another name", job)
	}
	for _, name := range []string{job.Name, "renamed"} {
		if _, err := s.relay.client.Rotate(s.t.Context(), job.host.newKey(job.hostKey).rotation(name)); s.refusalOnly(err) == nil {
			s.t.Fatalf("%s can rotate as %s", job, name)
		}
	}
	if e, _ := s.jobEnrolment(job); !e.RevokedAt.IsZero() && !job.mayBeRevoked {
		s.t.Fatalf("%s is revoked, although the operator did not revoke it", job)
	}
	mayReturn := reason == "" && !job.mayBeRevoked && !job.left && s.model.authority() == approvalAuthority
	if !mayReturn || !slices.Contains(s.openJobInvites(), job.invite) || s.isServed(job.hostKey) {
		return
	}
	err := s.enrolJob(job.hostKey, job.Name, job.invite, job.deadline)
	if job.hasEnded() {
		return
	}
	if err != nil || !s.isServed(job.hostKey) {
		s.t.Fatalf("%s cannot return after a recovery, although %s is open: %v", job, job.invite, err)
	}
	s.reach(jobReturned)
}

// checkJobInvites requires that a job needs an open invite for jobs, and that such an invite admits nothing else.
func (s *scenario) checkJobInvites() {
	if s.model.authority() != approvalAuthority || len(s.jobInvites) == 0 {
		return
	}
	wantRefused := func(invite *modelInvite, reason string) {
		if job := s.newJob(invite, longJobLife); s.enrolJob(job.hostKey, job.Name, invite, job.deadline) == nil {
			s.t.Fatalf("a job can enrol with %v, although %s", invite, reason)
		}
	}
	wantRefused(nil, "the relay is private")
	if len(s.invites) > 0 {
		wantRefused(s.invites[len(s.invites)-1], "it is not for jobs")
	}
	states := s.inviteStates()
	for _, invite := range s.jobInvites {
		switch reason := s.model.inviteRefusal(invite); {
		case reason != "":
			wantRefused(invite, reason)
		case states[invite.id] == store.InviteClosed:
			wantRefused(invite, "a recovery has closed it")
		case states[invite.id] != store.InviteOpen:
			wantRefused(invite, "it is not open")
		case s.enrolKey(s.stranger.current(), invite.token) == nil:
			s.t.Fatalf("a stranger that is not a job can enrol with %s", invite)
		}
	}
}

// startOneJob adds an invite for jobs, and a job that outlasts the scenario.
func startOneJob(s *scenario, _ *hostKey) { s.startJob(s.createJobInvite(), longJobLife) }
