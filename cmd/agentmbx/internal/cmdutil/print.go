package cmdutil

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"strconv"
	"strings"
	"text/tabwriter"
	"unicode/utf8"

	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/relay/wire"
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
	return append(out, doc[done:]...)
}

// QuoteValue quotes an invalid value for an error message, truncating a long one. It hides
// a value that may contain a password, token or secret key.
func QuoteValue(v string) string {
	switch {
	case v == "":
		return "empty"
	case strings.Contains(v, "@") && !strings.HasPrefix(v, "@"): // a schedule such as @daily is not a secret
		return "refused (not shown, it may hold a password)"
	case strings.Contains(v, api.TokenPrefix), strings.Contains(v, wire.InvitePrefix), strings.Contains(v, wire.LinkPrefix):
		return "refused (not shown, it may be a token)"
	case strings.Contains(strings.ToUpper(v), "SECRET") || strings.Contains(v, "PRIVATE KEY"): // an age identity or a PEM key
		return "refused (not shown, it may be a secret key)"
	case len(v) > 100:
		return strconv.Quote(v[:100]) + "…"
	}
	return strconv.Quote(v)
}

// NewTable returns a writer that aligns tab-separated columns when it is flushed.
func NewTable(w io.Writer) *tabwriter.Writer { return tabwriter.NewWriter(w, 0, 8, 2, ' ', 0) }
