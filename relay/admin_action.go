package relay

import (
	"context"
	"errors"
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
