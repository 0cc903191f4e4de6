package server

import (
	"sync"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// pageLimiter limits each host to pagesPerKey pages in memory at once, so that a host that
// never reads its responses cannot use up the budget for them.
type pageLimiter struct {
	mu   sync.Mutex
	held map[wire.PublicKey]int
}

const pagesPerKey = 4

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

// itemOverhead is the memory of an item in a page, apart from its wire bytes.
const itemOverhead = 512

// readPage reads a poll's page, which counts against the budget until releaseResponse. When
// memory is short the page has fewer items, and the request waits only for the first one.
func (c *call) readPage(poll *relay.Poll) (page relay.Page, done bool, err error) {
	for reserved := int64(0); ; {
		need := int64(pageBufferSize)
		page, done, err = poll.Read(c.ctx, func(size int64) bool {
			need += size + itemOverhead
			c.hasPageSlot = c.hasPageSlot || c.pages.acquireSlot(c.caller.Key)
			if !c.hasPageSlot {
				return false
			}
			return need <= max(reserved, pageBufferSize+uncounted) || c.responseClaim.GrowIfAmple(need)
		})
		if err != nil || len(page.Items) > 0 || !page.More {
			return page, done, err
		}
		if !c.hasPageSlot {
			return page, true, errBusy
		}
		c.responseClaim.Release()
		if err := c.reserve(&c.responseClaim, need, need); err != nil {
			return page, true, err
		}
		reserved = need
	}
}

// releaseResponse frees the memory of a response, and the slot of a page.
func (c *call) releaseResponse() {
	c.responseClaim.Release()
	if c.hasPageSlot {
		c.pages.releaseSlot(c.caller.Key)
		c.hasPageSlot = false
	}
}
