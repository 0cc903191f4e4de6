package server

import (
	"encoding/base64"
	"net/http"
	"strconv"
	"sync"

	"github.com/agentmbx/agentmbx/relay/internal/progress"
)

func appendInt(b []byte, n int64) []byte { return strconv.AppendInt(b, n, 10) }

// appendComma appends the separator that precedes element i of an array.
func appendComma(b []byte, i int) []byte {
	if i > 0 {
		return append(b, ',')
	}
	return b
}

// pageWriter streams a large response through a fixed-size buffer, which it sends whenever
// it is full. A page that fits in the buffer is sent with a Content-Length.
type pageWriter struct {
	c   *call
	b   []byte // unsent bytes, at most pageChunk
	out *progress.Response
	err error // the first write error; nothing is sent after it
}

// pageChunk is the number of encoded bytes at which the buffer is sent.
const pageChunk = 64 << 10

// pageBufferSize includes spare capacity, so that small appends need no size check.
const pageBufferSize = pageChunk + 8<<10

var pageBuffers = sync.Pool{New: func() any { b := make([]byte, 0, pageBufferSize); return &b }}

// sendPage sends the response that encode writes, for a page from readPage.
func (c *call) sendPage(encode func(p *pageWriter)) {
	p := &pageWriter{c: c}
	if c.responseClaim.Held() > 0 { // a small page does without a full buffer
		buf := pageBuffers.Get().(*[]byte)
		defer pageBuffers.Put(buf)
		p.b = *buf
	}
	p.out = c.slowResponses.Response(c.w, c.times.Write, c.times.Answer, c.responseClaim.Held())
	defer p.out.Release()
	encode(p)
	if c.status == 0 {
		c.writeHeader(http.StatusOK, len(p.b))
	}
	p.flushBuffer()
	c.truncated = p.err != nil
}

// flushIfFull sends the buffer if it holds at least pageChunk bytes.
func (p *pageWriter) flushIfFull() {
	if len(p.b) >= pageChunk {
		p.flushBuffer()
	}
}

func (p *pageWriter) flushBuffer() {
	if p.err == nil {
		if p.c.status == 0 {
			p.c.writeHeader(http.StatusOK, -1)
		}
		_, p.err = p.out.Write(p.b)
	}
	p.b = p.b[:0]
}

// appendRaw appends b unchanged, flushing as needed.
func (p *pageWriter) appendRaw(b []byte) {
	for len(b) > 0 {
		n := min(len(b), pageBufferSize-len(p.b))
		p.b = append(p.b, b[:n]...)
		b = b[n:]
		p.flushIfFull()
	}
}

// appendBase64 appends b in base64, flushing as needed.
func (p *pageWriter) appendBase64(b []byte) {
	for len(b) > 0 {
		n := min(len(b), (pageBufferSize-len(p.b))/4*3) // a multiple of 3, so that only the end is padded
		p.b = base64.StdEncoding.AppendEncode(p.b, b[:n])
		b = b[n:]
		p.flushIfFull()
	}
}
