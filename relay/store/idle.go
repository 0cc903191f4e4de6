package store

import (
	"context"
)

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
