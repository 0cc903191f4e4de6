package cmdutil

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/agentmbx/agentmbx/relay/util/display"
)

const (
	logWait     = 250 * time.Millisecond // for a line to be written
	logStall    = 2 * time.Second        // after which Check fails
	maxLogQueue = 256 << 10              // bytes that wait for a stalled reader
	recentLog   = 128 << 10              // bytes kept for Recent when older lines are removed
)

// LogWriter writes lines to a stream whose reader may stall, such as a pipe to a log collector.
// While the stream works, a line is written when Write returns. Once a line has taken longer
// than logWait, later ones wait in a bounded queue, and those that do not fit are dropped. It
// is safe for concurrent use.
type LogWriter struct {
	stream  io.Writer
	wait    time.Duration // for a line to be written
	dropped atomic.Int64

	mu     sync.Mutex
	queue  [][]byte
	recent []byte        // at most about twice recentLog
	queued int           // bytes in queue
	idle   chan struct{} // closed when the queue is written; nil while nothing is being written
	err    error         // the result of the last write
}

// NewLogWriter returns a LogWriter for stream.
func NewLogWriter(stream io.Writer) *LogWriter { return NewWaitingLogWriter(stream, logWait) }

// NewWaitingLogWriter is like NewLogWriter for a caller that can wait longer than logWait.
func NewWaitingLogWriter(stream io.Writer, wait time.Duration) *LogWriter {
	return &LogWriter{stream: stream, wait: wait}
}

// Write writes, queues or drops one line. It returns an error only if it drops the line, or
// knows that the stream has failed.
func (w *LogWriter) Write(line []byte) (int, error) {
	w.mu.Lock()
	if len(w.recent) > 2*recentLog {
		_, kept, _ := bytes.Cut(w.recent[len(w.recent)-recentLog:], []byte("\n"))
		w.recent = append(w.recent[:0], kept...)
	}
	w.recent = append(w.recent, line...)
	stalled := w.idle != nil
	drops := stalled && w.queued+len(line) > maxLogQueue
	if drops {
		w.dropped.Add(1)
	} else {
		w.queue, w.queued = append(w.queue, bytes.Clone(line)), w.queued+len(line)
	}
	if !stalled {
		w.idle = make(chan struct{})
		go w.writeQueue()
	}
	w.mu.Unlock()
	if drops {
		return len(line), errLogStalled
	}
	if stalled {
		return len(line), nil
	}
	_, err := w.waitForQueue(w.wait)
	return len(line), err
}

func (w *LogWriter) writeQueue() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for len(w.queue) > 0 {
		line := w.queue[0]
		w.queue, w.queued = w.queue[1:], w.queued-len(line)
		w.mu.Unlock()
		_, err := w.stream.Write(line)
		w.mu.Lock()
		if w.err = err; err != nil {
			w.dropped.Add(1)
		}
	}
	close(w.idle)
	w.queue, w.idle = nil, nil
}

// waitForQueue reports whether the queue was written in time, and if so the last write's error.
func (w *LogWriter) waitForQueue(timeout time.Duration) (written bool, err error) {
	w.mu.Lock()
	idle := w.idle
	w.mu.Unlock()
	if idle != nil {
		timer := time.NewTimer(timeout)
		defer timer.Stop()
		select {
		case <-idle:
		case <-timer.C:
			return false, nil
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return true, w.err
}

// Flush waits briefly for the queued lines, before the process exits.
func (w *LogWriter) Flush() { _, _ = w.waitForQueue(time.Second) } // there is nowhere to report a failure

// Recent returns the last lines, including those that the stream did not take.
func (w *LogWriter) Recent() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return string(w.recent)
}

// Dropped returns how many lines were lost.
func (w *LogWriter) Dropped() int64 { return w.dropped.Load() }

var errLogStalled = errors.New("its reader has stopped reading")

// Check returns an error if the last write failed, or if the stream takes no more.
func (w *LogWriter) Check(context.Context) error {
	written, err := w.waitForQueue(logStall)
	switch {
	case !written, err == nil && isFull(w.stream):
		err = errLogStalled
	}
	if err != nil {
		return fmt.Errorf("%w; %s", err, display.PluralOf(w.Dropped(), "line was dropped", "lines were dropped"))
	}
	return nil
}

// isFull reports whether a pipe or socket has had no space for logStall.
func isFull(stream io.Writer) (full bool) {
	file, ok := stream.(syscall.Conn)
	if !ok {
		return false
	}
	raw, err := file.SyscallConn()
	if err == nil {
		err = raw.Control(func(fd uintptr) {
			ready, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLOUT}}, int(logStall.Milliseconds()))
			full = err == nil && ready == 0
		})
	}
	return err == nil && full // the next write shows any other failure
}
