package relay

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/agentmbx/agentmbx/relay/store"
)

// Action is the actor and reason of an admin action. If Dry is set, the action runs and
// is rolled back, so it reports exactly what would change.
type Action struct {
	Actor, Reason string
	Dry           bool
}

// MaxItems is the maximum number of items in one admin action.
const MaxItems = 500

// ErrBadAction means that the arguments of an admin action are invalid.
var ErrBadAction = errors.New("bad request")

// runAdminAction runs fn in one transaction. fn fills in the log entry, which is written
// if fn returns true. op must be listed in logOps.
func (r *Relay) runAdminAction(ctx context.Context, op string, act Action, fn func(tx *txn, entry *actionEntry) (done bool, err error)) error {
	now := r.now()
	var done bool
	apply := func(tx *txn) (err error) {
		entry := newActionEntry(op, act.Actor, act.Reason, now)
		if done, err = fn(tx, &entry); err != nil || !done {
			return err
		}
		return tx.logAction(entry)
	}
	if act.Dry {
		return r.dryRun(ctx, apply)
	}
	if err := r.update(ctx, apply); err != nil || !done {
		return err
	}
	r.log.Info("admin action applied", "op", op, "actor", act.Actor, "reason", act.Reason)
	return nil
}

// errDryRun rolls back a dry run.
var errDryRun = errors.New("dry run")

// dryRun runs fn as update does, and rolls its transaction back.
func (r *Relay) dryRun(ctx context.Context, fn func(tx *txn) error) error {
	err := r.update(ctx, func(tx *txn) error {
		if err := fn(tx); err != nil {
			return err
		}
		return errDryRun
	})
	if errors.Is(err, errDryRun) {
		return nil
	}
	return err
}

// PlanEpoch runs [Control.RotateEpoch] and rolls it back. It returns the current epoch.
func (r *Control) PlanEpoch(ctx context.Context, actor, reason string) (epoch string, err error) {
	err = r.dryRun(ctx, func(tx *txn) error {
		in, err := tx.Info()
		if err != nil {
			return err
		}
		epoch = in.Epoch
		_, err = tx.rotateEpochNow(actor, reason)
		return err
	})
	if err != nil {
		return "", err
	}
	return epoch, nil
}

// PlanSweep counts the items that [Control.Sweep], or [Control.SweepConfirmed] if confirmed is
// set, would remove. It returns the same refusals.
func (r *Control) PlanSweep(ctx context.Context, confirmed bool) (expire int64, err error) {
	if r.detached {
		return 0, fmt.Errorf("sweep: %w", ErrDetached)
	}
	err = r.view(ctx, func(v store.Reader) error {
		now, timeErr := r.databaseTime(v)
		jump, jumpErr := r.clockWatch.currentJump(v)
		n, of, err := countExpiring(v, now)
		expire = n
		if err := cmp.Or(timeErr, jumpErr, err); err != nil {
			return err
		}
		if confirmed || n == 0 || jump == nil || jump.holdEnded(now) {
			return nil
		}
		held := *jump
		held.Expire, held.Of, held.HeldSince = n, of, cmp.Or(held.HeldSince, now)
		return held.heldError()
	})
	return expire, err
}
