package server

import (
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// pageLimiter limits each host to pagesPerKey pages in memory at once, so that a host that
// never reads its responses cannot use up the budget for pages.
type pageLimiter struct {
	mu   sync.Mutex
	held map[wire.PublicKey]int
}

const pagesPerKey = 4

func newPageLimiter() *pageLimiter {
	return &pageLimiter{held: map[wire.PublicKey]int{}}
}

// pageReservation is the memory and the pageLimiter slot that one page holds.
type pageReservation struct {
	limiter *pageLimiter
	memory  *memoryPool
	key     wire.PublicKey
	bytes   int64
}

// reservePage reserves memory for the caller's queued mail, up to one full page, or returns
// errBusy. It reserves nothing for an empty queue.
func (c *call) reservePage() (*pageReservation, error) {
	waiting, err := c.relay.Waiting(c.ctx, c.caller)
	if err != nil {
		return nil, err
	}
	h := &pageReservation{limiter: c.pages, memory: c.pageMemory, key: c.caller.Key}
	if waiting == 0 {
		return h, nil
	}
	if !c.pages.acquireSlot(h.key) {
		return nil, errBusy
	}
	if h.bytes, err = c.pageMemory.acquireBytes(c.ctx, min(waiting, c.relay.Limits().MaxPullBytes)); err != nil {
		c.pages.releaseSlot(h.key)
		return nil, err
	}
	return h, nil
}

// pageFits reports whether reservePage would succeed at once, even for a full page.
func (c *call) pageFits() bool {
	full := min(c.relay.Limits().MaxPullBytes, c.pageMemory.total)
	c.pages.mu.Lock()
	defer c.pages.mu.Unlock()
	if c.pages.held[c.caller.Key] >= pagesPerKey || !c.pageMemory.TryAcquire(full) {
		return false
	}
	c.pageMemory.Release(full)
	return true
}

// growingReservation is a [relay.PageBudget] that takes memory only if it is free.
type growingReservation struct {
	pageReservation
	now       func() time.Time
	idleSince time.Time // zero if the pull has not waited
}

func (g *growingReservation) Reserve(bytes int64) bool {
	if bytes <= 0 {
		return true
	}
	if !g.memory.TryAcquire(bytes) {
		return false
	}
	if g.bytes == 0 && !g.limiter.acquireSlot(g.key) {
		g.memory.Release(bytes)
		return false
	}
	g.bytes += bytes
	return true
}

func (g *growingReservation) Idle() {
	g.release()
	if g.idleSince.IsZero() {
		g.idleSince = g.now()
	}
}

func (g *growingReservation) timeWaited() time.Duration {
	if g.idleSince.IsZero() {
		return 0
	}
	return g.now().Sub(g.idleSince)
}

func (p *pageLimiter) acquireSlot(key wire.PublicKey) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.held[key] >= pagesPerKey {
		return false
	}
	p.held[key]++
	return true
}

func (p *pageLimiter) releaseSlot(key wire.PublicKey) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.held[key]--; p.held[key] == 0 {
		delete(p.held, key)
	}
}

// release frees the reservation's memory and slot.
func (h *pageReservation) release() {
	if h.bytes > 0 {
		h.memory.Release(h.bytes)
		h.limiter.releaseSlot(h.key)
		h.bytes = 0
	}
}

// shrinkTo releases the memory that items do not need. Call done after sending them, to release
// the rest.
func (h *pageReservation) shrinkTo(items []store.Item) (done func()) {
	need := wireBytes(items)
	if 0 < need && need < h.bytes {
		h.memory.Release(h.bytes - need)
		h.bytes = need
	}
	return h.release
}
