package store

import (
	"context"

	"github.com/agentmbx/agentmbx/relay/wire"
)

type prefetchKey struct{}

// WithPrefetch returns a context that describes what a View or Update will look up, so
// that a remote store can combine the round trips. Other stores ignore it.
//
// The store calls reads first, possibly several times. Its lookups fail until their rows
// have arrived, so it should ignore errors and continue. An omitted lookup costs only time.
func WithPrefetch(ctx context.Context, reads func(Reader)) context.Context {
	return context.WithValue(ctx, prefetchKey{}, reads)
}

// Prefetch returns the function that [WithPrefetch] set, or nil.
func Prefetch(ctx context.Context) func(Reader) {
	reads, _ := ctx.Value(prefetchKey{}).(func(Reader))
	return reads
}

// AckPrefetcher is an optional part of the Reader that prefetches for an Update.
type AckPrefetcher interface {
	// PrefetchAck looks up what Tx.AckThrough will need.
	PrefetchAck(target wire.PublicKey, seq int64)
}
