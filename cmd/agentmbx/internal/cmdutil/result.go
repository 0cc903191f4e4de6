package cmdutil

import (
	"bytes"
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

// Err returns the error with which the command will fail. r may be nil.
func (r *Result) Err() error {
	if r == nil {
		return nil
	}
	return errors.Join(r.stopped, r.verdict)
}

// Warn prints a warning on stderr, and adds it to the result's JSON object as field. r may be nil.
func (r *Result) Warn(e Streams, field, text string) {
	e.Advise("warning: " + Printable(text))
	if r != nil {
		r.value = extendedObject{r.value, map[string]string{field: text}}
	}
}

// extendedObject is a JSON object with further fields after its own. Any other value is unchanged.
type extendedObject struct {
	value  any
	fields map[string]string
}

func (o extendedObject) MarshalJSON() ([]byte, error) {
	var value, fields bytes.Buffer
	if err := errors.Join(PrintJSON(&value, o.value), PrintJSON(&fields, o.fields)); err != nil {
		return nil, err
	}
	start, isObject := bytes.CutSuffix(value.Bytes(), []byte("}\n"))
	if !isObject {
		return value.Bytes(), nil
	}
	if string(start) == "{" {
		return fields.Bytes(), nil
	}
	return fmt.Appendf(start, ",%s", bytes.TrimPrefix(fields.Bytes(), []byte("{"))), nil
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
