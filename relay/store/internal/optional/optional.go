// Package optional declares the optional interfaces of a transaction that have no name in
// package store. Package capability looks for them, and documents their methods. The backends
// assert them at compile time, because capability would fall back if a method did not match.
//
// Other modules' backends may have these methods, so add a new interface instead of changing one.
package optional

import (
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// AccountHostLister lists the hosts of one account.
type AccountHostLister interface {
	AccountHosts(account string) ([]store.Enrolment, error)
}

// DeparturePruner removes what is stored about a host that has left.
type DeparturePruner interface {
	PruneDeparted(key wire.PublicKey) error
}

// ExpiryScanner examines a limited number of items in the order of their expiry.
type ExpiryScanner interface {
	ScanExpiry(q store.ExpiryQuery) (store.ExpiryStep, error)
	CountShortLived(from time.Time, retention time.Duration, limit int) (n int64, more bool, err error)
}

// Prefetcher combines several reads in one round trip.
type Prefetcher interface {
	Prefetch(reads func())
	LaterKeys(key wire.PublicKey, limit int) ([]wire.PublicKey, error)
}

// KeySetReader looks up many keys at once.
type KeySetReader interface {
	MaybeRevoked(keys []wire.PublicKey) ([]wire.PublicKey, error)
	LiveKeys(keys []wire.PublicKey) (map[wire.PublicKey][]wire.PublicKey, error)
}

// WithheldPruner is the interface of capability.WithheldPruning.
type WithheldPruner interface {
	PruneWithheld(before time.Time) error
}

// PlaceReader identifies the database of a shared store. Only a read transaction needs it.
type PlaceReader interface {
	Place() (string, error)
}
