package cmdutil

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/fault"
)

var errInterrupted = errors.New("interrupted")

// Interruptible returns a reader of in that fails when ctx ends, even during a read. If a pipe
// keeps a read waiting, it says so once on notices.
func Interruptible(ctx context.Context, in io.Reader, notices io.Writer) io.Reader {
	return &interruptibleReader{ctx: ctx, in: in, notify: sync.OnceFunc(func() {
		if !Interactive(in) { // a terminal gets the command's own prompt
			fmt.Fprintln(notices, "waiting for standard input")
		}
	})}
}

// RawInput returns the reader that [Interruptible] wraps, for code that needs the terminal itself.
func RawInput(in io.Reader) io.Reader {
	if r, ok := in.(*interruptibleReader); ok {
		return r.in
	}
	return in
}

type interruptibleReader struct {
	ctx    context.Context
	in     io.Reader
	notify func()
	buffer [64 << 10]byte // an abandoned read must not write to the caller's buffer
}

func (r *interruptibleReader) Read(p []byte) (int, error) {
	if r.ctx.Err() != nil {
		return 0, errInterrupted
	}
	defer time.AfterFunc(NoticeDelay, r.notify).Stop()
	buffer := r.buffer[:min(len(p), len(r.buffer))]
	// A read from an inherited terminal or pipe cannot be cancelled.
	n, err := fault.Isolate(r.ctx, nil, func(context.Context) (int, error) { return r.in.Read(buffer) }).Wait(r.ctx, 0)
	if r.ctx.Err() != nil { // Ctrl-C also ends the pipe's writer, so the input may be incomplete
		return 0, errInterrupted
	}
	return copy(p, buffer[:n]), err
}
