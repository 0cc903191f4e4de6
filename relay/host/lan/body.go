package lan

import (
	"errors"
	"io"
	"os"
	"sync"
	"time"
)

// Limits on the request bodies held in memory, in total and per client address. A body is
// read before its signature can be checked, so any client that knows a peer's name can use
// memory. The second limit stops one client from using all of it.
const (
	maxBodies        = 64 << 20
	maxBodiesPerAddr = 32 << 20
)

// initialBufferBytes is the memory reserved for a body before any of it arrives.
const initialBufferBytes = 32 << 10

// budget limits the memory that request bodies use.
type budget struct {
	total, perAddr int
	mu             sync.Mutex
	used           int
	usedBy         map[string]int // bytes by client address; zero entries are deleted
}

func newBudget(total, one int) *budget {
	return &budget{total: total, perAddr: one, usedBy: map[string]int{}}
}

// reserveBytes reserves n more bytes for addr, and reports whether they fit.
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

// readBody reads the request body into r.body. It fails as soon as the body exceeds
// MaxBody, regardless of Content-Length.
func (r *request) readBody() error {
	// Clear the deadline afterwards. net/http keeps reading to detect a disconnect, so a
	// deadline would cancel the request while it is being handled.
	defer func() { _ = r.rc.SetReadDeadline(time.Time{}) }()
	if !r.bodyUnread {
		return nil
	}
	if r.r.ContentLength > MaxBody {
		return errTooLarge
	}
	body := r.slowTransfers.Body(r.rc, r.r.Body, bodyGrace, func() int64 { return int64(r.reserved) })
	defer body.Release()
	var b []byte
	for {
		if len(b) == cap(b) {
			// Allow one byte more than MaxBody, to detect an oversized body of unknown length.
			size := min(max(initialBufferBytes, 2*cap(b)), MaxBody+1)
			if !r.bodies.reserveBytes(r.remote, size-cap(b)) {
				return errBusy
			}
			r.reserved += size - cap(b)
			b = append(make([]byte, 0, size), b...)
		}
		n, err := body.Read(b[len(b):cap(b)])
		b = b[:len(b)+n]
		switch {
		case len(b) > MaxBody:
			return errTooLarge
		case err == io.EOF:
			r.body, r.bodyUnread = b, false
			return nil
		case errors.Is(err, os.ErrDeadlineExceeded):
			return errSlow
		case err != nil:
			return errBody
		}
	}
}

// releaseBody returns the body's memory to the budget.
func (r *request) releaseBody() {
	if r.reserved > 0 {
		r.bodies.releaseBytes(r.remote, r.reserved)
		r.reserved = 0
	}
}
