// Package telemetry records what a relay observes: its traffic, rejected pushes, the times
// at which hosts were last seen, their presence, and the history of its statistics.
//
// Each type counts in memory and saves at a bounded rate, so a flood of rejected requests
// adds few writes. A replica keeps only its additions in memory and merges them into the
// shared store. All types are safe for concurrent use.
package telemetry

import (
	"context"
	"errors"

	"github.com/agentmbx/agentmbx/relay/store"
)

// Env gives the types of this package access to their relay.
type Env struct {
	// View and Update run a transaction, and convert store errors to refusals for hosts.
	View   func(ctx context.Context, fn func(store.Reader) error) error
	Update func(ctx context.Context, fn func(store.Tx) error) error

	Process string // identifies this relay's own records in the store
	Shared  bool   // replicas share the store
	// SoleWriter is true for a running relay that is not a replica. Its memory has the
	// complete logs. Otherwise the store has them, and memory has only additions.
	SoleWriter bool
}

// partition splits list into the elements that match and the others.
func partition[T any](list []T, match func(T) bool) (matching, others []T) {
	for _, x := range list {
		if match(x) {
			matching = append(matching, x)
		} else {
			others = append(others, x)
		}
	}
	return matching, others
}

func ignoreNotFound(err error) error {
	if errors.Is(err, store.ErrNotFound) {
		return nil
	}
	return err
}
