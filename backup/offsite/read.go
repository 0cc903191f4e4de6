package offsite

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
)

const (
	maxParallelReads = 8
	maxListings      = 3 // of a folder that keeps changing
	// readTimeout ends the read of a manifest, record or writer that makes no progress.
	readTimeout = 10 * time.Second
	// After maxFailedReads in one listing, an object that failed within retryPause is not read
	// again. A lifecycle rule may have archived thousands.
	maxFailedReads = 16
	retryPause     = 10 * time.Minute
)

var errNotReturned = errors.New("the object is listed, but did not arrive in full")

// slowFailure is a failed read that is not repeated for a while, because one upload reads the
// folder several times.
type slowFailure struct {
	err     error
	timeout time.Duration
	until   time.Time
}

// readListed returns a signed object that a listing of dir has shown. It leaves the caller
// time for other objects. Its error is never fs.ErrNotExist.
func (c *Client) readListed(ctx context.Context, dir Location, o object, limit int64) ([]byte, error) {
	at, began, timeout := dir.join(o.name), time.Now(), c.readTimeout
	if deadline, ok := ctx.Deadline(); ok {
		timeout = min(timeout, max(timeout/5, time.Until(deadline)/3))
	}
	v, _ := c.slowFailures.Load(at)
	if last, ok := v.(slowFailure); ok && began.Before(last.until) && timeout <= 2*last.timeout {
		return nil, last.err
	}
	read, cancel := context.WithCancel(ctx)
	defer cancel()
	stalled := time.AfterFunc(timeout, cancel)
	defer stalled.Stop()
	var b bytes.Buffer
	b.Grow(int(min(max(o.size, 0), limit+1)))
	err := c.getObject(read, at, io.MultiWriter(&b, writerFunc(func([]byte) { stalled.Reset(timeout) })), min(limit, documentLimit(o.size)))
	switch {
	case errors.Is(err, fs.ErrNotExist), int64(b.Len()) > documentLimit(o.size),
		err == nil && int64(b.Len()) < min(o.size, limit) && !json.Valid(b.Bytes()):
		return nil, fmt.Errorf("download %s: %w: %w", at, ErrUnavailable, errNotReturned)
	case err == nil || ctx.Err() != nil:
		return b.Bytes(), err
	case read.Err() != nil:
		err = fmt.Errorf("download %s: %w: timed out", at, ErrUnavailable)
	}
	if took := time.Since(began); took > timeout/20 {
		c.slowFailures.Store(at, slowFailure{err, timeout, time.Now().Add(3 * took)})
	}
	return nil, err
}

// readResult is what was read from an object, or why it could not be read.
type readResult[T any] struct {
	value T
	err   error
	at    time.Time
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
			if !ok || o.etag == "" || r.err != nil && (failed.Load() < maxFailedReads || time.Since(r.at) > retryPause) {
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
