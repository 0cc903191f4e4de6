package relay

import (
	"context"
	"errors"

	"github.com/agentmbx/agentmbx/relay/store"
)

// txn is a write transaction and the effects that it has emitted.
type txn struct {
	store.Tx
	r       *Relay
	effects []Effect

	prunedWithheld bool
}

// UnwrapReader implements [capability.Wrapper].
func (c *txn) UnwrapReader() store.Reader { return c.Tx }

// view runs fn on a snapshot, and converts the store's errors as update does.
func (r *Relay) view(ctx context.Context, fn func(store.Reader) error) error {
	return storeError(r.store.View(ctx, fn))
}

// update runs fn in a write transaction, and wakes the affected long polls after the
// commit. fn may run more than once, with a new txn each time.
func (r *Relay) update(ctx context.Context, fn func(c *txn) error) error {
	var c txn
	err := r.store.Update(ctx, func(tx store.Tx) error {
		c = txn{Tx: tx, r: r}
		return fn(&c)
	})
	if err == nil {
		r.countEffects(c.effects)
	}
	if gone := errors.Is(err, store.ErrGone); gone || err == nil {
		r.storeLost.Store(gone)
	}
	if err == nil || errors.Is(err, store.ErrUnknownOutcome) { // the commit may have succeeded
		r.wakePolls(c.effects)
	}
	return storeError(err)
}

// updateIf is update for a request that anyone can send. On a shared store it first runs check
// on a snapshot, so that a refused request does not take the write lock. fn must check again.
func (r *Relay) updateIf(ctx context.Context, check func(store.Reader) error, fn func(c *txn) error) error {
	if r.Shared() {
		if err := r.view(ctx, check); err != nil {
			return err
		}
	}
	return r.update(ctx, fn)
}
