package relay

import (
	"slices"
	"sync"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// pollTable holds the waiting long polls by target. A commit wakes the polls that it
// affects, so a waiting poll runs no queries.
type pollTable struct {
	perKey, limit int
	mu            sync.Mutex
	waiting       map[wire.PublicKey][]chan struct{}
	total         int
	closed        bool
}

func (p *pollTable) setLimits(perKey, limit int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.perKey, p.limit = perKey, limit
}

// addWaiter registers a long poll. woken is closed when the key's queue or access may have
// changed. The caller must call done once. If a limit is reached or the table is closed, ok
// is false and the caller must not wait.
func (p *pollTable) addWaiter(key wire.PublicKey) (woken <-chan struct{}, done func(), ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed || p.total >= p.limit || len(p.waiting[key]) >= p.perKey {
		return nil, nil, false
	}
	ch := make(chan struct{})
	p.waiting[key] = append(p.waiting[key], ch)
	p.total++
	return ch, func() { p.removeWaiter(key, ch) }, true
}

func (p *pollTable) removeWaiter(key wire.PublicKey, ch chan struct{}) {
	p.mu.Lock()
	defer p.mu.Unlock()
	i := slices.Index(p.waiting[key], ch)
	if i < 0 { // already removed by a wake-up
		return
	}
	p.total--
	p.waiting[key] = slices.Delete(p.waiting[key], i, i+1)
	if len(p.waiting[key]) == 0 {
		delete(p.waiting, key)
	}
}

// Wake ends the long polls of a target.
func (p *pollTable) Wake(key wire.PublicKey) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.wakeLocked(key)
}

func (p *pollTable) wakeLocked(key wire.PublicKey) {
	for _, ch := range p.waiting[key] {
		close(ch)
		p.total--
	}
	delete(p.waiting, key)
}

// WakeAll ends all long polls.
func (p *pollTable) WakeAll() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for key := range p.waiting {
		p.wakeLocked(key)
	}
}

// close ends all long polls and refuses new ones.
func (p *pollTable) close() {
	p.mu.Lock()
	p.closed = true
	p.mu.Unlock()
	p.WakeAll()
}

func (p *pollTable) waiterCount() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.total
}
