package server

import (
	"context"
	"errors"
	"io"
	"net/http"
	"os"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/agentmbx/agentmbx/relay/internal/progress"
)

// Size limits for request bodies (protocol.md §4).
const (
	maxBody   = 8 << 20
	smallBody = 8 << 10 // challenge, enrol, rotate
	denyBody  = 64 << 10

	drainBytes = 16 << 20 // most bytes of a rejected body to read and discard
)

// memoryPool limits the total number of bytes that requests hold at once.
type memoryPool struct {
	*semaphore.Weighted
	total int64
	wait  time.Duration
	slow  *progress.Pool // the part that slow transfers may hold
}

func newMemoryPool(total int64, wait time.Duration) *memoryPool {
	return &memoryPool{semaphore.NewWeighted(total), total, wait, progress.NewPool(total)}
}

// acquireBytes reserves n bytes, or the whole pool if that is less, and returns the number
// to release later. It returns errBusy if the wait times out.
func (s *memoryPool) acquireBytes(ctx context.Context, n int64) (int64, error) {
	n = min(n, s.total)
	if s.TryAcquire(n) {
		return n, nil
	}
	ctx, cancel := context.WithTimeout(ctx, s.wait)
	defer cancel()
	if s.Acquire(ctx, n) != nil {
		return 0, errBusy
	}
	return n, nil
}

// bufferSizes lists the size classes of body buffers. A body moves to a larger buffer as
// its bytes arrive, so a large Content-Length alone reserves little memory.
var bufferSizes = [...]int{4 << 10, 64 << 10, 512 << 10, 1 << 20, 4 << 20, maxBody}

// firstBufferSize is the largest buffer that a request gets before any of its body arrives.
const firstBufferSize = 64 << 10

type bodyBuffer struct {
	b     []byte
	class int
	held  int64 // bytes reserved from the memoryPool
}

// bufferPool reuses buffers for request bodies and counts them against a memoryPool.
type bufferPool struct {
	memory *memoryPool
	pools  [len(bufferSizes)]sync.Pool
}

func newBufferPool(s *memoryPool) *bufferPool {
	b := &bufferPool{memory: s}
	for i := range bufferSizes {
		b.pools[i].New = func() any { return &bodyBuffer{b: make([]byte, 0, bufferSizes[i]), class: i} }
	}
	return b
}

// getBuffer returns an empty buffer with space for n bytes. n must not exceed maxBody.
func (p *bufferPool) getBuffer(ctx context.Context, n int) (*bodyBuffer, error) {
	return p.growBuffer(ctx, &bodyBuffer{class: -1}, n)
}

// growBuffer replaces b with a copy that has space for n bytes. It reserves only the
// difference in size, so that a request never waits for memory that it holds itself.
func (p *bufferPool) growBuffer(ctx context.Context, b *bodyBuffer, n int) (*bodyBuffer, error) {
	class := 0
	for bufferSizes[class] < n {
		class++
	}
	more, err := p.memory.acquireBytes(ctx, min(int64(bufferSizes[class]), p.memory.total)-b.held)
	if err != nil {
		return nil, err
	}
	larger := p.pools[class].Get().(*bodyBuffer)
	larger.b = append(larger.b, b.b...)
	larger.held, b.held = b.held+more, 0
	if b.class >= 0 {
		p.putBuffer(b)
	}
	return larger, nil
}

func (p *bufferPool) putBuffer(b *bodyBuffer) {
	p.memory.Release(b.held)
	b.b, b.held = b.b[:0], 0
	p.pools[b.class].Put(b)
}

// readBody reads the request body into c.body, which is valid until releaseBody. It returns
// errTooLarge as soon as the body is known to exceed limit bytes.
func (c *call) readBody(limit int) (err error) {
	if !c.bodyUnread {
		return nil
	}
	length := c.r.ContentLength // -1 if unknown
	if length > int64(limit) {
		return errTooLarge
	}
	body := c.bodies.memory.slow.Body(c.rc, c.r.Body, c.times.Body, c.bodyMemory)
	defer body.Release()
	expect := limit + 1 // one extra byte reveals an oversized body of unknown length
	if length >= 0 {
		expect = int(length)
	}
	if c.buf, err = c.bodies.getBuffer(c.ctx, min(max(expect, 1), firstBufferSize)); err != nil {
		return err
	}
	for {
		n, err := c.readSome(body, expect)
		if err == errBusy {
			return err
		}
		if n > limit {
			return errTooLarge
		}
		switch {
		case err == io.EOF:
			c.body, c.bodyUnread = c.buf.b, false
			return nil
		case errors.Is(err, os.ErrDeadlineExceeded):
			return errBodyTimeout
		case err != nil:
			return errBody
		}
	}
}

// readSome reads once from body and returns the total number of bytes read so far.
func (c *call) readSome(body io.Reader, expect int) (n int, err error) {
	b := c.buf
	if len(b.b) == cap(b.b) {
		if len(b.b) >= min(expect, maxBody) { // only EOF should remain
			var one [1]byte
			n, err := body.Read(one[:])
			return len(b.b) + n, err
		}
		larger, err := c.bodies.growBuffer(c.ctx, b, min(expect, 8*cap(b.b), maxBody))
		if err != nil {
			return len(b.b), err
		}
		c.buf, b = larger, larger
	}
	n, err = body.Read(b.b[len(b.b):cap(b.b)])
	b.b = b.b[:len(b.b)+n]
	return len(b.b), err
}

// bodyMemory returns the bytes that the request holds of the budget for bodies.
func (c *call) bodyMemory() int64 {
	if c.buf == nil {
		return 0
	}
	return c.buf.held
}

// releaseBody returns the body's buffer to the pool.
func (c *call) releaseBody() {
	if c.buf != nil {
		c.bodies.putBuffer(c.buf)
		c.buf, c.body = nil, nil
	}
}

// abandonBody releases the body's reservation after a panic. It does not reuse the buffer,
// because the code that panicked may still refer to it.
func (c *call) abandonBody() {
	if c.buf != nil {
		c.bodies.memory.Release(c.buf.held)
		c.buf, c.body = nil, nil
	}
}

// drainBody sends the response and then discards an unread body for up to timeout, so that
// a client that is still sending receives the response and not a connection reset.
func drainBody(rc *http.ResponseController, body io.Reader, timeout time.Duration) {
	if rc.Flush() == nil {
		_ = rc.SetReadDeadline(time.Now().Add(timeout))
		_, _ = io.CopyN(io.Discard, body, drainBytes)
	}
}
