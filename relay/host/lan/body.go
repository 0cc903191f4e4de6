package lan

import (
	"errors"
	"io"
	"os"
	"sync"
	"time"
)

// Bytes of bodies in memory at once, of all requests and of those from one
// address. A body is read before its signature can be checked, so anybody who
// knows the name of a peer gets this far: not one of them shall take it all.
const (
	maxBodies        = 64 << 20
	maxBodiesPerAddr = 32 << 20
)

// initialBufferBytes is the most that is held before anything arrived.
const initialBufferBytes = 32 << 10

// budget is a number of bytes that requests divide between them.
type budget struct {
	total, perAddr int
	mu             sync.Mutex
	used           int
	usedBy         map[string]int // client address to bytes; no zeros
}

func newBudget(total, one int) *budget {
	return &budget{total: total, perAddr: one, usedBy: map[string]int{}}
}

// reserveBytes reports whether the address may hold n bytes more, and holds them.
func (b *budget) reserveBytes(addr string, n int) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.used+n > b.total || b.usedBy[addr]+n > b.perAddr {
		return false
	}
	b.used += n
	b.usedBy[addr] += n
	return true
}

func (b *budget) releaseBytes(addr string, n int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.used -= n
	if b.usedBy[addr] -= n; b.usedBy[addr] == 0 {
		delete(b.usedBy, addr)
	}
}

// readBody reads the body of a request into c.body. It refuses one over MaxBody
// as soon as that shows, whatever length was announced.
func (c *request) readBody() error {
	// Cleared when done, or it would end the request while it is worked on:
	// net/http watches the connection for a client that goes away.
	defer func() { _ = c.rc.SetReadDeadline(time.Time{}) }()
	if !c.bodyUnread {
		return nil
	}
	if c.r.ContentLength > MaxBody {
		return errTooLarge
	}
	body := c.slowTransfers.Body(c.rc, c.r.Body, bodyGrace, func() int64 { return int64(c.reserved) })
	defer body.Release()
	var b []byte
	for {
		if len(b) == cap(b) {
			// One byte over the cap is how a body without length shows that it is too long.
			size := min(max(initialBufferBytes, 2*cap(b)), MaxBody+1)
			if !c.bodies.reserveBytes(c.remote, size-cap(b)) {
				return errBusy
			}
			c.reserved += size - cap(b)
			b = append(make([]byte, 0, size), b...)
		}
		n, err := body.Read(b[len(b):cap(b)])
		b = b[:len(b)+n]
		switch {
		case len(b) > MaxBody:
			return errTooLarge
		case err == io.EOF:
			c.body, c.bodyUnread = b, false
			return nil
		case errors.Is(err, os.ErrDeadlineExceeded):
			return errSlow
		case err != nil:
			return errBody
		}
	}
}

// releaseBody gives back what the body holds of the budget.
func (c *request) releaseBody() {
	if c.reserved > 0 {
		c.bodies.releaseBytes(c.remote, c.reserved)
		c.reserved = 0
	}
}
