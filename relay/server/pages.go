package server

import (
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// pages divides the memory for pages on their way out. Each takes what its
// queue holds, at most a full page, and nothing for an empty queue; one host has
// pagesPerKey at once, so that one which never reads takes nobody else's.
type pages struct {
	mu   sync.Mutex
	held map[wire.PublicKey]int
}

const pagesPerKey = 4

func newPages() *pages {
	return &pages{held: map[wire.PublicKey]int{}}
}

// heldPage is the share of one page.
type heldPage struct {
	from  *pages
	share *share
	key   wire.PublicKey
	bytes int64
}

// holdPage takes a share for the caller's next page, or answers errBusy.
func (c *call) holdPage() (*heldPage, error) {
	waiting, err := c.relay.Waiting(c.ctx, c.who)
	if err != nil {
		return nil, err
	}
	h := &heldPage{from: c.pages, share: c.pageShare, key: c.who.Key}
	if waiting == 0 {
		return h, nil
	}
	if !c.pages.enter(h.key) {
		return nil, errBusy
	}
	if h.bytes, err = c.pageShare.take(c.ctx, min(waiting, c.relay.Limits().MaxPullBytes)); err != nil {
		c.pages.leave(h.key)
		return nil, err
	}
	return h, nil
}

// pageFits reports whether holdPage would succeed at once, even for a full page.
func (c *call) pageFits() bool {
	full := min(c.relay.Limits().MaxPullBytes, c.pageShare.total)
	c.pages.mu.Lock()
	defer c.pages.mu.Unlock()
	if c.pages.held[c.who.Key] >= pagesPerKey || !c.pageShare.TryAcquire(full) {
		return false
	}
	c.pageShare.Release(full)
	return true
}

// growingPage is a [relay.PageBudget] that takes memory only if it is free.
type growingPage struct {
	heldPage
	now       func() time.Time
	idleSince time.Time // zero if the pull has not waited
}

func (g *growingPage) Reserve(bytes int64) bool {
	if bytes <= 0 {
		return true
	}
	if !g.share.TryAcquire(bytes) {
		return false
	}
	if g.bytes == 0 && !g.from.enter(g.key) {
		g.share.Release(bytes)
		return false
	}
	g.bytes += bytes
	return true
}

func (g *growingPage) Idle() {
	g.release()
	if g.idleSince.IsZero() {
		g.idleSince = g.now()
	}
}

func (g *growingPage) waited() time.Duration {
	if g.idleSince.IsZero() {
		return 0
	}
	return g.now().Sub(g.idleSince)
}

func (p *pages) enter(key wire.PublicKey) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.held[key] >= pagesPerKey {
		return false
	}
	p.held[key]++
	return true
}

func (p *pages) leave(key wire.PublicKey) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.held[key]--; p.held[key] == 0 {
		delete(p.held, key)
	}
}

// release gives all of it back.
func (h *heldPage) release() {
	if h.bytes > 0 {
		h.share.Release(h.bytes)
		h.from.leave(h.key)
		h.bytes = 0
	}
}

// fit releases the memory that items do not need. Call done after sending them, to release
// the rest.
func (h *heldPage) fit(items []store.Item) (done func()) {
	need := wireBytes(items)
	if 0 < need && need < h.bytes {
		h.share.Release(h.bytes - need)
		h.bytes = need
	}
	return h.release
}
