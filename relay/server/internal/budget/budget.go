// Package budget limits the bytes that concurrent requests hold.
//
// A request declares the most memory that it may need, and then claims it in steps. A step
// is granted only if that maximum would fit too. The last request that grew can therefore
// always finish, so requests never wait for each other in a cycle. Large requests leave an
// eighth of a pool to small ones.
package budget

import (
	"context"
	"slices"
	"sync"
	"time"
)

// Small is the largest claim that may use the last eighth of a pool.
const Small = 256 << 10

// Pool is a number of bytes that claims share. It is safe for concurrent use.
type Pool struct {
	total int64

	mu          sync.Mutex
	used, large int64     // large is the part of used that large claims hold
	waiters     []*waiter // those that already hold memory come first
}

// NewPool returns a pool of total bytes.
func NewPool(total int64) *Pool { return &Pool{total: total} }

// Claim is one request's part of a pool. It is not safe for concurrent use.
type Claim struct {
	pool  *Pool
	held  int64
	large bool
}

// Claim returns a claim that holds nothing yet.
func (p *Pool) Claim() Claim { return Claim{pool: p} }

// waiter is a request to grow a claim.
type waiter struct {
	claim       *Claim
	size, final int64
	granted     chan struct{}
}

// Held returns the size of the claim.
func (c *Claim) Held() int64 { return c.held }

// Grow raises the claim to size bytes, and reports whether it did so within the timeout.
// final is the most that the claim will need. A claim that is too large for the pool gets
// as much as any claim can.
func (c *Claim) Grow(ctx context.Context, size, final int64, timeout time.Duration) bool {
	if size <= c.held {
		return true
	}
	p, w := c.pool, &waiter{c, size, final, make(chan struct{})}
	p.mu.Lock()
	position := len(p.waiters)
	for c.held > 0 && position > 0 && p.waiters[position-1].claim.held == 0 {
		position--
	}
	p.waiters = slices.Insert(p.waiters, position, w)
	p.grantWaiters()
	p.mu.Unlock()
	if timeout > 0 {
		select {
		case <-w.granted:
			return true
		case <-ctx.Done():
		case <-time.After(timeout):
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	i := slices.Index(p.waiters, w)
	if i >= 0 {
		p.waiters = slices.Delete(p.waiters, i, i+1)
		p.grantWaiters()
	}
	return i < 0
}

// GrowIfAmple raises the claim to size bytes if the pool is then at most half full. It is
// for memory that a request can do without.
func (c *Claim) GrowIfAmple(size int64) bool {
	if size <= c.held {
		return true
	}
	p := c.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.used-c.held+size > p.total/2 {
		return false
	}
	c.resize(size, c.large || size > Small)
	return true
}

// Release returns the claim's memory to the pool. The claim may then grow again.
func (c *Claim) Release() {
	if c.held > 0 {
		c.pool.mu.Lock()
		defer c.pool.mu.Unlock()
		c.resize(0, false)
		c.pool.grantWaiters()
	}
}

// resize records a claim's new size. The caller holds the pool's lock.
func (c *Claim) resize(size int64, large bool) {
	c.pool.used += size - c.held
	c.pool.large -= c.largeBytes()
	c.held, c.large = size, large
	c.pool.large += c.largeBytes()
}

func (c *Claim) largeBytes() int64 {
	if c.large {
		return c.held
	}
	return 0
}

// grantWaiters grows the waiting claims that fit. A new large claim does not pass an earlier
// large one, which could otherwise wait forever. The caller holds mu.
func (p *Pool) grantWaiters() {
	largeIsWaiting := false
	p.waiters = slices.DeleteFunc(p.waiters, func(w *waiter) bool {
		c, large := w.claim, w.final > Small
		final, fits := min(w.final, p.total), true
		if large {
			limit := p.total - p.total/8
			final = min(final, limit)
			hasTurn := c.held > 0 || !largeIsWaiting
			fits = hasTurn && p.large-c.largeBytes()+final <= limit
		}
		if !fits || p.used-c.held+final > p.total {
			largeIsWaiting = largeIsWaiting || large
			return false
		}
		c.resize(min(w.size, final), large)
		close(w.granted)
		return true
	})
}
