package cmdutil

import (
	"bytes"
	"fmt"
	"io"
	"sync"

	"github.com/spf13/cobra"
)

// BindQuiet adds --quiet to a command, and returns the streams that the command must use.
// With the flag, they hold back all output, which only [PrintHeldOutput] prints.
func BindQuiet(e Streams, cmd *cobra.Command) Streams {
	held := &heldOutput{}
	cmd.Flags().BoolVarP(&held.quiet, "quiet", "q", false, "print nothing unless the command fails, even with --json")
	e.Out, e.Err = quietWriter{e.Out, held}, quietWriter{e.Err, held}
	cmd.SetErr(e.Err)
	return e
}

// IsQuiet reports whether w belongs to a command that was given --quiet.
func IsQuiet(w io.Writer) bool {
	q, ok := w.(quietWriter)
	return ok && q.held.quiet
}

// WarnEvenIfQuiet prints a warning that --quiet does not hold back, so that cron mails it.
func WarnEvenIfQuiet(e Streams, warning string) {
	w := e.Err
	if q, ok := w.(quietWriter); ok {
		w = q.to
	}
	fmt.Fprintln(w, "agentmbx: warning:", Printable(e.Suggest(warning)))
}

// PrintHeldOutput prints what --quiet has held back, once cmd has failed.
func PrintHeldOutput(cmd *cobra.Command) {
	q, ok := cmd.ErrOrStderr().(quietWriter)
	if !ok {
		return
	}
	q.held.mu.Lock()
	defer q.held.mu.Unlock()
	for _, w := range q.held.writes {
		_, _ = w.to.Write(w.text) // the command's own error follows
	}
}

// heldOutput keeps the writes to both output streams in order.
type heldOutput struct {
	quiet bool

	mu     sync.Mutex
	writes []heldWrite
}

type heldWrite struct {
	to   io.Writer
	text []byte
}

type quietWriter struct {
	to   io.Writer
	held *heldOutput
}

func (q quietWriter) Write(p []byte) (int, error) {
	if !q.held.quiet {
		return q.to.Write(p)
	}
	q.held.mu.Lock()
	defer q.held.mu.Unlock()
	q.held.writes = append(q.held.writes, heldWrite{q.to, bytes.Clone(p)})
	return len(p), nil
}
