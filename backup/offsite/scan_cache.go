package offsite

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
)

// readResult is what was read from an object, or why it could not be read.
type readResult[T any] struct {
	value T
	err   error
	at    time.Time
}

// needsRetry reports whether r is a failure that is worth repeating, given the number of reads
// that have already failed in this listing.
func (r readResult[T]) needsRetry(failures int64) bool {
	if r.err == nil {
		return false
	}
	return failures < maxFailedReads || time.Since(r.at) > retryPause
}

// objectCache holds what was read from the objects of the last listing.
type objectCache[T any] struct {
	mu   sync.Mutex
	last map[object]readResult[T]
}

// readFolder lists dir and reads the objects that pick returns. If one is removed meanwhile, it starts
// again, because the listing may lack the object that replaced it.
func (c *objectCache[T]) readFolder(ctx context.Context, client *Client, dir Location, pick func([]object) ([]object, error), get func(object) (T, error)) (objects []object, results map[object]readResult[T], err error) {
	for range maxListings {
		if objects, err = client.listObjects(ctx, dir); err != nil {
			return nil, nil, err
		}
		picked, err := pick(slices.Clone(objects))
		if err != nil {
			return nil, nil, err
		}
		results = c.readChanged(picked, get)
		if !slices.ContainsFunc(picked, func(o object) bool { return errors.Is(results[o].err, errNotReturned) }) {
			break
		}
	}
	return objects, results, translateError(ctx, "read", dir, ctx.Err())
}

// readChanged calls get for the objects that changed or failed since the last call, newest first.
func (c *objectCache[T]) readChanged(objects []object, get func(object) (T, error)) map[object]readResult[T] {
	c.mu.Lock()
	cached := c.last
	c.mu.Unlock()
	results := map[object]readResult[T]{}
	var g errgroup.Group
	g.SetLimit(maxParallelReads)
	var failed atomic.Int64
	slices.SortFunc(objects, func(a, b object) int { return b.modified.Compare(a.modified) })
	for _, o := range objects {
		g.Go(func() error {
			r, ok := cached[o]
			if !ok || o.etag == "" || r.needsRetry(failed.Load()) {
				if r.value, r.err = get(o); r.err != nil {
					r.at = time.Now()
					failed.Add(1)
				}
			}
			c.mu.Lock()
			defer c.mu.Unlock()
			results[o] = r
			return nil
		})
	}
	_ = g.Wait() // the errors are in results
	c.mu.Lock()
	defer c.mu.Unlock()
	c.last = results
	return results
}
