package relay_test

import (
	"context"

	"github.com/agentmbx/agentmbx/relay/store"
)

// capabilitySet selects groups of optional transaction interfaces.
type capabilitySet int

const (
	hasPolicies capabilitySet = 1 << iota
	hasAccounts
	hasProtocol
	hasRecords
	hasAll = 1<<iota - 1
)

type (
	policyMethods   interface{ store.PolicyTx }
	accountMethods  interface{ store.AccountTx }
	protocolMethods interface {
		store.RotationReader
		store.RotationTx
		store.RedeliveryTx
		store.LineageReader
	}
	recordMethods interface {
		store.RollupTx
		store.TraceReader
		store.TraceTx
		store.DamageTx
	}
)

// restrict returns tx with only the interfaces in set. Go cannot build method sets at run
// time, so each subset has its own type.
func (set capabilitySet) restrict(tx store.Tx) store.Tx {
	all := tx.(interface {
		policyMethods
		accountMethods
		protocolMethods
		recordMethods
	})
	return [hasAll + 1]store.Tx{
		struct{ store.Tx }{tx},
		struct {
			store.Tx
			policyMethods
		}{tx, all},
		struct {
			store.Tx
			accountMethods
		}{tx, all},
		struct {
			store.Tx
			policyMethods
			accountMethods
		}{tx, all, all},
		struct {
			store.Tx
			protocolMethods
		}{tx, all},
		struct {
			store.Tx
			policyMethods
			protocolMethods
		}{tx, all, all},
		struct {
			store.Tx
			accountMethods
			protocolMethods
		}{tx, all, all},
		struct {
			store.Tx
			policyMethods
			accountMethods
			protocolMethods
		}{tx, all, all, all},
		struct {
			store.Tx
			recordMethods
		}{tx, all},
		struct {
			store.Tx
			policyMethods
			recordMethods
		}{tx, all, all},
		struct {
			store.Tx
			accountMethods
			recordMethods
		}{tx, all, all},
		struct {
			store.Tx
			policyMethods
			accountMethods
			recordMethods
		}{tx, all, all, all},
		struct {
			store.Tx
			protocolMethods
			recordMethods
		}{tx, all, all},
		struct {
			store.Tx
			policyMethods
			protocolMethods
			recordMethods
		}{tx, all, all, all},
		struct {
			store.Tx
			accountMethods
			protocolMethods
			recordMethods
		}{tx, all, all, all},
		struct {
			store.Tx
			policyMethods
			accountMethods
			protocolMethods
			recordMethods
		}{tx, all, all, all, all},
	}[set]
}

// subsetStore restricts the transactions of a store. A test may change the sets at any time.
type subsetStore struct {
	store.Store
	views, updates capabilitySet
}

func (s *subsetStore) wrap(st store.Store) store.Store { s.Store = st; return s }

// View reads in a write transaction, so that the types of restrict serve both methods.
func (s *subsetStore) View(ctx context.Context, fn func(store.Reader) error) error {
	return s.Store.Update(ctx, func(tx store.Tx) error { return fn(s.views.restrict(tx)) })
}

func (s *subsetStore) Update(ctx context.Context, fn func(store.Tx) error) error {
	return s.Store.Update(ctx, func(tx store.Tx) error { return fn(s.updates.restrict(tx)) })
}
