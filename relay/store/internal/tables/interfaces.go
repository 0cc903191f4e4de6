package tables

import (
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/optional"
)

// BackendReader is a backend's transaction that is or embeds a [Reader].
type BackendReader interface {
	TableReader() Reader
}

// BackendTx is a backend's write transaction that is or embeds a [Tx].
type BackendTx interface {
	TableTx() *Tx
}

// OptionalReads lists interfaces that callers find by type assertion, and that every transaction
// of both backends must have. A backend asserts it for its own types, in which a method or a second
// embedded type could hide one of Reader's.
type OptionalReads interface {
	BackendReader
	optional.AccountHostLister
	optional.ExpiryScanner
	optional.KeySetReader
	optional.Prefetcher
	store.ListingReader
	store.SenderListTimeReader
}

// OptionalWrites is like [OptionalReads] for a write transaction.
type OptionalWrites interface {
	OptionalReads
	BackendTx
	optional.DeparturePruner
	optional.WithheldPruner
}
