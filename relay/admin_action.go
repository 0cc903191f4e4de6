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
// if fn returns true.
func (r *Relay) runAdminAction(ctx context.Context, op string, d Action, fn func(c *txn, entry *actionEntry) (done bool, err error)) error {
	now := r.now()
	var done bool
	apply := func(c *txn) (err error) {
		entry := newActionEntry(op, d.Actor, d.Reason, now)
		if done, err = fn(c, &entry); err != nil || !done {
			return err
		}
		return c.logAction(entry)
	}
	if d.Dry {
		return r.dryRun(ctx, apply)
	}
	if err := r.update(ctx, apply); err != nil || !done {
		return err
	}
	r.log.Info("admin action applied", "op", op, "actor", d.Actor, "reason", d.Reason)
	return nil
}
