// Package display formats untrusted text, counts and durations for terminals and logs.
package display

import (
	"strings"
	"unicode"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// Unsafe reports whether a terminal could execute r or reorder text because of it:
// control characters, line separators, bidi embeddings, overrides and isolates, and
// invalid UTF-8. Joiners and direction marks, which ordinary writing needs, are safe.
func Unsafe(r rune) bool {
	isEmbeddingOrOverride := 0x202a <= r && r <= 0x202e
	isIsolate := 0x2066 <= r && r <= 0x2069
	isSeparator := r == 0x2028 || r == 0x2029
	return isEmbeddingOrOverride || isIsolate || isSeparator || r == unicode.ReplacementChar || unicode.IsControl(r)
}

// Line replaces each Unsafe character of s with a question mark.
func Line(s string) string { return replace(s, '?', Unsafe) }

// Lines is like Line but keeps newlines and tabs.
func Lines(s string) string {
	return replace(strings.ReplaceAll(s, "\r\n", "\n"), '?', func(r rune) bool { return r != '\n' && r != '\t' && Unsafe(r) })
}

// Label cuts s to limit UTF-16 code units and replaces every character that is not
// Printable with mark. It suits a server's status and error strings.
func Label(s string, limit int, mark rune) string {
	return replace(wire.TruncateUTF16(s, limit), mark, unprintable)
}

// Printable reports whether every character of s satisfies unicode.IsPrint.
func Printable(s string) bool { return !strings.ContainsFunc(s, unprintable) }

func unprintable(r rune) bool { return !unicode.IsPrint(r) }

func replace(s string, mark rune, bad func(rune) bool) string {
	return strings.Map(func(r rune) rune {
		if bad(r) {
			return mark
		}
		return r
	}, s)
}
