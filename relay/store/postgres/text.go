package postgres

import (
	"strings"
	"unicode/utf8"
)

// PostgreSQL's text cannot hold NUL or invalid UTF-8, which SQLite's can. Such a byte b is
// stored as the private-use rune escapeBase+b, and so is each byte of a rune in that
// range. "\xff" thus still sorts after all other text.
const escapeBase = 0x10FF00

// escapePrefix starts the UTF-8 of every escape, and of few other runes.
const escapePrefix = "\xf4\x8f"

// encodeText returns s as it is stored in a text column.
func encodeText(s string) string {
	if utf8.ValidString(s) && !strings.Contains(s, "\x00") && !strings.Contains(s, escapePrefix) {
		return s
	}
	var out strings.Builder
	for len(s) > 0 {
		r, n := utf8.DecodeRuneInString(s)
		if r == 0 || r >= escapeBase || r == utf8.RuneError && n == 1 {
			for i := range n {
				out.WriteRune(escapeBase + rune(s[i]))
			}
		} else {
			out.WriteString(s[:n])
		}
		s = s[n:]
	}
	return out.String()
}

// decodeText reverses encodeText.
func decodeText(b []byte) string {
	s := string(b)
	if !strings.Contains(s, escapePrefix) {
		return s
	}
	var out strings.Builder
	for _, r := range s {
		if r >= escapeBase {
			out.WriteByte(byte(r - escapeBase))
		} else {
			out.WriteRune(r)
		}
	}
	return out.String()
}
