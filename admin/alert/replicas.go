package alert

import (
	"context"

	"github.com/agentmbx/agentmbx/relay/store"
)

// hasInterrupted reports whether a shared store has deliveries in the sending state. Between
// passes, those belong to a process that died or lost the database.
func (dp *Dispatcher) hasInterrupted(r store.Reader) (bool, error) {
	if !dp.shared {
		return false, nil
	}
	counts, err := r.DeliveryCounts()
	return counts[store.DeliverySending] > 0, err
}

// recoverPeers calls Recover if another process's pass was interrupted.
func (dp *Dispatcher) recoverPeers(ctx context.Context) error {
	if !dp.shared {
		return nil
	}
	left, err := store.View(ctx, dp.options.Store, dp.hasInterrupted)
	if err == nil && left {
		_, err = dp.Recover(ctx)
	}
	return err
}

// checkOwnership returns an error unless d is still this process's to send. A suspended
// replica may have lost its term, and the next leader may have marked d for review.
func (dp *Dispatcher) checkOwnership(ctx context.Context, d store.Delivery) error {
	if !dp.shared {
		return nil
	}
	return dp.options.Store.Update(ctx, func(tx store.Tx) error { return transition{d, d}.apply(tx, false) })
}

// withoutTerm returns a context for recording how an attempt ended. That is safe even after
// the leader's term has ended, because commitTransition changes only a delivery that is as
// the attempt left it.
func withoutTerm(ctx context.Context) context.Context { return store.WithTerm(ctx, 0) }
