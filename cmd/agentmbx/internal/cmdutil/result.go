package cmdutil

import (
	"cmp"
	"errors"
	"fmt"
	"io"
)

// Result is the output of a command: a value for --json, and a way to print it as text.
type Result struct {
	value   any
	print   func(Streams) error
	verdict error
	stopped error
}

// Render returns a result that print turns into text.
func Render[T any](value T, print func(Streams, T) error) *Result {
	return &Result{value: value, print: func(e Streams) error { return print(e, value) }}
}

// Textf returns a result with formatted text. The caller makes untrusted arguments
// [Printable].
func Textf(value any, format string, args ...any) *Result {
	return &Result{value: value, print: func(e Streams) error {
		_, err := fmt.Fprintf(e.Out, format, args...)
		return err
	}}
}

// Lines returns a result whose text is lines, each made [Printable].
func Lines(value any, lines ...string) *Result {
	return &Result{value: value, print: func(e Streams) error { return PrintLines(e.Out, lines...) }}
}

// FailWith makes the command fail with err, if it is not nil, once the result is printed.
func (r *Result) FailWith(err error) *Result {
	r.verdict = err
	return r
}

// StoppedBy marks the result as partial if err is not nil. The command reports err even if
// the result cannot be printed.
func (r *Result) StoppedBy(err error) *Result {
	r.stopped = err
	return r
}

// Write prints the result and returns the command's error. A nil result prints nothing.
func (r *Result) Write(e Streams, asJSON bool) (err error) {
	switch {
	case r == nil:
		return nil
	case asJSON:
		err = PrintJSON(e.Out, r.value)
	default:
		err = r.print(e)
	}
	return errors.Join(r.stopped, cmp.Or(err, r.verdict))
}

// PrintLines prints lines, each made [Printable].
func PrintLines(w io.Writer, lines ...string) error {
	for _, line := range lines {
		if _, err := fmt.Fprintln(w, Printable(line)); err != nil {
			return err
		}
	}
	return nil
}

// PrintTable prints a row of cells for each item, below heading unless that is empty.
func PrintTable[T any](out io.Writer, heading string, items []T, cells func(T) []string) error {
	w := NewTable(out)
	if heading != "" {
		fmt.Fprintln(w, heading)
	}
	for _, item := range items {
		fmt.Fprintln(w, TableRow(cells(item)...))
	}
	return w.Flush()
}
