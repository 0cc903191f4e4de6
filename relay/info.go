package relay

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/internal/capability"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Info is the public description of a relay. You is set for an authenticated caller.
type Info struct {
	Key      wire.PublicKey
	Epoch    string
	Version  string
	Limits   Limits
	You      *You
	Features Features
}

// Features are the optional parts of the protocol that the relay's store supports.
type Features struct {
	Rotations bool // lookup and publication of rotation chains
	Redeliver bool // the redeliver member of a push item
}

// You is the relay's state for the calling host.
type You struct {
	Host         string
	Key          wire.PublicKey
	HeadSeq      int64
	AckedThrough int64
	Ad           *AdInfo // nil if the host has no valid encryption key
}

// AdInfo describes the encryption keys that a host has published.
type AdInfo struct {
	EncPub string // the v2 key, or ""
	Exp    time.Time
	V1     string // the v1 key, or ""
}

// Info describes the relay, and also the caller if who is not nil.
func (r *Relay) Info(ctx context.Context, caller *Caller) (in Info, err error) {
	in = Info{Key: r.pub, Version: r.version, Limits: r.Limits()}
	err = r.store.View(ctx, func(v store.Reader) error {
		si, err := v.Info()
		if err != nil {
			return err
		}
		in.Epoch = si.Epoch
		if in.Features, err = readFeatures(v); err != nil || caller == nil {
			return err
		}
		you := &You{Host: caller.Name, Key: caller.Key}
		if you.HeadSeq, err = v.Head(caller.Key); err != nil {
			return err
		}
		if you.AckedThrough, err = v.Acked(caller.Key); err != nil {
			return err
		}
		if you.Ad, err = readAdInfo(v, caller.Enrolment, r.now()); err != nil {
			return err
		}
		in.You = you
		return nil
	})
	return in, storeError(err)
}

func readFeatures(v store.Reader) (Features, error) {
	rotations, errRotations := capability.Optional[store.RotationReader](v)
	redelivery, errRedelivery := capability.Optional[store.RedeliveryReader](v)
	return Features{Rotations: rotations != nil, Redeliver: redelivery != nil}, errors.Join(errRotations, errRedelivery)
}

func readAdInfo(v store.Reader, e store.Enrolment, now time.Time) (*AdInfo, error) {
	v1, errV1 := currentEncKey(v, e)
	ad, parsed, errAd := currentAd(v, e, now)
	if err := cmp.Or(errV1, errAd); err != nil || ad == nil && v1.EncPub == "" {
		return nil, err
	}
	a := &AdInfo{V1: v1.EncPub}
	if ad != nil {
		a.EncPub, a.Exp = parsed.EncPub.String(), parsed.Exp
	}
	return a, nil
}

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
	s = Status{Version: r.version, StartedAt: r.started, Key: r.pub.String(), Fingerprint: r.pub.Fingerprint(), LongPolls: r.polls.waiterCount(), Edge: r.proxy.Status()}
	s.Enrolment = r.enrolmentMode()
	var jump *clockJump
	err = r.store.View(ctx, func(v store.Reader) error {
		in, err := v.Info()
		if err != nil {
			return err
		}
		s.Epoch, s.Heartbeat, s.Schema = in.Epoch, in.Heartbeat, in.Schema
		if r.isDetached() && r.Shared() { // the replicas write the heartbeat, on the database's clock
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
