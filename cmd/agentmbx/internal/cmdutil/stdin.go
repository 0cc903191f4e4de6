package cmdutil

import (
	"context"
	"errors"
	"io"
)

var errInterrupted = errors.New("interrupted")

// Interruptible returns a reader of in that fails when ctx ends, even during a read.
func Interruptible(ctx context.Context, in io.Reader) io.Reader {
	return &interruptibleReader{ctx: ctx, in: in}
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
	buffer [64 << 10]byte // an abandoned read must not write to the caller's buffer
}

func (r *interruptibleReader) Read(p []byte) (int, error) {
	if r.ctx.Err() != nil {
		return 0, errInterrupted
	}
	var n int
	done := make(chan error, 1)
	go func() { // a read from an inherited terminal or pipe cannot be cancelled
		var err error
		n, err = r.in.Read(r.buffer[:min(len(p), len(r.buffer))])
		done <- err
	}()
	select {
	case err := <-done:
		if r.ctx.Err() == nil { // Ctrl-C also ends the pipe's writer, so the input may be incomplete
			return copy(p, r.buffer[:n]), err
		}
	case <-r.ctx.Done():
	}
	return 0, errInterrupted
}
