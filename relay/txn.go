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
	listers listers // see notifyListers

	prunedWithheld bool
	accountMail    map[string]*accountMail // see mailOfAccount
}

func (r *Relay) newTxn(tx store.Tx) *txn { return &txn{Tx: tx, r: r} }

// view runs fn on a snapshot, and converts the store's errors as update does.
func (r *Relay) view(ctx context.Context, fn func(store.Reader) error) error {
	return storeError(r.store.View(ctx, fn))
}

// update runs fn in a write transaction, and wakes the affected long polls after the
// commit. fn may run more than once, with a new txn each time.
func (r *Relay) update(ctx context.Context, fn func(tx *txn) error) error {
	var effects []Effect
	var toWake listers
	err := r.store.Update(ctx, func(storeTx store.Tx) error {
		tx := r.newTxn(storeTx)
		err := fn(tx)
		effects, toWake = tx.effects, tx.listers
		return err
	})
	if err == nil {
		r.counters.countEffects(effects)
	}
	r.health.recordUpdate(effects, err)
	if err == nil || errors.Is(err, store.ErrUnknownOutcome) { // the commit may have succeeded
		r.wakePolls(effects)
		toWake.wakePolls(r.polls)
	}
	return storeError(err)
}

// updateIf is update for a request that anyone can send. On a shared store it first runs check
// on a snapshot, so that a refused request does not take the write lock. fn must check again.
func (r *Relay) updateIf(ctx context.Context, check func(store.Reader) error, fn func(tx *txn) error) error {
	if r.Shared() {
		if err := r.view(ctx, check); err != nil {
			return err
		}
	}
	return r.update(ctx, fn)
}
