// Package storetx runs store transactions that produce a value.
package storetx

import (
	"context"

	"github.com/agentmbx/agentmbx/relay/store"
)

// Store is the part of store.Store that runs transactions.
type Store interface {
	View(ctx context.Context, fn func(store.Reader) error) error
	Update(ctx context.Context, fn func(store.Tx) error) error
}

// View runs fn in a read transaction and returns its result, or the zero value on error.
func View[T any](ctx context.Context, s Store, fn func(store.Reader) (T, error)) (T, error) {
	return run(ctx, s.View, fn)
}

// Update runs fn in a write transaction. It returns fn's result only if the transaction
// committed, and the zero value otherwise. fn may run more than once.
func Update[T any](ctx context.Context, s Store, fn func(store.Tx) (T, error)) (T, error) {
	return run(ctx, s.Update, fn)
}

func run[X, T any](ctx context.Context, transact func(context.Context, func(X) error) error, fn func(X) (T, error)) (T, error) {
	var result T
	if err := transact(ctx, func(tx X) (err error) {
		result, err = fn(tx)
		return err
	}); err != nil {
		return *new(T), err
	}
	return result, nil
}
