package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
)

// damageTrouble is ongoing while the database is damaged.
func (l *Local) damageTrouble() trouble {
	t := trouble{kind: alertStoreDamaged}
	if l.o.Relay.Damaged() {
		t.text = relay.DamageProblem
	}
	return t
}

// damagedItemAlert reports an item that was quarantined as damaged.
func damagedItemAlert(e relay.Effect) store.Alert {
	return store.Alert{At: e.At, Kind: alertItemDamaged, Text: fmt.Sprintf(
		"item %d for host %s is damaged on disk and was quarantined; check the disk, and see agentmbx relay admin quarantine",
		e.Seq, e.Host.Fingerprint())}
}

// quarantineDamaged runs before the store is copied: one damaged item would make the
// copy fail verification. An error is only logged, since verification decides whether
// the copy is good.
func (l *Local) quarantineDamaged(ctx context.Context) {
	if err := l.o.Relay.QuarantineDamaged(ctx); err != nil && ctx.Err() == nil && l.o.Backups.Log != nil {
		l.o.Backups.Log.Error("cannot check stored mail before copying the store; the copy may fail verification", "err", err)
	}
}

// checkAfterBadCopy checks the store itself if err says that a copy of it failed
// verification. That finds damage in pages that no request has read yet.
func (l *Local) checkAfterBadCopy(ctx context.Context, err error) {
	if st, ok := l.o.Store.(store.Store); ok && errors.Is(err, backup.ErrBad) && !l.o.Relay.Damaged() {
		_ = st.Check(ctx) // the store records and logs what it finds
	}
}

// freshCopy copies the store for a drill.
func (l *Local) freshCopy(ctx context.Context, t *jobs.Task) (path string, done func() error, err error) {
	l.quarantineDamaged(ctx)
	return l.o.Backups.Fresh(ctx, l.o.Store, t.Progress)
}

// statusDespiteDamage turns the error of a status that hit damage into a problem, so
// that the operator sees the cause and the next step. The status is then incomplete.
func (l *Local) statusDespiteDamage(s *Status, err *error) {
	if *err == nil || !l.o.Relay.Damaged() {
		return
	}
	if !slices.Contains(s.Problems, relay.DamageProblem) {
		s.Problems = append(s.Problems, relay.DamageProblem)
	}
	s.Problems = append(s.Problems, "this status is incomplete: "+(*err).Error())
	*err = nil
}
