package relay

import (
	"context"
	"encoding/json"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// A job is a host whose enrolment ends at a deadline, which is stored as its SessionEnds. It has no
// approval, and can change neither its name nor its key, so nothing admits it after that time.

var (
	errNoJobs      = newError(Forbidden, "DENIED", "this relay requires accounts, so it enrols no jobs")
	errJobEnded    = newError(Forbidden, "DENIED", "the job's deadline has passed by the relay's clock")
	errJobRenamed  = newError(Forbidden, "DENIED", "a job cannot become another host, nor another host a job")
	errJobRotation = newError(BadRequest, "BAD_ROTATION", "a job cannot rotate its key")
)

// errJobInvite is the refusal of a job's invite. Unlike errWaiting, it advises no approval.
func errJobInvite(problem string) *Error {
	return &Error{Kind: Forbidden, Code: "DENIED", Reason: wire.ReasonBadInvite, Text: problem}
}

const problemNoJobInvite = "jobs need an invite on this private relay"

// planJob completes the enrolment e if it is a job's. last is the key's enrolment or departure, or zero.
func (r *Relay) planJob(v store.Reader, q EnrolRequest, e *store.Enrolment, last Departure) error {
	switch {
	case !last.Key.IsZero() && last.IsJob() != e.IsJob():
		return errJobRenamed
	case !e.IsJob():
		return nil
	case r.admission.hasSessions():
		return errNoJobs
	}
	if isRenewal := !last.Key.IsZero() && !last.hasLeft(); isRenewal {
		e.AuthorizedBy, e.SessionEnds = last.AuthorizedBy, last.SessionEnds
	} else if err := r.admitJob(v, q.Proof, e); err != nil {
		return err
	}
	if !e.SessionEnds.After(r.now()) {
		return errJobEnded
	}
	return nil
}

// admitJob sets the deadline of a new job, and checks its invite if the relay requires one.
func (r *Relay) admitJob(v store.Reader, proof json.RawMessage, e *store.Enrolment) error {
	var p wire.InviteProof
	if json.Unmarshal(proof, &p) != nil || p.Deadline <= 0 {
		return newError(Forbidden, "DENIED", "a job must state its deadline")
	}
	e.SessionEnds = store.Time(time.UnixMilli(min(p.Deadline, r.now().Add(wire.MaxJobLife).UnixMilli())))
	if approval, err := r.admission.needsApproval(v); err != nil || !approval {
		return err
	}
	if p.Token == "" {
		return errJobInvite(problemNoJobInvite)
	}
	i, problem, err := r.findInvite(v, p.Token, true)
	if problem != "" {
		return errJobInvite(problem)
	}
	e.AuthorizedBy = admission{Invite: i.id}.authorizedBy()
	return err
}

// CheckJobInvite returns the refusal that a job would get with the invite that has an ID, which is
// "" for no invite. A host thus learns of a link that cannot work without keeping the invite's token.
func (r *Relay) CheckJobInvite(ctx context.Context, id string) (result wire.JobInvite, err error) {
	if r.admission.hasSessions() {
		return result, errNoJobs
	}
	if id != "" && !wire.ValidInviteID(id) {
		return result, newError(BadRequest, "BAD_PAIRING", "the ID of the invite is malformed")
	}
	err = r.view(ctx, func(v store.Reader) error {
		if approval, err := r.admission.needsApproval(v); err != nil || !approval {
			return err
		}
		if id == "" {
			return errJobInvite(problemNoJobInvite)
		}
		i, _, err := readPolicy[store.Invite](v, state.PolicyInvite, id)
		if problem := inviteProblem(i, true, r.now()); err == nil && problem != "" {
			return errJobInvite(problem)
		}
		result.Expires = i.ExpiresAt.UnixMilli()
		return err
	})
	return result, err
}

// endJobs is one round of ending the enrolments of the jobs whose deadlines have passed.
func (s *sweep) endJobs(ctx context.Context) error {
	if !s.jobsLeft {
		return nil
	}
	keys, err := store.View(ctx, s.r.store, s.findDueJobs)
	if err != nil {
		return err
	}
	for _, key := range keys {
		for done := false; !done; {
			var counts SweepResult
			if err := s.runBatch(ctx, func(tx *txn) (err error) {
				counts = s.total
				done, err = s.endJob(tx, key, &counts)
				return err
			}); err != nil {
				return err
			}
			s.total = counts
		}
	}
	s.jobsLeft = len(keys) == sweepForgetHosts
	return nil
}

func (s *sweep) isDueJob(e store.Enrolment) bool {
	return e.Live() && e.IsJob() && !e.SessionEnds.After(s.now)
}

// findDueJobs reads only the enrolments whose names have the prefix of jobs.
func (s *sweep) findDueJobs(v store.Reader) (keys []wire.PublicKey, err error) {
	err = v.Enrolments(&store.Enrolment{Name: wire.JobPrefix}, func(e store.Enrolment) bool {
		if s.isDueJob(e) {
			keys = append(keys, e.Key)
		}
		return len(keys) < sweepForgetHosts && strings.HasPrefix(wire.FoldName(e.Name), wire.JobPrefix)
	})
	return keys, err
}

// endJob expires one batch of a job's queue, and records its departure once that is empty. Held
// items stay until they expire, because the operator has set them aside.
func (s *sweep) endJob(tx *txn, key wire.PublicKey, counts *SweepResult) (done bool, err error) {
	e, err := tx.Enrolment(key)
	if err != nil || !s.isDueJob(e) {
		return true, ignoreNotFound(err)
	}
	var items []store.Item
	if err := tx.Items(store.ItemMark{Target: key}, func(it store.Item) bool {
		if it.Target == key {
			items = append(items, it)
		}
		return it.Target == key && len(items) < s.limit
	}); err != nil {
		return false, err
	}
	store.PrefetchEach(tx, items, tx.prefetchExpiry)
	for _, it := range items {
		if err := tx.expireItem(it, s.now, s.now, counts); err != nil {
			return false, err
		}
	}
	if len(items) == s.limit {
		return false, nil
	}
	counts.JobsEnded++
	return true, tx.leave(e, Action{Actor: "sweep", Reason: "the job's deadline has passed"})
}

// removeJobApproval removes the approval that version 0.12.0 gives every enrolled host, if e is a job's
// enrolment. It would keep the job's departure from being pruned.
func (tx *txn) removeJobApproval(e store.Enrolment) error {
	if !e.IsJob() {
		return nil
	}
	return tx.removePolicies(e.Key, func(k state.PolicyKind) bool {
		return k.Name == state.PolicyAdmission || k.Name == state.PolicyReview
	})
}
