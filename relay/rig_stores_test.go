package relay_test

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// hookStore calls beforeUpdate before each write transaction, and fails it if failing is set.
type hookStore struct {
	store.Store
	beforeUpdate func()
	failing      atomic.Bool
}

func (h *hookStore) wrap(s store.Store) store.Store { h.Store = s; return h }

func (h *hookStore) Update(ctx context.Context, fn func(store.Tx) error) error {
	if h.beforeUpdate != nil {
		h.beforeUpdate()
	}
	if h.failing.Load() {
		return errors.New("disk I/O error")
	}
	return h.Store.Update(ctx, fn)
}

// brokenReads fails every look-up of an enrolment.
type brokenReads struct {
	store.Store
	err error
}

func (b *brokenReads) wrap(s store.Store) store.Store { b.Store = s; return b }

func (b *brokenReads) View(ctx context.Context, fn func(store.Reader) error) error {
	return b.Store.View(ctx, func(v store.Reader) error { return fn(brokenReader{v, b.err}) })
}

type brokenReader struct {
	store.Reader
	err error
}

func (b brokenReader) Enrolment(k wire.PublicKey) (store.Enrolment, error) {
	if b.err != nil {
		return store.Enrolment{}, b.err
	}
	return b.Reader.Enrolment(k)
}

// unreliableStore fails the next update, before or after its commit.
type unreliableStore struct {
	store.Store
	fail error
}

func (s *unreliableStore) Update(ctx context.Context, fn func(store.Tx) error) error {
	fail := s.fail
	s.fail = nil
	if fail != nil && fail != store.ErrUnknownOutcome {
		return fail
	}
	return errors.Join(s.Store.Update(ctx, fn), fail)
}
