package relay

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
)

// Status is the state of a relay, for its operator.
type Status struct {
	Version     string       `json:"version"`
	StartedAt   time.Time    `json:"started_at"`
	Epoch       string       `json:"epoch"`
	Fingerprint string       `json:"fingerprint"`
	Key         string       `json:"relay_pubkey"`
	Heartbeat   time.Time    `json:"heartbeat"`
	Totals      store.Totals `json:"totals"`
	Store       store.Size   `json:"store"`
	Schema      int          `json:"schema"`
	LongPolls   int          `json:"long_polls"`
	Clock       *ClockStatus `json:"clock,omitempty"`       // set after a clock jump
	Edge        *EdgeStatus  `json:"edge,omitempty"`        // set if requests have come through Cloudflare
	Maintenance *Maintenance `json:"maintenance,omitempty"` // nil if maintenance mode is off
	Enrolment   string       `json:"enrolment,omitempty"`   // who may enrol: EnrolOpen, EnrolByApproval or EnrolByAccount
	Problems    []string     `json:"problems"`              // empty when healthy
}

// Status returns the relay's status. Its cost does not depend on the size of the store.
func (r *Relay) Status(ctx context.Context) (s Status, err error) {
	s = Status{Version: r.version, StartedAt: r.started, Key: r.pub.String(), Fingerprint: r.pub.Fingerprint(), LongPolls: r.polls.waiterCount(), Edge: (*EdgeStatus)(r.proxy.Status())}
	s.Enrolment = r.enrolmentMode()
	var jump *clockJump
	err = r.store.View(ctx, func(v store.Reader) error {
		in, err := v.Info()
		if err != nil {
			return err
		}
		s.Epoch, s.Heartbeat, s.Schema = in.Epoch, in.Heartbeat, in.Schema
		if r.detached && r.Shared() { // the replicas write the heartbeat, on the database's clock
			now, err := r.storeTime(v)
			if err != nil {
				return err
			}
			r.heartbeat.Store(r.now().Add(in.Heartbeat.Sub(now)).UnixMilli())
		}
		if s.Totals, err = v.Totals(); err != nil {
			return err
		}
		if s.Maintenance, err = ReadMaintenance(v); err != nil {
			return err
		}
		jump, err = r.clockWatch.currentJump(v)
		return err
	})
	if err != nil {
		return s, storeError(err)
	}
	s.Store, err = r.storeSize(ctx)
	lost := errors.Is(err, store.ErrGone)
	if err != nil && !lost {
		return s, storeError(err)
	}
	r.storeLost.Store(lost) // reads of a deleted file still succeed, so they cannot detect this
	s.Problems = []string{}
	if r.Damaged() {
		s.Problems = append(s.Problems, DamageProblem)
	}
	switch problem := r.StoreProblem(); {
	case problem != nil:
		s.Problems = append(s.Problems, problem.Error())
	case lost:
		s.Problems = append(s.Problems, "the store was moved, deleted or replaced: stop the relay, then put the store back or restore a backup")
	case !r.Fresh():
		s.Problems = append(s.Problems, "no recent heartbeat was written to the store: check the relay's log and the disk")
	}
	if problem := r.skewProblem(); problem != "" {
		s.Problems = append(s.Problems, problem)
	}
	if s.Store.Low {
		s.Problems = append(s.Problems, "the disk is nearly full: new mail is refused")
	}
	if s.Maintenance != nil {
		s.Problems = append(s.Problems, maintenanceProblem)
	}
	if jump != nil {
		s.Clock = jump.clockStatus()
		if !jump.HeldSince.IsZero() {
			s.Problems = append(s.Problems, jump.heldError().Error())
		}
	}
	return s, nil
}

// ForAnyone returns s.Problems in a form for public health checks, without counts or
// the command that confirms a sweep.
func (s Status) ForAnyone() []string {
	list := slices.Clone(s.Problems)
	if s.Clock != nil && !s.Clock.HeldUntil.IsZero() && len(list) > 0 {
		list[len(list)-1] = "the sweep is held after a clock jump: check the clock"
	}
	return list
}
