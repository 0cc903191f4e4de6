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

// Prefetcher combines the round trips of a remote store. On any other, its methods do nothing.
type Prefetcher interface {
	// Prefetch is [WithPrefetch] for a transaction that has begun. reads must use that
	// transaction, and must not write.
	Prefetch(reads func())
	// PrefetchAck looks up what Tx.AckThrough will need, while an Update prefetches.
	PrefetchAck(target wire.PublicKey, seq int64)
}

// PrefetchEach makes the lookups of read for a whole list in the round trips that one element
// takes. Call it before a loop that makes the same lookups, and does not write their tables.
func PrefetchEach[T any](v Prefetcher, list []T, read func(T)) {
	v.Prefetch(func() {
		for _, x := range list {
			read(x)
		}
	})
}

type recurringKey struct{}

// WithRecurring returns a context for a View that makes much the same lookups each time. A
// remote store sends those of earlier Views with this name in one round trip, and skips the
// transfer of unchanged results. The View still sees the current data. name must be one
// of a fixed set.
func WithRecurring(ctx context.Context, name string) context.Context {
	return context.WithValue(ctx, recurringKey{}, name)
}

// Recurring returns the name that [WithRecurring] set, or "".
func Recurring(ctx context.Context) string {
	name, _ := ctx.Value(recurringKey{}).(string)
	return name
}
