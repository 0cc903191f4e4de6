package widget

import (
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/charmbracelet/x/ansi"
)

// Terminals disagree about the width of text. Some draw a grapheme cluster as one
// character, and others add up the widths of its runes. This file uses the larger result,
// so that a line fits on both kinds.

// Width returns the maximum number of cells that s occupies. s must be sanitised and may
// contain styles.
func Width(s string) int {
	if IsPlainASCII(s) { // fast path for the common case
		return len(s)
	}
	n := 0
	for s != "" {
		c, w := firstCluster(s)
		s, n = s[len(c):], n+w
	}
	return n
}

// truncateCells cuts s to w cells but keeps all of its style sequences.
func truncateCells(s string, w int) string {
	var b strings.Builder
	for s != "" {
		c, n := firstCluster(s)
		s = s[len(c):]
		if n > w {
			w = -1 // keep only style sequences from here on
		}
		if w -= n; w >= 0 || c[0] == '\x1b' {
			b.WriteString(c)
		}
		if w < 0 && strings.IndexByte(s, '\x1b') < 0 { // no style sequences remain
			break
		}
	}
	return b.String()
}

// lastCells returns the end of s that fits into w cells. s must have no styles.
func lastCells(s string, w int) string {
	for rest := Width(s); s != "" && rest > w; {
		c, n := firstCluster(s)
		s, rest = s[len(c):], rest-n
	}
	return s
}

// firstCluster returns the first style sequence or grapheme cluster of s, and its maximum width.
func firstCluster(s string) (string, int) {
	if s[0] == '\x1b' { // the only escape sequences in sanitised text are styles
		if at := strings.IndexByte(s, 'm'); at > 0 {
			return s[:at+1], 0
		}
		return s, 0
	}
	mayContinue := len(s) > 1 && s[1] >= utf8.RuneSelf
	if s[0] < utf8.RuneSelf && !mayContinue {
		return s[:1], 1
	}
	if r, n := utf8.DecodeRuneInString(s); isDrawing(r) { // fast path for borders and charts
		if next, _ := utf8.DecodeRuneInString(s[n:]); n == len(s) || next < utf8.RuneSelf || isDrawing(next) {
			return s[:n], 1
		}
	}
	c, w := ansi.FirstGraphemeCluster(s, ansi.GraphemeWidth)
	return c, max(w, sumRuneWidths(c))
}

// isDrawing reports whether r is a box drawing character or a block element.
func isDrawing(r rune) bool { return 0x2500 <= r && r <= 0x259f }

// sumRuneWidths returns the width of s if each rune is drawn separately. Only combining
// marks have no width.
func sumRuneWidths(s string) (n int) {
	for _, r := range s {
		if !unicode.In(r, unicode.Mn, unicode.Me) {
			n += max(1, ansi.StringWidth(string(r)))
		}
	}
	return n
}
