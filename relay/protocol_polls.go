package relay

import (
	"slices"
	"sync"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// pollTable are the long polls that wait, by target. A waiter is woken by the
// commit that brings it something, never by looking at the store; a poll that
// waits costs nothing but its place here.
type pollTable struct {
	perKey, limit int
	mu            sync.Mutex
	waiting       map[wire.PublicKey][]chan struct{}
	total         int
	closed        bool
}

func newPollTable() *pollTable { return &pollTable{waiting: map[wire.PublicKey][]chan struct{}{}} }

func (p *pollTable) setLimits(perKey, limit int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.perKey, p.limit = perKey, limit
}

// addWaiter registers a waiter, whose channel is closed when there may be something
// for it. ok is false when too many wait already: then nobody waits. done must
// be called once.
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
	if i < 0 { // it was woken
		return
	}
	p.total--
	p.waiting[key] = slices.Delete(p.waiting[key], i, i+1)
	if len(p.waiting[key]) == 0 {
		delete(p.waiting, key)
	}
}

// Wake ends the waits of a target.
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

// WakeAll ends every wait.
func (p *pollTable) WakeAll() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for key := range p.waiting {
		p.wakeLocked(key)
	}
}

// close ends every wait and lets nobody wait again.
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
