package sqlitefile

import "sync"

// Pool holds idle connections and hands out the most recently used one, whose pages
// and prepared statements are most likely to be cached. It is safe for concurrent use.
type Pool[C any] struct {
	ready chan struct{}
	mu    sync.Mutex
	idle  []C
}

// NewPool returns an empty pool for at most size connections.
func NewPool[C any](size int) *Pool[C] {
	return &Pool[C]{ready: make(chan struct{}, size)}
}

// Put adds an idle connection.
func (p *Pool[C]) Put(c C) {
	p.mu.Lock()
	p.idle = append(p.idle, c)
	p.mu.Unlock()
	p.ready <- struct{}{}
}

// Ready reserves one connection per receive. The receiver must call Take.
func (p *Pool[C]) Ready() <-chan struct{} { return p.ready }

// Take removes a connection that was reserved with Ready.
func (p *Pool[C]) Take() C {
	p.mu.Lock()
	defer p.mu.Unlock()
	c := p.idle[len(p.idle)-1]
	p.idle = p.idle[:len(p.idle)-1]
	return c
}
