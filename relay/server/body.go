package server

import (
	"errors"
	"io"
	"net/http"
	"os"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/relay/server/internal/budget"
)

// Size limits for request bodies (protocol.md §4).
const (
	maxBody   = 8 << 20
	smallBody = 8 << 10 // challenge, enrol, rotate
	denyBody  = 64 << 10

	drainBytes = 16 << 20 // most bytes of a rejected body to read and discard
)

// bodyBuffers holds the reusable buffers by size. A large body fills each in turn before it
// gets a buffer of its own size, so a Content-Length alone reserves little memory. That last
// buffer is not reused, because no budget counts an idle one.
var bodyBuffers = map[int]*sync.Pool{uncounted: {}, 8 * uncounted: {}, 64 * uncounted: {}}

// bufferSize returns the size of the buffer for n bytes.
func bufferSize(n int) int {
	for size := uncounted; bodyBuffers[size] != nil; size *= 8 {
		if n <= size {
			return size
		}
	}
	return n
}

// growBody moves the body to a larger buffer. expect is the most bytes that can arrive.
func (c *call) growBody(expect int) error {
	size, final := bufferSize(min(expect, 8*cap(c.body))), bufferSize(expect)
	isKnownSmall := c.r.ContentLength >= 0 && final <= budget.Small
	if isKnownSmall || bodyBuffers[size] == nil {
		size = final
	} else if size <= budget.Small && c.r.ContentLength < 0 {
		final = size // a body of unknown length counts as small until it is not
	}
	if size > uncounted {
		if !c.bodyClaim.Grow(c.ctx, int64(size), int64(final), 0) {
			c.uploads.interruptStalled()
			if err := c.reserve(&c.bodyClaim, int64(size), int64(final)); err != nil {
				return err
			}
		}
		c.uploads.add(c)
	}
	c.conn.AwaitClient()
	var larger *[]byte
	if pool := bodyBuffers[size]; pool != nil {
		larger, _ = pool.Get().(*[]byte)
	}
	if larger == nil {
		larger = new(make([]byte, 0, size))
	}
	c.replaceBody(append(*larger, c.body...))
	return nil
}

// replaceBody sets c.body, and makes its old buffer available for reuse.
func (c *call) replaceBody(b []byte) {
	if pool := bodyBuffers[cap(c.body)]; pool != nil {
		pool.Put(new(c.body[:0]))
	}
	c.body = b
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
	body := c.slowBodies.Body(c.rc, c.r.Body, c.times.Body, c.bodyClaim.Held)
	defer body.Release()
	c.stopWork()
	defer func() {
		c.conn.Working()
		c.startWork()
		if c.bodyClaim.Held() > 0 && c.uploads.remove(c) {
			err, c.bodyUnread = errBusy, true
			c.relay.RecordShortage()
		}
	}()
	expect := limit + 1 // one extra byte reveals an oversized body of unknown length
	if length >= 0 {
		expect = int(length)
	}
	for {
		if len(c.body) == cap(c.body) {
			if err := c.growBody(expect); err != nil {
				return err
			}
		}
		n, err := body.Read(c.body[len(c.body):cap(c.body)])
		c.body = c.body[:len(c.body)+n]
		switch {
		case len(c.body) > limit:
			return errTooLarge
		case err == io.EOF, err == nil && len(c.body) >= expect:
			c.bodyUnread = false
			return nil
		case errors.Is(err, os.ErrDeadlineExceeded):
			return errBodyTimeout
		case err != nil:
			return errBody
		}
	}
}

// releaseBody frees the body, and the memory for handling it.
func (c *call) releaseBody() {
	c.replaceBody(nil)
	c.bodyClaim.Release()
	c.workClaim.Release()
}

// drainBody sends the response and then discards an unread body for up to timeout, so that
// a client that is still sending receives the response and not a connection reset.
func drainBody(rc *http.ResponseController, body io.Reader, timeout time.Duration) {
	if rc.Flush() == nil {
		_ = rc.SetReadDeadline(time.Now().Add(timeout))
		_, _ = io.CopyN(io.Discard, body, drainBytes)
	}
}
