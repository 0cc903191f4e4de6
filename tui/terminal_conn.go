package tui

import (
	"bytes"
	"io"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

// terminalConn is the way to a terminal and back. It says when the terminal is gone. One
// that is there and takes no bytes keeps the program from reading keys: then the
// line reads them itself, for ctrl+c, and drops the others: what is typed on a
// screen that stands still is not done.
type terminalConn struct {
	onLost      func() // the terminal is gone
	onInterrupt func() // ctrl+c was pressed on a terminal that takes no bytes
	in          io.Reader

	mu       sync.Mutex   // each write is a whole one, also beside others
	writes   atomic.Int64 // that began
	writing  atomic.Bool  // the last one has not ended
	draining atomic.Bool  // keys are read here
}

// stallTimeout is how long a write takes at least on a terminal that takes no bytes.
const stallTimeout = 500 * time.Millisecond

// ctrlC is the key in raw mode.
const ctrlC = '\x03'

// read takes keys, for the program or here.
func (l *terminalConn) read(r io.Reader, p []byte) (int, error) {
	n, err := r.Read(p)
	if err != nil {
		l.onLost()
	}
	if bytes.IndexByte(p[:n], ctrlC) >= 0 {
		l.callIfStalled(l.onInterrupt)
	}
	return n, err
}

func (l *terminalConn) write(w io.Writer, p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.writes.Add(1)
	l.writing.Store(true)
	defer l.writing.Store(false)
	l.callIfStalled(l.drainInput)
	n, err := w.Write(p)
	if err != nil {
		l.onLost()
	}
	return n, err
}

// callIfStalled calls f when the write that is under way is so a while later, too.
func (l *terminalConn) callIfStalled(f func()) {
	n := l.writes.Load()
	time.AfterFunc(stallTimeout, func() {
		if l.writing.Load() && l.writes.Load() == n {
			f()
		}
	})
}

// drainInput waits for ctrl+c as long as the terminal takes no bytes.
func (l *terminalConn) drainInput() {
	if !l.draining.CompareAndSwap(false, true) {
		return
	}
	defer l.draining.Store(false)
	for p := make([]byte, 256); l.writing.Load(); {
		n, err := l.in.Read(p)
		if err != nil {
			return
		}
		if bytes.IndexByte(p[:n], ctrlC) >= 0 {
			l.onInterrupt()
			return
		}
	}
}

// wrapInput is what keys come from. A terminal stays one for bubbletea.
func (l *terminalConn) wrapInput(r io.Reader) io.Reader {
	if f, ok := r.(*os.File); ok {
		return &terminalFile{f, l}
	}
	return &terminalReader{r, l}
}

func (l *terminalConn) wrapOutput(w io.Writer) io.Writer {
	if f, ok := w.(*os.File); ok {
		return &terminalFile{f, l}
	}
	return &terminalWriter{w, l}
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
