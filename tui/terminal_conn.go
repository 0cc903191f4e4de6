package tui

import (
	"bytes"
	"io"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

// terminalConn wraps a terminal's input and output to detect when it closes or stalls. A
// blocked write stops Bubble Tea from reading keys, so terminalConn then reads them itself
// to catch ctrl+c. It drops other keys, so that typing at a frozen screen has no effect.
type terminalConn struct {
	onLost      func() // called when a read or write fails
	onInterrupt func() // called for ctrl+c while output is stalled
	in          io.Reader

	mu       sync.Mutex   // serialises writes
	writes   atomic.Int64 // number of writes started
	writing  atomic.Bool  // a write is in progress
	draining atomic.Bool  // drainInput is running
}

// stallTimeout is how long a write must block before the terminal counts as stalled.
const stallTimeout = 500 * time.Millisecond

// ctrlC is the byte that ctrl+c sends in raw mode.
const ctrlC = '\x03'

// read reads from r, and watches for a closed terminal and for ctrl+c during a stall.
func (c *terminalConn) read(r io.Reader, p []byte) (int, error) {
	n, err := r.Read(p)
	if err != nil {
		c.onLost()
	}
	if bytes.IndexByte(p[:n], ctrlC) >= 0 {
		c.callIfStalled(c.onInterrupt)
	}
	return n, err
}

func (c *terminalConn) write(w io.Writer, p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.writes.Add(1)
	c.writing.Store(true)
	defer c.writing.Store(false)
	c.callIfStalled(c.drainInput)
	n, err := w.Write(p)
	if err != nil {
		c.onLost()
	}
	return n, err
}

// callIfStalled calls f if the current write is still blocked after stallTimeout.
func (c *terminalConn) callIfStalled(f func()) {
	n := c.writes.Load()
	time.AfterFunc(stallTimeout, func() {
		if c.writing.Load() && c.writes.Load() == n {
			f()
		}
	})
}

// drainInput discards input while a write is blocked, and calls onInterrupt on ctrl+c.
func (c *terminalConn) drainInput() {
	if !c.draining.CompareAndSwap(false, true) {
		return
	}
	defer c.draining.Store(false)
	for p := make([]byte, 256); c.writing.Load(); {
		n, err := c.in.Read(p)
		if err != nil {
			return
		}
		if bytes.IndexByte(p[:n], ctrlC) >= 0 {
			c.onInterrupt()
			return
		}
	}
}

// wrapInput routes reads through c. A file keeps its descriptor, so that Bubble Tea still
// recognises it as a terminal.
func (c *terminalConn) wrapInput(r io.Reader) io.Reader {
	if f, ok := r.(*os.File); ok {
		return &terminalFile{f, c}
	}
	return &terminalReader{r, c}
}

func (c *terminalConn) wrapOutput(w io.Writer) io.Writer {
	if f, ok := w.(*os.File); ok {
		return &terminalFile{f, c}
	}
	return &terminalWriter{w, c}
}

type terminalFile struct {
	*os.File
	conn *terminalConn
}

func (t *terminalFile) Read(p []byte) (int, error)        { return t.conn.read(t.File, p) }
func (t *terminalFile) Write(p []byte) (int, error)       { return t.conn.write(t.File, p) }
func (t *terminalFile) WriteString(s string) (int, error) { return t.Write([]byte(s)) }

type terminalReader struct {
	r    io.Reader
	conn *terminalConn
}

func (r *terminalReader) Read(p []byte) (int, error) { return r.conn.read(r.r, p) }

type terminalWriter struct {
	w    io.Writer
	conn *terminalConn
}

func (w *terminalWriter) Write(p []byte) (int, error) { return w.conn.write(w.w, p) }
