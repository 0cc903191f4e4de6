package connlimit

import (
	"bytes"
	"fmt"
	"net"
	"net/http"
	"time"
)

// KeepAlive is what a [Stream] sends. It may precede a JSON value.
const KeepAlive = "\n"

// Streamer is a [Request] whose response may begin while it is parked.
type Streamer interface {
	// Stream returns nil if it does not.
	Stream() *Stream
}

// Stream sends the header of a response with status 200, and then keep-alives. The handler that resumes
// the request must write a header for a chunked response, which the connection drops, and then the rest
// of the body. The methods that only read it accept nil.
type Stream struct {
	Interval  time.Duration
	Next      time.Time // of the next keep-alive
	SetHeader func(http.Header)
	Alive     func() // called after each keep-alive

	// Problem is called before each keep-alive. If it returns an error, the request responds instead.
	Problem func() error

	begun bool
}

// HasBegun reports whether a keep-alive has been sent.
func (s *Stream) HasBegun() bool { return s != nil && s.begun }

// IsDueBefore reports whether a keep-alive is needed before a response that will end at the given time.
func (s *Stream) IsDueBefore(end time.Time) bool {
	return s != nil && s.Next.Add(s.Interval/50).Before(end)
}

// RecordKeepAlive records that a keep-alive has been sent.
func (s *Stream) RecordKeepAlive() {
	s.begun = true
	s.Schedule()
	s.Alive()
}

// Schedule sets Next. It rounds that up to a common tick, because waking a thread for each
// keep-alive would cost as much as sending it.
func (s *Stream) Schedule() {
	tick := s.Interval / 64
	s.Next = start.Add((sinceStart() + s.Interval + tick).Truncate(tick))
}

func streamOf(q Request) *Stream {
	if streamer, ok := q.(Streamer); ok {
		return streamer.Stream()
	}
	return nil
}

// sendKeepAlive reports false if the client has gone. An HTTP/1.0 response has no chunks, and ends with its connection.
func (c *Conn) sendKeepAlive(s *Stream, chunked bool) bool {
	if tcp, ok := c.socket().(*net.TCPConn); ok && s.begun && unsentBytes(tcp) > 0 { // the last one has not arrived
		return false
	}
	var b bytes.Buffer
	if !s.begun {
		h := http.Header{"Date": {time.Now().UTC().Format(http.TimeFormat)}}
		s.SetHeader(h)
		if chunked {
			h.Set("Transfer-Encoding", "chunked")
		}
		if c.closesAfterParking {
			h.Set("Connection", "close")
		}
		b.WriteString("HTTP/1.1 200 OK\r\n")
		_ = h.Write(&b) // a buffer cannot fail
		b.WriteString("\r\n")
	}
	if chunked {
		fmt.Fprintf(&b, "%x\r\n%s\r\n", len(KeepAlive), KeepAlive)
	} else {
		b.WriteString(KeepAlive)
	}
	_ = c.SetWriteDeadline(time.Now().Add(s.Interval)) // if that fails, so does the write
	if _, err := c.Conn.Write(b.Bytes()); err != nil {
		return false
	}
	s.RecordKeepAlive()
	return true
}

const headerEnd = "\r\n\r\n"

// dropHeader returns the part of b that follows the response's header, which may take several writes.
func (c *Conn) dropHeader(b []byte) []byte {
	for ; len(b) > 0 && c.unmatched != ""; b = b[1:] {
		if b[0] == c.unmatched[0] {
			c.unmatched = c.unmatched[1:]
		} else {
			c.unmatched = headerEnd
		}
	}
	return b
}
