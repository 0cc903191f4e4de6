// Package capability resolves the optional interfaces of a store, so that a wrapper which
// hides one causes an error instead of making stored data look absent.
//
// [Open] decides once what a store supports. Inside a transaction, [ReaderOf] and [TxOf]
// provide the methods of every optional interface:
//
//	acked, err := capability.ReaderOf(v).WasAcked(key)
//
// [Optional], [Require] and [Policies] return an interface itself. Use them for an interface
// that [Reader] and [Tx] lack. Do not use type assertions on a transaction.
package capability

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"sync/atomic"

	"github.com/agentmbx/agentmbx/relay/store"
)

var (
	// ErrUnsupported means that the store lacks an optional interface altogether.
	ErrUnsupported = fmt.Errorf("%w: this store does not support the operation", errors.ErrUnsupported)
	// ErrHidden means that the store has an optional interface that a transaction lacks.
	ErrHidden = errors.New("a store wrapper must forward every optional interface")
)

// Backend is the part of a [store.Store] that runs transactions.
type Backend interface {
	View(ctx context.Context, fn func(store.Reader) error) error
	Update(ctx context.Context, fn func(store.Tx) error) error
}

// Store is a Backend whose transactions know what the store supports. It is safe for
// concurrent use.
type Store struct {
	// These are the optional interfaces of the store itself. Each is nil if unsupported.
	// The methods of Store call them, or use a fallback.
	Shared         store.Shared
	Versions       store.HostVersioner
	RecentVersions store.RecentHostVersioner
	Changes        store.ChangeCounter
	Damage         store.DamageReporter
	Scanner        store.ItemScanner

	backend Backend
	// Zero values of the types of the first Reader and the first Tx, for type assertions.
	firstReader, firstTx atomic.Value
}

// Open returns the adapter for b, or b itself if it is one. It runs no transaction. The
// store supports every interface that its first View or its first Update provides.
func Open(b Backend) *Store {
	if s, ok := b.(*Store); ok {
		return s
	}
	s := &Store{backend: b}
	s.Shared, _ = b.(store.Shared)
	s.Versions, _ = b.(store.HostVersioner)
	s.RecentVersions, _ = b.(store.RecentHostVersioner)
	s.Changes, _ = b.(store.ChangeCounter)
	s.Damage, _ = b.(store.DamageReporter)
	s.Scanner, _ = b.(store.ItemScanner)
	return s
}

// View is [store.Store.View]. It returns [ErrHidden] without calling fn if the transaction
// hides the store's policies or replica state, on which access decisions depend.
func (s *Store) View(ctx context.Context, fn func(store.Reader) error) error {
	return s.backend.View(ctx, func(r store.Reader) error {
		if err := checkEssentials[store.SharedReader](s, &s.firstReader, r); err != nil {
			return err
		}
		return fn(&reader{r, s})
	})
}

// Update is [store.Store.Update], with the same check as [Store.View].
func (s *Store) Update(ctx context.Context, fn func(store.Tx) error) error {
	return s.backend.Update(ctx, func(tx store.Tx) error { return s.Run(tx, fn) })
}

// Run calls fn as [Store.Update] does, in a transaction that the backend has started.
func (s *Store) Run(tx store.Tx, fn func(store.Tx) error) error {
	if err := checkEssentials[store.SharedTx](s, &s.firstTx, tx); err != nil {
		return err
	}
	return fn(&writer{tx, s})
}

// checkEssentials records the type of tx if it is the first. It then checks that tx has the
// store's policies and, on a shared store, the interface S.
func checkEssentials[S any](s *Store, first *atomic.Value, tx store.Reader) error {
	if first.Load() == nil {
		first.CompareAndSwap(nil, sample{reflect.Zero(reflect.TypeOf(tx)).Interface()})
	}
	if _, ok := tx.(S); !ok && s.Shared != nil {
		return hiddenError[S](tx)
	}
	if _, ok := tx.(store.PolicyReader); !ok && supports[store.PolicyReader](s) {
		return hiddenError[store.PolicyReader](tx)
	}
	return nil
}

// sample wraps the values in an atomic.Value, which must all have the same type.
type sample struct{ zero any }

func supports[T any](s *Store) bool {
	reader, _ := s.firstReader.Load().(sample)
	tx, _ := s.firstTx.Load().(sample)
	_, inReader := reader.zero.(T)
	_, inTx := tx.zero.(T)
	return inReader || inTx
}

func hiddenError[T any](tx store.Reader) error {
	return fmt.Errorf("transaction %T lacks %v: %w", tx, reflect.TypeFor[T](), ErrHidden)
}

// reader and writer are the transactions that a Store passes to its callers. Unlike Reader and
// Tx, they have no optional methods, so a type assertion never finds one that the store lacks.
type (
	reader struct {
		store.Reader
		store *Store
	}
	writer struct {
		store.Tx
		store *Store
	}
)

// Wrapper is implemented by types that embed a transaction, so that the functions of this
// package can find it.
type Wrapper interface {
	UnwrapReader() store.Reader
}

// unwrap returns the backend's own transaction, and its Store if it came from one.
func unwrap(v store.Reader) (store.Reader, *Store) {
	switch v := v.(type) {
	case *reader:
		return v.Reader, v.store
	case *writer:
		return v.Tx, v.store
	case Wrapper:
		return unwrap(v.UnwrapReader())
	}
	return v, nil
}

// BackendTx returns the backend's own transaction, for code outside this module that uses
// type assertions. tx must be the value that [Store.Update] passed to its function, or a [Tx] of it.
func BackendTx(tx store.Tx) store.Tx {
	switch tx := tx.(type) {
	case *writer:
		return tx.Tx
	case Tx:
		return tx.Backend()
	}
	return tx
}

// Optional returns the interface T of a transaction. It returns nil and no error if the
// store does not support T, and [ErrHidden] if only this transaction lacks it. A
// transaction that did not come from a [Store] is judged by its own type.
func Optional[T any](v store.Reader) (T, error) {
	tx, s := unwrap(v)
	t, ok := tx.(T)
	if !ok && s != nil && supports[T](s) {
		return t, hiddenError[T](tx)
	}
	return t, nil
}

// Require is like [Optional], but returns [ErrUnsupported] instead of nil.
func Require[T any](v store.Reader) (T, error) {
	t, err := Optional[T](v)
	if err == nil && any(t) == nil {
		err = ErrUnsupported
	}
	return t, err
}

// Policies is [Optional] for [store.PolicyReader]. A wrapper that hides policies in every
// transaction has the same type as a store without them, so Policies also reads
// [store.StateHasPolicies] before it reports that there are none.
func Policies(v store.Reader) (store.PolicyReader, error) {
	policies, err := Optional[store.PolicyReader](v)
	if policies != nil || err != nil {
		return policies, err
	}
	_, err = v.State(store.StateHasPolicies)
	if errors.Is(err, store.ErrNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	tx, _ := unwrap(v)
	return nil, hiddenError[store.PolicyReader](tx)
}
