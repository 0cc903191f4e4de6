// Package trips lets a test count the round trips that the Views and Updates of a PostgreSQL store
// wait for. Unlike a count on the network, it omits the work of other goroutines: opening
// connections, ending a read and polling for changes.
package trips

import (
	"context"
	"sync/atomic"
)

type key struct{}

// With returns a context for postgres.Open, whose store then adds its round trips to count.
func With(ctx context.Context, count *atomic.Int64) context.Context {
	return context.WithValue(ctx, key{}, count)
}

// From returns the counter that was given to [With], or nil.
func From(ctx context.Context) *atomic.Int64 {
	count, _ := ctx.Value(key{}).(*atomic.Int64)
	return count
}
