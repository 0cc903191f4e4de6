// Package progress times out HTTP transfers that stall or fall below a minimum
// rate, instead of limiting their total time.
//
// A transfer starts with a grace period and earns one more second for every
// minRate bytes. A receiver also gives up after one grace period of silence.
// A sender cannot do that: socket buffers and proxies accept megabytes at once
// and then block it while those bytes are in transit.
package progress

import (
	"io"
	"time"
)

const (
	// minRate is in bytes per second: a quarter of a 256 kbit/s link.
	minRate = 8 << 10
	// maxRead limits one read. A read of a chunked body returns only when the
	// buffer is full or the chunk ends, so a large one would hide progress.
	maxRead = 32 << 10
)

// meter computes the deadline for one direction of a request.
type meter struct {
	start    time.Time
	grace    time.Duration
	maxPause time.Duration // longest time without progress; 0 means no limit
	bytes    int64
}

func newMeter(grace, maxPause time.Duration) meter {
	return meter{start: time.Now(), grace: grace, maxPause: maxPause}
}

// addBytes records n more bytes and returns the time left for the next ones.
func (m *meter) addBytes(n int) time.Duration {
	m.bytes += int64(n)
	left := m.grace - time.Since(m.start) + time.Duration(m.bytes)*(time.Second/minRate)
	if m.maxPause > 0 {
		return min(left, m.maxPause)
	}
	return left
}

// reader reports the progress of reading a body.
type reader struct {
	io.ReadCloser
	report func(n int)
}

func (r reader) Read(b []byte) (int, error) {
	n, err := r.ReadCloser.Read(b[:min(len(b), maxRead)])
	if n > 0 {
		r.report(n)
	}
	return n, err
}
