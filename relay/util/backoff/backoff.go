// Package backoff computes and waits out the delay before a retry.
package backoff

import (
	"context"
	"time"
)

// Double returns first doubled n times, but at most limit. A negative n counts as 0.
func Double[N int | int64](first, limit time.Duration, n N) time.Duration {
	if n = max(n, 0); first > limit>>n {
		return limit
	}
	return first << n
}

// Step returns delays[n], or the nearest delay if n is out of range.
func Step(n int, delays ...time.Duration) time.Duration { return delays[min(max(n, 0), len(delays)-1)] }

// Sleep waits for d. It returns ctx.Err() if ctx ends first.
func Sleep(ctx context.Context, d time.Duration) error {
	if d <= 0 { // in testing/synctest, the race detector can crash if two goroutines receive from expired timers
		return ctx.Err()
	}
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(d):
		return nil
	}
}
