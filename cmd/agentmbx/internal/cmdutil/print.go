package cmdutil

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"text/tabwriter"
	"unicode/utf8"

	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// YesNo formats a boolean for a table.
func YesNo(b bool) string {
	if b {
		return "yes"
	}
	return "no"
}

// PrintJSON writes v as indented JSON that is safe for a terminal.
func PrintJSON(out io.Writer, v any) error {
	var doc bytes.Buffer
	enc := json.NewEncoder(&doc)
	enc.SetIndent("", "  ")
	enc.SetEscapeHTML(false)
	if err := enc.Encode(v); err != nil {
		return err
	}
	_, err := out.Write(EscapeJSON(doc.Bytes()))
	return err
}

// Printable makes untrusted text one line that is safe for a terminal.
func Printable(s string) string { return display.Line(s) }

// EscapeJSON escapes the characters of a JSON document that are unsafe for a terminal.
// If it has none, the result is doc itself.
func EscapeJSON(doc []byte) []byte {
	var out []byte
	done := 0 // bytes of doc already copied to out
	for i, r := range string(doc) {
		if r < 0x7f || r == utf8.RuneError || !display.Unsafe(r) {
			continue
		}
		out = append(out, doc[done:i]...)
		out = fmt.Appendf(out, `\u%04x`, r) // no unsafe rune exceeds 0xffff
		done = i + utf8.RuneLen(r)
	}
	if done == 0 {
		return doc
	}
	return append(out, doc[done:]...)
}

// QuoteValue quotes an invalid value for an error message; see [describe.Input].
func QuoteValue(v string) string { return describe.Input(v) }

// NewTable returns a writer that aligns tab-separated columns when it is flushed.
func NewTable(w io.Writer) *tabwriter.Writer { return tabwriter.NewWriter(w, 0, 8, 2, ' ', 0) }

// PrintJSONLine is like PrintJSON, but prints v on one line.
func PrintJSONLine(out io.Writer, v any) error {
	doc, err := json.Marshal(v)
	if err == nil {
		_, err = fmt.Fprintf(out, "%s\n", EscapeJSON(doc))
	}
	return err
}
