// Package timeouts lets a test replace the limits of a few seconds after which a PostgreSQL
// store assumes a frozen writer or an outage. A busy test machine can pause for that long.
package timeouts

import (
	"context"
	"time"
)

type key struct{}

// With returns a context for postgres.Open, whose store then uses limit.
func With(ctx context.Context, limit time.Duration) context.Context {
	return context.WithValue(ctx, key{}, limit)
}

// From returns the limit that was given to [With], if any.
func From(ctx context.Context) (limit time.Duration, ok bool) {
	limit, ok = ctx.Value(key{}).(time.Duration)
	return limit, ok
}
