package relay

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/agentmbx/agentmbx/relay/store"
)

// errDryRun rolls back a dry run.
var errDryRun = errors.New("dry run")

// PlanEpoch runs [Relay.RotateEpoch] and rolls it back. It returns the current epoch.
func (r *Relay) PlanEpoch(ctx context.Context, actor, reason string) (epoch string, err error) {
	err = r.update(ctx, func(c *txn) error {
		in, err := c.Info()
		if err == nil {
			epoch = in.Epoch
			_, err = c.rotateEpochNow(actor, reason)
		}
		return cmp.Or(err, errDryRun)
	})
	if errors.Is(err, errDryRun) {
		return epoch, nil
	}
	return "", err
}

// PlanSweep counts the items that [Relay.Sweep], or [Relay.SweepConfirmed] if confirmed is
// set, would remove. It returns the same refusals.
func (r *Relay) PlanSweep(ctx context.Context, confirmed bool) (expire int64, err error) {
	if r.detached {
		return 0, fmt.Errorf("sweep: %w", ErrDetached)
	}
	err = r.view(ctx, func(v store.Reader) error {
		now, timeErr := r.databaseTime(v)
		jump, jumpErr := r.clockWatch.currentJump(v)
		n, of, err := countExpiring(v, now)
		expire = min(n, sweepBatches*sweepBatch)
		if err = cmp.Or(timeErr, jumpErr, err); err != nil || confirmed || n == 0 || jump == nil || jump.holdEnded(now) {
			return err
		}
		held := *jump
		held.Expire, held.Of, held.HeldSince = n, of, cmp.Or(held.HeldSince, now)
		return held.heldError()
	})
	return expire, err
}
